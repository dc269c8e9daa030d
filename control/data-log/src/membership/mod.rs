//! The data log's members follow the servers. The control plane's store holds what they need to agree on:
//!
//! ```text
//! /euston/data-log/group            Group: written at the first use of a database, and after a restore
//! /euston/data-log/servers/SERVER   Seat: written by every server that supports the data log
//! /euston/data-log/leaving          the server that is being removed; see `departure`
//! ```
//! The first two name the cluster, so those that a restore has copied are recognized as old.

pub(crate) mod departure;
pub(crate) mod offline;
pub(crate) mod plan;

use std::collections::BTreeMap;

use prost::Message;
use raft_store::{Compare, CompareOp, KeyRange, Member, Op, RangeRequest, Revision, Store, Txn};

use crate::directory::ServerId;

pub(crate) const PREFIX: &str = "/euston/data-log/";
const GROUP: &str = "/euston/data-log/group";
const LEAVING: &str = "/euston/data-log/leaving";
const SEATS: &str = "/euston/data-log/servers/";

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Group {
    #[prost(fixed64, tag = "1")]
    pub(crate) cluster: u64,
    /// Random. With `founders`, it determines the IDs of the group and its first members.
    #[prost(string, tag = "2")]
    pub(crate) token: String,
    #[prost(message, repeated, tag = "3")]
    pub(crate) founders: Vec<Founder>,
    /// Instead of founders: the server whose directory the group continues.
    #[prost(fixed64, tag = "4")]
    pub(crate) adopter: u64,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Founder {
    #[prost(fixed64, tag = "1")]
    pub(crate) server: u64,
    #[prost(string, repeated, tag = "2")]
    pub(crate) peer_urls: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
pub(crate) enum Stage {
    /// The server has never had a member.
    Unused = 0,
    /// It asks for a new member.
    Requested = 1,
    /// The leader has added a member for it.
    Assigned = 2,
    /// Its member may have voted, so no empty directory may use that ID.
    Started = 3,
}

/// A server's member.
#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct Seat {
    #[prost(fixed64, tag = "1")]
    pub(crate) cluster: u64,
    #[prost(enumeration = "Stage", tag = "2")]
    pub(crate) stage: i32,
    #[prost(fixed64, tag = "3")]
    pub(crate) group_id: u64,
    #[prost(fixed64, tag = "4")]
    pub(crate) member_id: u64,
}

/// The records and the servers, as one server has them.
#[derive(Clone, Debug)]
pub(crate) struct Roster {
    pub(crate) me: ServerId,
    pub(crate) servers: Vec<Member>,
    /// Possibly of an earlier cluster.
    pub(crate) stored_group: Option<Group>,
    /// Those of this cluster.
    pub(crate) seats: BTreeMap<u64, Seat>,
    /// The server that is being removed.
    pub(crate) leaving: Option<u64>,
    revisions: BTreeMap<String, Revision>,
}

/// The name of a server's member.
pub(crate) fn member_name(server: u64) -> String {
    format!("{server:016x}")
}

fn seat_key(server: u64) -> String {
    format!("{SEATS}{}", member_name(server))
}

impl Roster {
    pub(crate) async fn current(control: &Store) -> Result<Self, raft_store::Error> {
        control.read_index().await?;
        Self::local(control)
    }

    pub(crate) fn local(control: &Store) -> Result<Self, raft_store::Error> {
        let status = control.status();
        let found = control.read_local(&RangeRequest::new(KeyRange::prefix(PREFIX)))?;
        let mut roster = Self {
            me: ServerId {
                cluster: status.cluster_id,
                server: status.member_id,
            },
            // After the seats, so that the server of a new seat is not missing.
            servers: control.members(),
            stored_group: None,
            seats: BTreeMap::new(),
            leaving: None,
            revisions: BTreeMap::new(),
        };
        for kv in found.kvs {
            let key = String::from_utf8_lossy(&kv.key).into_owned();
            let server = key
                .strip_prefix(SEATS)
                .map(|id| u64::from_str_radix(id, 16));
            if key == GROUP {
                roster.stored_group = Group::decode(kv.value).ok();
            } else if key == LEAVING {
                let mut servers = roster.servers.iter().map(|server| server.id);
                roster.leaving = servers.find(|id| kv.value == member_name(*id));
            } else if let (Some(Ok(server)), Ok(seat)) = (server, Seat::decode(kv.value))
                && seat.cluster == status.cluster_id
            {
                roster.seats.insert(server, seat);
            }
            roster.revisions.insert(key, kv.mod_revision);
        }
        Ok(roster)
    }

    /// The group, if this cluster has one.
    pub(crate) fn group(&self) -> Option<&Group> {
        let group = self.stored_group.as_ref();
        group.filter(|group| group.cluster == self.me.cluster)
    }

    /// The servers that may get a member.
    pub(crate) fn staying(&self) -> impl Iterator<Item = &Member> {
        let servers = self.servers.iter();
        servers.filter(|server| Some(server.id) != self.leaving)
    }

    pub(crate) fn seat(&self, server: u64) -> Seat {
        self.seats.get(&server).copied().unwrap_or_default()
    }

    /// Writes the group unless that has changed.
    pub(crate) fn set_group(&self, group: Group) -> Txn {
        let cluster = self.me.cluster;
        self.replace(GROUP.to_owned(), &Group { cluster, ..group })
    }

    /// Writes a server's seat unless that has changed.
    pub(crate) fn set_seat(&self, server: u64, stage: Stage, group_id: u64, member_id: u64) -> Txn {
        let seat = Seat {
            cluster: self.me.cluster,
            stage: stage.into(),
            group_id,
            member_id,
        };
        self.replace(seat_key(server), &seat)
    }

    pub(crate) fn delete_seat(server: u64) -> Txn {
        Txn::delete(KeyRange::key(seat_key(server)))
    }

    fn replace(&self, key: String, value: &impl Message) -> Txn {
        let revision = self.revisions.get(&key).copied().unwrap_or_default();
        Txn {
            compare: vec![Compare::mod_revision(
                key.clone(),
                CompareOp::Equal,
                revision,
            )],
            success: vec![Op::put(key, value.encode_to_vec())],
            failure: Vec::new(),
        }
    }
}
