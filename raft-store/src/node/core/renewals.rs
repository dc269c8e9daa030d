//! Lease renewals, which the leader grants only after a quorum has confirmed its leadership.
//!
//! A leader that was paused may have been replaced. If it renewed a lease immediately, it would
//! promise time that the new leader does not honour. A confirmation round that begins after the
//! request shows that no other leader had started counting by then.

use tokio::sync::oneshot;

use super::{Core, Disk, Outlet};
use crate::error::Error;
use crate::kv::Revision;
use crate::node::frame::{Frame, LeaderQuery, LeaderResponse};
use crate::node::reads::Waiting;

/// Renewals that may wait for a round of a few milliseconds: far more than a busy group gets in
/// that time. Further ones are dropped, and their senders retry.
const RENEWALS_MAX: usize = 100_000;

/// The origin of a query.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum QueryOrigin {
    /// This member, with the query's ID.
    Here(u64),
    /// Another member, with its ID and that of its query.
    There(u64, u64),
}

/// A renewal that waits for confirmation.
pub(super) struct Renewal {
    asker: QueryOrigin,
    lease: i64,
    term: u64,
    confirmed: oneshot::Receiver<Result<Revision, Error>>,
}

impl<D: Disk, O: Outlet> Core<D, O> {
    /// Responds to a query; `None` if the response has to wait.
    pub(super) fn take_question(
        &mut self,
        asker: QueryOrigin,
        question: LeaderQuery,
    ) -> Option<LeaderResponse> {
        let LeaderQuery::KeepAlive(lease) = question else {
            return Some(self.answer_question(question));
        };
        if !self.is_leader() {
            return Some(LeaderResponse::NotLeader);
        }
        let waits = self.renewals.iter().any(|waiting| waiting.asker == asker);
        if !waits && self.renewals.len() < RENEWALS_MAX {
            let (reply, confirmed) = oneshot::channel();
            self.read_index(Waiting { reply, _room: None });
            self.renewals.push(Renewal {
                asker,
                lease,
                term: self.raft.raft.term,
                confirmed,
            });
        }
        None
    }

    /// Answers the renewals that the group has confirmed.
    pub(super) fn answer_renewals(&mut self) {
        if self.renewals.is_empty() {
            return;
        }
        let leads = self.is_leader();
        let term = self.raft.raft.term;
        for mut renewal in std::mem::take(&mut self.renewals) {
            // Its origin retries with the next leader.
            if !leads || renewal.term != term {
                continue;
            }
            match renewal.confirmed.try_recv() {
                Err(oneshot::error::TryRecvError::Empty) => self.renewals.push(renewal),
                Err(oneshot::error::TryRecvError::Closed) | Ok(Err(_)) => {}
                Ok(Ok(_)) => {
                    let answer = self.answer_question(LeaderQuery::KeepAlive(renewal.lease));
                    match renewal.asker {
                        QueryOrigin::Here(id) => self.answered(id, answer),
                        QueryOrigin::There(member, id) => {
                            self.outlet
                                .frame(member, Frame::LeaderResponse { id, answer });
                        }
                    }
                }
            }
        }
    }
}
