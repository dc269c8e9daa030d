//! Decides how a server starts its member, and how the leader changes the group. No I/O.

use raft_store::{Member, MemberStatus, Start};

use super::{Founder, Roster, Stage, member_name};
use crate::directory::{Identity, RESTORED};

/// The feature level of the first release with a data log.
const FEATURE_LEVEL: u32 = 5;

/// What a server without a running member does next.
#[derive(Debug)]
pub(crate) enum Step {
    /// Nothing, until the roster changes.
    Wait,
    /// Writes its seat at this stage.
    SetStage(Stage),
    /// Writes a group that continues its directory.
    Claim,
    /// Makes its directory that of a new group of one.
    Adopt,
    /// Moves its directory away.
    SetAside,
    /// Opens its member, which starts like this if the directory is new.
    Open(Start),
}

/// `directory` is the identity of a directory that has a member.
pub(crate) fn next_step(roster: &Roster, directory: Option<&Identity>) -> Step {
    let (me, seat) = (roster.me, roster.seat(roster.me.server));
    match (directory, roster.group()) {
        (Some(directory), _) if directory.of == me => Step::Open(Start::Alone),
        (Some(_), Some(group)) if group.adopter == me.server => Step::Adopt,
        (Some(_), Some(_)) => Step::SetAside,
        (Some(Identity { of, .. }), None) => {
            let earlier = roster.stored_group.as_ref().map(|group| group.cluster);
            let is_this_clusters = of.cluster == RESTORED || Some(of.cluster) == earlier;
            match is_this_clusters || roster.servers.len() == 1 {
                true => Step::Claim,
                false => Step::SetAside,
            }
        }
        (None, None) if roster.seats.contains_key(&me.server) => Step::Wait,
        (None, None) => Step::SetStage(Stage::Unused),
        (None, Some(group)) => match seat.stage() {
            // Its directory had no data.
            Stage::Unused if group.adopter == me.server => Step::Open(Start::Alone),
            Stage::Unused if is_founder(roster, me.server) => {
                let member = |one: &Founder| (member_name(one.server), one.peer_urls.clone());
                Step::Open(Start::Group {
                    token: group.token.clone(),
                    members: group.founders.iter().map(member).collect(),
                })
            }
            Stage::Unused | Stage::Started => Step::SetStage(Stage::Requested),
            Stage::Requested => Step::Wait,
            Stage::Assigned => Step::Open(Start::Join {
                cluster_id: seat.group_id,
                member_id: seat.member_id,
                members: Vec::new(),
            }),
        },
    }
}

fn is_founder(roster: &Roster, server: u64) -> bool {
    let mut founders = roster.group().into_iter().flat_map(|group| &group.founders);
    founders.any(|founder| founder.server == server)
}

/// The first members of a new group: the voters.
pub(crate) fn founders(roster: &Roster) -> Vec<Founder> {
    let voters = roster.staying().filter(|server| !server.learner);
    let founder = |server: &Member| Founder {
        server: server.id,
        peer_urls: server.peer_urls.clone(),
    };
    voters.map(founder).collect()
}

/// The names of the servers that are not known to support the data log.
pub(crate) fn outdated_servers(roster: &Roster, statuses: &[MemberStatus]) -> Vec<String> {
    let is_outdated = |server: &&Member| {
        let status = statuses.iter().find(|status| status.id == server.id);
        match status {
            Some(status) if status.reachable && status.version.is_some() => {
                status.feature_level < FEATURE_LEVEL
            }
            _ => !server.learner && !roster.seats.contains_key(&server.id),
        }
    };
    let others = roster
        .servers
        .iter()
        .filter(|one| one.id != roster.me.server);
    let outdated = others.filter(is_outdated);
    outdated.map(|server| server.name.clone()).collect()
}

/// The ID of a server's member.
pub(crate) fn member_of(roster: &Roster, members: &[Member], server: u64) -> Option<u64> {
    let seat = roster.seat(server);
    let is_its = |member: &&Member| match seat.stage() {
        Stage::Unused => member.name == member_name(server),
        Stage::Requested => false,
        Stage::Assigned | Stage::Started => member.id == seat.member_id,
    };
    members.iter().find(is_its).map(|member| member.id)
}

/// A change that the group's leader makes.
#[derive(Debug, PartialEq)]
pub(crate) enum Change {
    RemoveMember(u64),
    /// Adds a learner for a server, with its peer URLs.
    AddMember(u64, Vec<String>),
    /// The server's member was removed, so it needs a new one.
    ResetSeat(u64),
    DeleteSeat(u64),
}

/// The roster must be read after `members`. Removals come first: they free the peer URLs, and lower the quorum.
pub(crate) fn next_change(roster: &Roster, members: &[Member]) -> Option<Change> {
    let member_of = |server: &Member| member_of(roster, members, server.id);
    let used: Vec<u64> = roster.servers.iter().filter_map(member_of).collect();
    if let Some(unused) = members.iter().find(|member| !used.contains(&member.id)) {
        return Some(Change::RemoveMember(unused.id));
    }
    for server in roster.staying().filter(|one| member_of(one).is_none()) {
        match roster.seat(server.id).stage() {
            Stage::Requested => {
                return Some(Change::AddMember(server.id, server.peer_urls.clone()));
            }
            Stage::Assigned | Stage::Started => return Some(Change::ResetSeat(server.id)),
            Stage::Unused if is_founder(roster, server.id) => {
                return Some(Change::ResetSeat(server.id));
            }
            Stage::Unused => {}
        }
    }
    let is_gone = |id: &&u64| !roster.servers.iter().any(|server| server.id == **id);
    roster
        .seats
        .keys()
        .find(is_gone)
        .map(|id| Change::DeleteSeat(*id))
}
