//! What a group does when disks are full.
//!
//! A member with a full disk continues on its reserve (see [`crate::node::reserve`]). The group accepts commands while a
//! majority of voters has free space, and a leader without free space transfers leadership to one of them. Otherwise the
//! group is read-only, apart from deletions. Those stop too before the reserves end, so that these last for elections.

use bytes::Bytes;
use raft::eraftpb::{Message, MessageType};

use super::{Core, Disk, Outlet};
use crate::command::Command;
use crate::error::Error;
use crate::member::DiskSpace;

impl<D: Disk, O: Outlet> Core<D, O> {
    /// The error for new commands while the group is read-only, or while this member could not apply them.
    pub(super) fn read_only(&self) -> Option<Error> {
        let raft = &self.raft.raft;
        let is_full = |id: &u64| self.space_of(*id) != DiskSpace::Available;
        // The usual case, decided without allocating.
        if !raft.prs().iter().any(|(id, _)| is_full(id)) {
            return None;
        }
        let voters = raft.prs().conf().voters().ids();
        let (full, free): (Vec<u64>, Vec<u64>) = voters.iter().partition(is_full);
        let writable = free.iter().filter(|id| self.is_reachable(**id)).count();
        let blocking = if self.space_of(raft.id) == DiskSpace::Exhausted {
            vec![raft.id]
        } else if full.is_empty() || writable > (full.len() + free.len()) / 2 {
            return None;
        } else {
            full
        };
        let state = self.shared.state.read();
        let mut members: Vec<String> = blocking.iter().map(|id| state.member_name(*id)).collect();
        members.sort();
        Some(Error::DiskFull { members })
    }

    /// Whether this member, as the leader, may append commands.
    pub(super) fn has_space_to_lead(&self) -> bool {
        self.raft.store().space() == DiskSpace::Available && self.read_only().is_none()
    }

    /// Whether a command may be written on full disks: it is a deletion, and this member and a majority have reserves left.
    pub(super) fn may_use_reserves(&self, entry: &Bytes) -> bool {
        let raft = &self.raft.raft;
        let has_reserve = |id: &u64| self.space_of(*id) != DiskSpace::Exhausted;
        let voters = raft.prs().conf().voters().ids();
        let writable = voters
            .iter()
            .filter(|id| has_reserve(id) && self.is_reachable(*id));
        has_reserve(&raft.id)
            && writable.count() > voters.iter().count() / 2
            && Command::decode(entry).is_ok_and(|command| command.is_deletion())
    }

    /// Transfers leadership from a member with a full disk to the most up-to-date voter with free space.
    pub(super) fn hand_over_if_full(&mut self) {
        let raft = &self.raft.raft;
        if !self.is_leader()
            || raft.lead_transferee.is_some()
            || self.space_of(raft.id) == DiskSpace::Available
        {
            return;
        }
        let candidates = self.successors().map(|(id, matched)| (matched, id));
        if let Some((_, next)) = candidates.max() {
            tracing::warn!(
                to = self.shared.state.read().member_name(next),
                "the leader's disk is full; transferring leadership"
            );
            self.raft.transfer_leader(next);
        }
    }

    /// The other voters that could lead, each with the last entry that it has confirmed.
    pub(super) fn successors(&self) -> impl Iterator<Item = (u64, u64)> {
        let raft = &self.raft.raft;
        let all = raft.prs().iter();
        all.map(|(id, progress)| (*id, progress.matched))
            .filter(move |(id, _)| {
                *id != raft.id
                    && raft.prs().conf().voters().contains(*id)
                    && self.is_working(*id)
                    && self.space_of(*id) == DiskSpace::Available
            })
    }

    /// Whether a message carries data that its receiver has no space for. A new leader's empty entry still passes.
    pub(super) fn exceeds_space(&self, message: &Message) -> bool {
        let has_data = match message.get_msg_type() {
            MessageType::MsgSnapshot => true,
            MessageType::MsgAppend => message.entries.iter().any(|entry| !entry.data.is_empty()),
            _ => false,
        };
        has_data && self.space_of(message.to) == DiskSpace::Exhausted
    }

    /// Fails the reads that wait for entries which this member has no space for.
    pub(super) fn fail_reads_without_space(&mut self) {
        if self.raft.store().space() != DiskSpace::Exhausted {
            return;
        }
        for waiting in self.reads.take_beyond(self.raft.raft.raft_log.persisted) {
            drop(waiting.reply.send(Err(Error::Unavailable {
                what: "this member's disk is full and its data is out of date; other members can serve the read",
            })));
        }
    }
}
