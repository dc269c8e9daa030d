//! When a member starts an election.
//!
//! All members notice a dead leader at about the same time. If two campaigned at once, each would
//! vote for itself, and the next attempt would come a whole timeout later. With three members and
//! random timeouts, one failover in ten would take twice as long. So members campaign in turns that
//! depend on the term, and the later ones usually find a leader by their turn.
//!
//! The ticks in this module are those of the election clock, which runs slower than the heartbeats'
//! when [`super::timing`] asks for a longer timeout.

use std::time::Duration;

use raft::StateRole;

use super::{Core, Disk, HEARTBEAT_TICKS, Outlet};

/// For this many ticks after hearing from a leader, members refuse to vote for another. A leader
/// without a quorum steps down after as many.
pub(crate) const LEASE_TICKS: usize = 8;
/// The first turn. By then that period has also ended for the others, whose ticks are not aligned.
const FIRST_TURN_TICKS: usize = LEASE_TICKS + 1;
/// The time between turns: about enough for an election on a busy machine.
const TURN_TICKS: usize = 3;
/// Turns. In larger groups, the last ones share one.
const TURNS: usize = 7;
/// Beyond the last turn.
pub(in crate::node) const TURNS_END_TICKS: usize = FIRST_TURN_TICKS + TURNS * TURN_TICKS;

/// The ticks without a leader's message after which a member campaigns. With the default tick and
/// three members, that is 225 or 300 ms.
///
/// `leader` is the current or last leader, or 0 if unknown. Members that disagree on the term,
/// leader or voters may get the same turn, but not again in the next term.
pub(super) fn patience(
    member: u64,
    voters: impl Iterator<Item = u64>,
    leader: u64,
    term: u64,
) -> usize {
    let mut others: Vec<u64> = voters.filter(|voter| *voter != leader).collect();
    others.sort_unstable();
    let place = others.iter().position(|other| *other == member);
    // A non-voter never campaigns, so its turn does not matter.
    let place = place.unwrap_or_default() as u64;
    let turn = (place + term) % (others.len() as u64).max(1);
    FIRST_TURN_TICKS + (turn as usize).min(TURNS - 1) * TURN_TICKS
}

impl<D: Disk, O: Outlet> Core<D, O> {
    /// How many of the next ticks can wait for the following tick or message, because they cause no heartbeat and no election.
    pub(in crate::node) fn deferrable_ticks(&self) -> u32 {
        let raft = &self.raft.raft;
        let ticks = match raft.state {
            StateRole::Leader if raft.lead_transferee.is_none() => {
                (HEARTBEAT_TICKS - 1).saturating_sub(raft.heartbeat_elapsed())
            }
            StateRole::Follower if raft.leader_id != 0 => {
                (HEARTBEAT_TICKS + 1).saturating_sub(raft.election_elapsed)
            }
            _ => 0,
        };
        ticks as u32
    }

    /// Ticks Raft, with its election clock slowed down so that [`LEASE_TICKS`] last as long as the current timeout.
    pub(super) fn tick_raft(&mut self) {
        let raft = &mut self.raft.raft;
        let is_electing = raft.leader_id == 0;
        let timeout = if is_electing || raft.lead_transferee.is_some() {
            self.timing.election_timeout()
        } else {
            self.timing.leader_timeout()
        };
        // A vote cannot be sent before it is synced, so the election has not begun for the others.
        if !(is_electing && self.unwritten.holds_any()) {
            self.election_credit += self.options.tick * LEASE_TICKS as u32;
        }
        match self.election_credit.checked_sub(timeout) {
            // Credit that was gathered under a longer timeout does not speed up a shorter one.
            Some(rest) if rest >= timeout => self.election_credit = Duration::ZERO,
            Some(rest) => self.election_credit = rest,
            None => raft.election_elapsed = raft.election_elapsed.saturating_sub(1),
        }
        self.raft.tick();
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn no_two_members_have_the_same_turn_and_everybody_is_first_at_times() {
        for size in 1..=7 {
            let voters = || (1..=size).map(|id| id * 1_000_003 % 17);
            for leader in voters().chain([0]) {
                let others: Vec<u64> = voters().filter(|id| *id != leader).collect();
                let mut first = BTreeSet::new();
                for term in 0..size {
                    let turns = others
                        .iter()
                        .map(|id| patience(*id, voters(), leader, term));
                    let turns: Vec<usize> = turns.collect();
                    let different: BTreeSet<&usize> = turns.iter().collect();
                    assert_eq!(different.len(), others.len(), "{turns:?}");
                    assert!(turns.iter().all(|turn| *turn < TURNS_END_TICKS));
                    first.extend(turns.iter().position(|turn| *turn == FIRST_TURN_TICKS));
                }
                assert_eq!(first.len(), others.len());
            }
        }
    }
}
