//! Sends local requests to the leader, and handles the responses.

use raft::eraftpb::Message;

use super::{Core, Disk, Outlet, QueryOrigin};
use crate::command;
use crate::error::Error;
use crate::node::frame::{Frame, LeaderQuery, LeaderResponse, Proposal, ProposalId, Refusal};

/// A read's context: the member ID, its incarnation, and the round.
const READ_CONTEXT_BYTES: usize = 3 * size_of::<u64>();

impl<D: Disk, O: Outlet> Core<D, O> {
    pub(super) fn leader(&self) -> Option<u64> {
        let leader = self.raft.raft.leader_id;
        (leader != 0).then_some(leader)
    }

    /// Sends unsent proposals, reads and queries, if there is a leader.
    pub(super) fn send_what_waits(&mut self) {
        if !std::mem::take(&mut self.retry) {
            return;
        }
        if self.leader().is_none() {
            // Reject forwarded proposals, so that their senders find the leader.
            self.take_up_forwarded();
            return;
        }
        if self.patience().is_none() {
            let before = self.raft.raft.raft_log.last_index();
            self.take_up_forwarded();
            for sequence in self.proposals.take_unsent() {
                self.send_proposal(sequence, false);
            }
            self.append_commands();
            let last = self.raft.raft.raft_log.last_index();
            if last > before {
                self.gathering
                    .begin(last, (last - before) as usize, self.now);
            }
        }
        // Queries first, because some of them need a read.
        self.send_questions();
        if let Some(round) = self.reads.begin(self.now) {
            self.raft.read_index(self.read_context(round));
        }
    }

    pub(super) fn send_proposal(&mut self, sequence: u64, again: bool) {
        let Some(pending) = self.proposals.get(sequence) else {
            return;
        };
        let proposal = pending.proposal.clone();
        let id = self.proposals.id(sequence);
        if !pending.may_be_taken()
            && let Some(error) = self.rejection(&proposal)
        {
            if let Some(pending) = self.proposals.take(id) {
                pending.reply.fail(error);
            }
            return;
        }
        let term = self.raft.raft.term;
        if self.is_leader() {
            match self.append(id, None, &proposal) {
                Ok(()) => self.proposals.sent(sequence, term, self.now),
                Err(why) => self.refuse(id, why),
            }
        } else if let Some(leader) = self.leader() {
            self.proposals.sent(sequence, term, self.now);
            let frame = Frame::Forward {
                id,
                term,
                again,
                proposal,
            };
            self.outlet.frame(leader, frame);
        }
    }

    /// Why a proposal must not be sent. Membership changes always may: they replace members that are full or outdated.
    fn rejection(&self, proposal: &Proposal) -> Option<Error> {
        let Proposal::Command(entry) = proposal else {
            return None;
        };
        // No release without files can be a member of a group that has them.
        if self.shared.files.is_none() && !self.all_read_format(command::format_of(entry)) {
            return Some(Error::Unavailable {
                what: "this operation needs a newer version on all members; finish the upgrade",
            });
        }
        self.read_only().filter(|_| !self.may_use_reserves(entry))
    }

    /// Handles the leader's rejection of a local proposal.
    pub(super) fn refuse(&mut self, id: ProposalId, why: Refusal) {
        let error = match why {
            // Retry at the next tick, to give the obstacle time to clear.
            Refusal::Again => return self.proposals.unsent(id.sequence),
            Refusal::ChangeUnderWay => Error::Unavailable {
                what: "another membership change is still in progress",
            },
            Refusal::LearnerNotReady => Error::LearnerNotReady,
            Refusal::Unhealthy => Error::UnhealthyGroup,
        };
        if let Some(pending) = self.proposals.take(id) {
            pending.reply.fail(error);
        }
    }

    fn read_context(&self, round: u64) -> Vec<u8> {
        [self.raft.raft.id, self.read_salt, round]
            .iter()
            .flat_map(|part| part.to_le_bytes())
            .collect()
    }

    /// Makes a forwarded read's context unique, in case the request arrives twice.
    ///
    /// When a read is acknowledged, Raft confirms all earlier ones too. A duplicate is queued
    /// behind newer reads, so acknowledgements of the original, sent before a leader change, would
    /// wrongly confirm those.
    pub(super) fn tell_apart(&mut self, question: &mut Message) {
        self.questions_confirmed += 1;
        for entry in question.mut_entries().iter_mut() {
            entry.data = [&entry.data[..], &self.questions_confirmed.to_le_bytes()]
                .concat()
                .into();
        }
    }

    /// The group has confirmed a round of reads; its context may have been made longer by the leader.
    pub(super) fn read_confirmed(&mut self, context: &[u8], index: u64) {
        let Some(context) = context.get(..READ_CONTEXT_BYTES) else {
            return;
        };
        let Some((_, round)) = context.split_last_chunk() else {
            return;
        };
        let round = u64::from_le_bytes(*round);
        if context == self.read_context(round) {
            self.reads.confirmed(round, index);
            self.answer_reads();
        }
    }

    pub(super) fn answer_reads(&mut self) {
        let ready = self.reads.take_ready(self.applied.index);
        if ready.is_empty() {
            return;
        }
        let revision = *self.shared.applied.borrow();
        for waiting in ready {
            drop(waiting.reply.send(Ok(revision)));
        }
    }

    fn send_questions(&mut self) {
        self.questions.retain(|_, asked| !asked.reply.is_closed());
        let due: Vec<(u64, LeaderQuery)> = self
            .questions
            .iter()
            .filter(|(_, asked)| {
                asked
                    .sent
                    .is_none_or(|sent| self.now >= sent + self.timing.retry_after())
            })
            .map(|(id, asked)| (*id, asked.question))
            .collect();
        for (id, question) in due {
            if let Some(asked) = self.questions.get_mut(&id) {
                asked.sent = Some(self.now);
            }
            if self.is_leader() {
                if let Some(answer) = self.take_question(QueryOrigin::Here(id), question) {
                    self.answered(id, answer);
                }
            } else if let Some(leader) = self.leader() {
                self.outlet
                    .frame(leader, Frame::LeaderQuery { id, question });
            }
        }
    }

    /// Completes a local query.
    pub(super) fn answered(&mut self, id: u64, answer: LeaderResponse) {
        if let Some(asked) = self.questions.remove(&id) {
            drop(asked.reply.send(Ok(answer)));
        }
    }

    pub(super) fn answer_question(&mut self, question: LeaderQuery) -> LeaderResponse {
        if !self.is_leader() {
            return LeaderResponse::NotLeader;
        }
        match question {
            LeaderQuery::KeepAlive(lease) => match self.lessor.renew(self.now, lease) {
                Some(_) => self.answer_question(LeaderQuery::TimeToLive(lease)),
                None => LeaderResponse::NotFound,
            },
            LeaderQuery::TimeToLive(lease) => match self.lessor.remaining(self.now, lease) {
                Some(ttl) => LeaderResponse::Remaining(ttl),
                None => LeaderResponse::NotFound,
            },
            LeaderQuery::MoveLeader(to) => {
                if self.raft.raft.prs().conf().voters().contains(to) {
                    self.raft.transfer_leader(to);
                    LeaderResponse::Done
                } else {
                    LeaderResponse::NotFound
                }
            }
        }
    }
}
