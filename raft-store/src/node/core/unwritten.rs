//! Work that waits for the log's disk: messages that depend on a write, and Raft itself, which
//! counts a member's own copy and applies entries only after it.

use std::collections::VecDeque;
use std::time::Duration;

use raft::StateRole;
use raft::eraftpb::{Message, MessageType};

use super::timing::Estimate;
use super::{Core, Disk, Outlet};
use crate::error::StopCause;

/// A leader whose disk has not finished a write for this long lets another member lead, if that one's disk is faster.
const STUCK_AFTER: Duration = Duration::from_secs(1);
/// How many times faster. Leadership must not move between disks that are all slow.
const FASTER_BY: u32 = 4;

/// See the module.
#[derive(Default)]
pub(super) struct Unwritten {
    /// In the order in which Raft handed it out.
    waiting: VecDeque<Waiting>,
    /// The last write that the disk was given.
    last_write: u64,
    /// The last write that the disk has finished.
    last_written: u64,
    /// When the disk last finished something, or had nothing to do.
    moved_at: Duration,
    /// How long after `moved_at` another member was first seen ahead of this one's disk.
    overtaken_after: Option<Duration>,
    /// No leadership transfer because of a stuck disk begins before this time.
    next_transfer: Duration,
    sync_time: Estimate,
}

struct Waiting {
    /// Its number in Raft's sequence of `Ready`s.
    number: u64,
    /// The write that it waits for: its own, or where it has none, the last one before.
    write: u64,
    messages: Vec<Message>,
}

impl Unwritten {
    /// Records a numbered `Ready`, and whether it includes a write.
    pub(super) fn add(&mut self, number: u64, writes: bool, messages: Vec<Message>, now: Duration) {
        if writes {
            self.last_write = number;
        }
        if self.waiting.is_empty() {
            self.moved(now);
        }
        self.waiting.push_back(Waiting {
            number,
            write: self.last_write,
            messages,
        });
    }

    /// Takes what no longer has to wait: the last such `Ready` number, and the messages.
    fn take(&mut self, written: u64, now: Duration) -> Option<(u64, Vec<Message>)> {
        let mut taken: Option<(u64, Vec<Message>)> = None;
        while let Some(first) = self.waiting.pop_front_if(|first| first.write <= written) {
            let (number, messages) = taken.get_or_insert_default();
            *number = first.number;
            messages.extend(first.messages);
        }
        if taken.is_some() {
            if std::mem::replace(&mut self.last_written, written) < written {
                self.sync_time.add(now.saturating_sub(self.moved_at));
            }
            self.moved(now);
        }
        taken
    }

    fn moved(&mut self, now: Duration) {
        self.moved_at = now;
        self.overtaken_after = None;
    }

    /// How long a write takes, as of the last ones.
    pub(super) fn sync_time(&self) -> Duration {
        self.sync_time.get().unwrap_or_default()
    }

    /// Drops the waiting messages, because another leader's entries replace the ones that they
    /// refer to.
    pub(super) fn forget_messages(&mut self) {
        for waiting in &mut self.waiting {
            waiting.messages.clear();
        }
    }

    pub(super) fn holds_any(&self) -> bool {
        !self.waiting.is_empty()
    }
}

/// Separates the messages that depend on no write from those that do.
///
/// A heartbeat response says that a member follows a leader, and a vote for another one is not sent
/// before it is written. So neither reads nor the leader's term depend on the speed of disks. A
/// pre-vote promises nothing.
pub(super) fn part(messages: Vec<Message>) -> (Vec<Message>, Vec<Message>) {
    messages.into_iter().partition(|message| {
        matches!(
            message.get_msg_type(),
            MessageType::MsgHeartbeatResponse
                | MessageType::MsgReadIndex
                | MessageType::MsgRequestPreVote
                | MessageType::MsgRequestPreVoteResponse
        )
    })
}

impl<D: Disk, O: Outlet> Core<D, O> {
    /// Tells Raft what has been written since the last time, and sends what waited for that.
    pub(super) fn take_written(&mut self) -> Result<(), StopCause> {
        let written = self.raft.store().written()?;
        if let Some((number, messages)) = self.unwritten.take(written, self.now) {
            self.raft.on_persist_ready(number);
            self.send(messages);
            // Proposals may have waited for it.
            self.retry = true;
        }
        Ok(())
    }

    /// Whether this member must finish its writes before it becomes the leader. A sole voter leads
    /// immediately, and Raft then assumes that its whole log is persisted. Other members request
    /// votes only after their writes.
    pub(super) fn must_write_before_it_leads(&self) -> bool {
        let raft = &self.raft.raft;
        raft.state != StateRole::Leader
            && raft.prs().is_singleton()
            && raft.raft_log.persisted < raft.raft_log.last_index()
    }

    /// Transfers leadership away from a stuck disk. A leader that cannot write cannot acknowledge
    /// anything.
    pub(super) fn hand_over_if_stuck(&mut self) {
        if !self.is_leader() || !self.unwritten.holds_any() {
            return;
        }
        // Look for a member that has persisted entries which this one has not.
        let persisted = self.raft.raft.raft_log.persisted;
        let ahead = self.successors().map(|(id, matched)| (matched, id));
        let Some((_, next)) = ahead.filter(|(matched, _)| *matched > persisted).max() else {
            return;
        };
        let stuck_for = self.now.saturating_sub(self.unwritten.moved_at);
        // Its report covers a disk that was slow before; this write covers one that has just become slow.
        let reported = self.peers.report(next).map(|report| report.sync);
        let observed = *self.unwritten.overtaken_after.get_or_insert(stuck_for);
        let observed = observed.saturating_sub(self.timing.round_trip);
        let other_disk = observed.max(reported.unwrap_or_default());
        if stuck_for < STUCK_AFTER.max(other_disk * FASTER_BY)
            || self.now < self.unwritten.next_transfer
        {
            return;
        }
        self.unwritten.next_transfer = self.now + STUCK_AFTER;
        tracing::warn!(
            to = self.shared.state.read().member_name(next),
            ?stuck_for,
            "the leader's disk is much slower than another member's; transferring leadership"
        );
        self.raft.transfer_leader(next);
    }
}
