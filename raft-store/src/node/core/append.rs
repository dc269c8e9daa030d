//! Appends proposals to the leader's log.
//!
//! Commands that arrive together are one step for Raft: one message to each follower, one response,
//! and one check of the commit index.

use std::collections::HashSet;

use bytes::Bytes;
use protobuf::Message as _;
use raft::eraftpb::{ConfChangeType, ConfChangeV2, Entry, Message, MessageType};

use super::{Core, Disk, Forwarded, LEARNER_LAG, Outlet, SILENT_TICKS, WORKING_TICKS};
use crate::node::frame::{Frame, Proposal, ProposalId, Refusal};

/// The approximate size limit of one step. It fits into one message to a follower; any excess would
/// wait for that message's response.
const STEP_BYTES: usize = 512 << 10;

/// Commands that are about to be appended.
#[derive(Default)]
pub(super) struct Commands {
    entries: Vec<Entry>,
    /// Their origins, in the same order.
    origins: Vec<(ProposalId, Option<Origin>)>,
    bytes: usize,
}

/// The member that sent a proposal, and the term that it was meant for.
#[derive(Clone, Copy)]
pub(super) struct Origin {
    member: u64,
    term: u64,
}

impl<D: Disk, O: Outlet> Core<D, O> {
    /// Handles proposals that other members forwarded, in order of arrival.
    pub(super) fn take_up_forwarded(&mut self) {
        for forwarded in self.gathering.take() {
            let Forwarded {
                from: member,
                id,
                term,
                again,
                proposal,
            } = forwarded;
            let origin = Origin { member, term };
            if let Err(why) = self.take_forwarded(id, origin, again, &proposal) {
                self.outlet.frame(member, Frame::Refused { id, term, why });
            }
        }
    }

    fn take_forwarded(
        &mut self,
        id: ProposalId,
        origin: Origin,
        again: bool,
        proposal: &Proposal,
    ) -> Result<(), Refusal> {
        if !self.is_leader() || self.raft.raft.term != origin.term {
            return Err(Refusal::Again);
        }
        if !self.taken.take(id, again) {
            return Ok(());
        }
        self.append(id, Some(origin), proposal)
            .inspect_err(|_| self.taken.give_back(id))
    }

    /// Appends a proposal to this leader's log. Commands are only queued, until
    /// [`Core::append_commands`].
    pub(super) fn append(
        &mut self,
        id: ProposalId,
        origin: Option<Origin>,
        proposal: &Proposal,
    ) -> Result<(), Refusal> {
        match proposal {
            Proposal::Command(command) => {
                let raft = &self.raft.raft;
                // Raft would reject it: this member is transferring leadership, or has been
                // removed.
                if raft.lead_transferee.is_some() || raft.prs().get(raft.id).is_none() {
                    return Err(Refusal::Again);
                }
                // The sender rejects it once it knows that the group is read-only, or finds the next leader.
                if !self.has_space_to_lead() && !self.may_use_reserves(command) {
                    return Err(Refusal::Again);
                }
                // Copy a forwarded command, so that the entry does not keep the larger receive
                // buffer alive.
                let data = match origin {
                    Some(_) => Bytes::copy_from_slice(command),
                    None => command.clone(),
                };
                let entry = Entry {
                    data,
                    context: id.encode().into(),
                    ..Entry::default()
                };
                if self.commands.bytes + command.len() > STEP_BYTES {
                    self.append_commands();
                }
                self.commands.bytes += command.len();
                self.commands.entries.push(entry);
                self.commands.origins.push((id, origin));
                Ok(())
            }
            Proposal::Change(change) => {
                let change = ConfChangeV2::parse_from_bytes(change).map_err(|error| {
                    tracing::warn!(%error, "cannot decode a membership change");
                    Refusal::Unhealthy
                })?;
                self.check_change(&change).map_err(|why| {
                    // A new leader has not heard from all members yet.
                    let is_new = self.ticks - self.leads_since <= WORKING_TICKS;
                    if is_new { Refusal::Again } else { why }
                })?;
                // Append earlier commands first, to keep the order.
                self.append_commands();
                // From here on others may take part in decisions.
                self.shared.set_sole_voter(false);
                let taken = self.raft.propose_conf_change(id.encode(), change);
                taken.map_err(|error| {
                    tracing::debug!(%error, "Raft rejected a membership change");
                    Refusal::Again
                })
            }
        }
    }

    /// Appends the queued commands.
    pub(super) fn append_commands(&mut self) {
        let commands = std::mem::take(&mut self.commands);
        if commands.entries.is_empty() {
            return;
        }
        let mut message = Message::default();
        message.set_msg_type(MessageType::MsgPropose);
        message.from = self.raft.raft.id;
        message.set_entries(commands.entries.into());
        let Err(error) = self.raft.step(message) else {
            return;
        };
        tracing::debug!(%error, "Raft rejected a proposal");
        let why = Refusal::Again;
        for (id, origin) in commands.origins {
            match origin {
                None => self.refuse(id, why),
                Some(Origin { member, term }) => {
                    self.taken.give_back(id);
                    self.outlet.frame(member, Frame::Refused { id, term, why });
                }
            }
        }
    }

    /// Whether the group would still work after a change.
    fn check_change(&self, change: &ConfChangeV2) -> Result<(), Refusal> {
        let raft = &self.raft.raft;
        if raft.has_pending_conf() {
            return Err(Refusal::ChangeUnderWay);
        }
        let voters: HashSet<u64> = raft.prs().conf().voters().ids().iter().collect();
        let mut after = voters.clone();
        for single in &change.changes {
            match single.get_change_type() {
                ConfChangeType::AddNode => {
                    if let Some(progress) = raft.prs().get(single.node_id)
                        && !voters.contains(&single.node_id)
                        // With a short log, even a learner that never ran would not seem to lag.
                        && (progress.matched == 0
                            || !self.is_working(single.node_id)
                            || progress.matched + LEARNER_LAG < raft.raft_log.committed)
                    {
                        return Err(Refusal::LearnerNotReady);
                    }
                    after.insert(single.node_id);
                }
                ConfChangeType::RemoveNode => {
                    after.remove(&single.node_id);
                }
                ConfChangeType::AddLearnerNode => {}
            }
        }
        if after.is_empty() {
            return Err(Refusal::Unhealthy);
        }
        // The second voter cannot be active before it is one.
        let first_to_join = voters.len() == 1 && after.len() == 2;
        if after == voters || first_to_join {
            return Ok(());
        }
        let is_majority_heard_within = |ticks| {
            let heard = after.iter().filter(|id| self.was_heard_within(ticks, **id));
            heard.count() > after.len() / 2
        };
        if is_majority_heard_within(WORKING_TICKS) {
            Ok(())
        } else if is_majority_heard_within(SILENT_TICKS) {
            // Dead or only slow: that will be clear soon.
            Err(Refusal::Again)
        } else {
            Err(Refusal::Unhealthy)
        }
    }
}
