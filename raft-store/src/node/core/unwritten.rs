//! What waits until the log's disk has written: messages that speak of it, and Raft itself, which counts a member's own copy
//! and has entries applied only then.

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
    /// Raft's number of it.
    number: u64,
    /// The write that it waits for: its own, or where it has none, the last one before.
    write: u64,
    messages: Vec<Message>,
}

impl Unwritten {
    /// Notes what Raft handed out under a number, and whether that is a write.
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

    /// What need not wait any more: Raft's last number of it, and the messages.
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

    /// What was written, or is about to be, is replaced by what another leader has: nobody needs to hear of it any more.
    pub(super) fn forget_messages(&mut self) {
        for waiting in &mut self.waiting {
            waiting.messages.clear();
        }
    }

    pub(super) fn holds_any(&self) -> bool {
        !self.waiting.is_empty()
    }
}

/// Parts messages that speak of nothing written from those that do.
///
/// An answer to a heartbeat says that a member follows a leader, and a vote for another one does not leave before it is written; so
/// neither reads nor the leader's term depend on how fast disks are. A pre-vote promises nothing.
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

    /// Whether this member has to write first what it would begin to lead with. Who needs no other's vote leads at once, and Raft
    /// takes for granted then that all of the log is written; who needs one asks for it after that.
    pub(super) fn must_write_before_it_leads(&self) -> bool {
        let raft = &self.raft.raft;
        raft.state != StateRole::Leader
            && raft.prs().is_singleton()
            && raft.raft_log.persisted < raft.raft_log.last_index()
    }

    /// A leader that cannot write cannot acknowledge anything, however well the others hear it.
    pub(super) fn hand_over_if_stuck(&mut self) {
        if !self.is_leader() || !self.unwritten.holds_any() {
            return;
        }
        // One whose disk has written what this one's has not.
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
