//! A member's logic, without its disk, network and clock.
//!
//! [`Core`] is driven from outside: it is given the time, frames and requests, writes through a
//! [`Disk`] and sends through an [`Outlet`]. A real member's thread drives it (see
//! [`super::driver`]), as does a seeded simulation of many members.

mod append;
mod apply;
mod batching;
mod election;
mod interfaces;
mod peers;
mod renewals;
mod requests;
mod space;
mod timing;
mod unwritten;

use std::any::Any;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use raft::eraftpb::{ConfState, Entry, EntryType, Message, MessageType, Snapshot};
use raft::{RawNode, SnapshotStatus, StateRole};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use tokio::sync::oneshot;

use super::frame::{Frame, LeaderQuery, LeaderResponse, Proposal};
use super::log::Position;
use super::proposals::{Pending, Proposals, Taken};
use super::reads::{Reads, Waiting};
use super::snapshot::Meta;
use super::{QueuePermit, Reply, Shared, change};
use crate::error::{Error, StopCause};
use crate::kv::Revision;
use crate::lessor::Lessor;

use append::Commands;
use batching::{BatchCondition, Forwarded, ProposalBatcher};
pub(crate) use election::LEASE_TICKS;
pub(super) use election::TURNS_END_TICKS;
pub(crate) use interfaces::Arrived;
pub(super) use interfaces::{Disk, Outlet};
use peers::Peers;
use renewals::{QueryOrigin, Renewal};
use timing::Timing;
use unwritten::Unwritten;

/// Compacted revisions cleared per turn, some 100 microseconds; see [`crate::mvcc::State::sweep`].
const SWEEP_REVISIONS: usize = 256;
/// Leases whose expiry is proposed per tick: each may delete many keys.
const EXPIRIES_PER_TICK: usize = 256;
/// The extra time that leases get when the leader changes.
const LEASE_ALLOWANCE: Duration = Duration::from_secs(1);
/// Entries that a learner may lack and still be promoted.
const LEARNER_LAG: u64 = 1_000;

/// Bounds and times of a core.
#[derive(Clone, Debug)]
pub(super) struct Options {
    pub(super) history_bytes_max: usize,
    pub(super) history_revisions_max: u64,
    pub(super) tick: Duration,
    /// The lower bound of the election timeout; at least [`LEASE_TICKS`] ticks.
    pub(super) election_timeout: Duration,
    pub(super) seed: u64,
}

/// See the module.
pub(super) struct Core<D: Disk, O: Outlet> {
    raft: RawNode<D>,
    /// What waits for the log's disk.
    unwritten: Unwritten,
    cluster_id: u64,
    shared: Arc<Shared>,
    outlet: O,
    options: Options,
    /// Since some moment before the start.
    now: Duration,
    /// The last entry whose effect is in the state.
    applied: Position,
    proposals: Proposals,
    /// The proposals that other members have forwarded; kept while this one leads.
    taken: Taken,
    reads: Reads,
    read_salt: u64,
    /// Counts the reads that other members have asked this one to confirm.
    questions_confirmed: u64,
    questions: BTreeMap<u64, PendingQuery>,
    last_question: u64,
    lessor: Lessor,
    renewals: Vec<Renewal>,
    /// What was last seen of Raft's role, to notice changes.
    role: Role,
    /// Ticks without a leader's message before an election, see [`election::patience`].
    election_ticks: usize,
    /// Time that the election clock has yet to count, multiplied by [`LEASE_TICKS`].
    election_credit: Duration,
    /// The term at the start: elections before it do not count for back-off.
    first_term: u64,
    /// The last leader that was logged.
    last_leader: u64,
    timing: Timing,
    peers: Peers,
    /// The tick at which this member came to lead, if it does.
    leads_since: u64,
    arrived: Option<Arrived>,
    /// Unsent proposals and reads are worth another try.
    retry: bool,
    /// Batches a leader's proposals.
    gathering: ProposalBatcher,
    commands: Commands,
    sweeping: bool,
    /// The revision of the last automatic compaction that was proposed.
    compacting_to: Revision,
    told_removed_by: HashSet<u64>,
    removed: bool,
    /// Raft's clock: ticks since the start.
    ticks: u64,
    /// The tick of each member's last Raft message. Raft's own activity flag is cleared at each
    /// quorum check, so all members would briefly seem inactive.
    heard: HashMap<u64, u64>,
}

#[derive(Clone, Copy, PartialEq)]
struct Role {
    state: StateRole,
    leader: u64,
    term: u64,
}

struct PendingQuery {
    question: LeaderQuery,
    reply: oneshot::Sender<Result<LeaderResponse, Error>>,
    sent: Option<Duration>,
    /// Its place in the queue, until it is answered.
    _room: Option<QueuePermit>,
}

impl<D: Disk, O: Outlet> Core<D, O> {
    /// A member whose state is as of `applied`.
    pub(super) fn new(
        raft: RawNode<D>,
        cluster_id: u64,
        shared: Arc<Shared>,
        outlet: O,
        options: Options,
        applied: Position,
    ) -> Self {
        let mut random = StdRng::seed_from_u64(options.seed);
        let incarnation = random.random();
        let mut core = Self {
            role: Role {
                state: raft.raft.state,
                leader: raft.raft.leader_id,
                term: raft.raft.term,
            },
            first_term: raft.raft.term,
            raft,
            unwritten: Unwritten::default(),
            cluster_id,
            shared,
            outlet,
            options,
            now: Duration::ZERO,
            applied,
            proposals: Proposals::new(incarnation),
            taken: Taken::default(),
            reads: Reads::default(),
            read_salt: random.random(),
            questions_confirmed: 0,
            questions: BTreeMap::new(),
            last_question: 0,
            lessor: Lessor::default(),
            renewals: Vec::new(),
            election_ticks: 0,
            election_credit: Duration::ZERO,
            last_leader: 0,
            timing: Timing::default(),
            peers: Peers::default(),
            leads_since: 0,
            arrived: None,
            retry: false,
            gathering: ProposalBatcher::default(),
            commands: Commands::default(),
            sweeping: false,
            compacting_to: 0,
            told_removed_by: HashSet::new(),
            removed: false,
            ticks: 0,
            heard: HashMap::new(),
        };
        core.timing = core.measure();
        core.shared.set_member_statuses(core.member_statuses());
        core.take_turn();
        core.announce_members();
        core
    }

    pub(super) fn shared(&self) -> &Arc<Shared> {
        &self.shared
    }

    pub(super) fn log_mut(&mut self) -> &mut D {
        self.raft.mut_store()
    }

    pub(super) fn log(&self) -> &D {
        self.raft.store()
    }

    pub(super) fn applied(&self) -> Position {
        self.applied
    }

    pub(super) fn is_leader(&self) -> bool {
        self.raft.raft.state == StateRole::Leader
    }

    /// Whether a member has been heard lately; this one always has.
    fn is_working(&self, member: u64) -> bool {
        self.was_heard_within(WORKING_TICKS, member)
    }

    fn was_heard_within(&self, ticks: u64, member: u64) -> bool {
        member == self.raft.raft.id
            || self
                .heard
                .get(&member)
                .is_some_and(|tick| self.ticks - tick <= ticks)
    }

    #[cfg(test)]
    pub(super) fn term(&self) -> u64 {
        self.raft.raft.term
    }

    /// Whether there is memory to be cleared: the next turn should come soon.
    pub(super) fn is_sweeping(&self) -> bool {
        self.sweeping
    }

    /// Elects the only voter at once, without waiting for a timeout, and applies all that is in its log.
    pub(super) fn lead_alone(&mut self) -> Result<(), StopCause> {
        self.raft
            .campaign()
            .map_err(|error| broken(format!("the election failed: {error}")))?;
        self.process()?;
        // The group's own first entry of the new term is the last in the log; behind it, all is committed.
        let last = self.raft.raft.raft_log.last_index();
        if !self.is_leader() || self.applied.index != last {
            return Err(broken(format!(
                "the only voter is {:?} after its election, at entry {} of {last}",
                self.raft.raft.state, self.applied.index
            )));
        }
        self.shared.set_sole_voter(true);
        Ok(())
    }

    /// Sets the current time. Called with every event, because the last tick may be long ago if the
    /// process was paused.
    pub(super) fn at(&mut self, now: Duration) {
        let waited = self.patience().is_some();
        self.now = now;
        self.retry |= waited && self.patience().is_none();
    }

    /// What proposals wait for; `None` if new ones proceed immediately.
    pub(super) fn patience(&self) -> Option<BatchCondition> {
        // In a group of one, batching would save only syncs, which are shared anyway.
        let alone = self.raft.raft.prs().is_singleton();
        let patience = self.gathering.patience(
            self.proposals.unsent_count(),
            self.unwritten.holds_any(),
            self.now,
        );
        patience.filter(|patience| !alone || patience.enough == usize::MAX)
    }

    /// A tick of Raft's clock.
    pub(super) fn tick(&mut self, now: Duration) {
        self.now = now;
        self.timing = self.measure();
        self.probe();
        if self.raft.raft.promotable() {
            self.raft
                .raft
                .set_randomized_election_timeout(self.election_ticks);
        }
        let was_asking = self.raft.raft.state == StateRole::PreCandidate;
        if !self.must_write_before_it_leads() {
            self.tick_raft();
        }
        self.ticks += 1;
        if was_asking && self.raft.raft.state == StateRole::PreCandidate {
            self.ask_again();
        }
        self.hand_over_if_stuck();
        self.hand_over_if_full();
        self.reads.retry_overdue(now, self.timing.retry_after());
        self.fail_reads_without_space();
        if let Some(term) = self.leader().map(|_| self.raft.raft.term) {
            for sequence in self
                .proposals
                .overdue(term, now, self.timing.resend_after())
            {
                // What a leader proposed itself is in its log; only what was sent can have been lost.
                if !self.is_leader() {
                    self.send_proposal(sequence, true);
                }
            }
        }
        self.expire_leases();
        self.retry = true;
    }

    /// Queues a proposal.
    pub(super) fn propose(&mut self, proposal: Proposal, reply: Reply, room: Option<QueuePermit>) {
        self.proposals.add(proposal, reply, room);
        self.retry = true;
    }

    /// Queues a request for the revision that a linearizable read must reach.
    pub(super) fn read_index(&mut self, waiting: Waiting) {
        self.reads.add(waiting);
        self.retry = true;
    }

    /// Queues a query that only the leader can answer.
    pub(super) fn ask(
        &mut self,
        question: LeaderQuery,
        reply: oneshot::Sender<Result<LeaderResponse, Error>>,
        room: Option<QueuePermit>,
    ) {
        self.last_question += 1;
        let asked = PendingQuery {
            question,
            reply,
            sent: None,
            _room: room,
        };
        self.questions.insert(self.last_question, asked);
        self.retry = true;
    }

    /// A frame has arrived.
    pub(super) fn receive(&mut self, from: u64, frame: Frame) -> Result<(), StopCause> {
        match frame {
            Frame::Raft(message) => self.step(from, *message)?,
            Frame::Forward {
                id,
                term,
                again,
                proposal,
            } => {
                self.gathering.add(Forwarded {
                    from,
                    id,
                    term,
                    again,
                    proposal,
                });
                self.retry = true;
            }
            Frame::Refused { id, term, why } => {
                if self.proposals.refused(id, term, why) {
                    self.refuse(id, why);
                }
            }
            Frame::LeaderQuery { id, question } => {
                if let Some(answer) = self.take_question(QueryOrigin::There(from, id), question) {
                    self.outlet
                        .frame(from, Frame::LeaderResponse { id, answer });
                }
            }
            // The inbox handles these.
            Frame::Repair(_) => {}
            Frame::Probe { sent, report } => self.probe_received(from, sent, report),
            Frame::ProbeResponse { sent, report } => self.probe_answered(from, sent, report),
            Frame::LeaderResponse { id, answer } => {
                // Otherwise it is retried at a later tick.
                if answer != LeaderResponse::NotLeader {
                    self.answered(id, answer);
                }
            }
        }
        Ok(())
    }

    fn step(&mut self, from: u64, mut message: Message) -> Result<(), StopCause> {
        if message.get_msg_type() == MessageType::MsgReadIndex && message.from != from {
            // Ignore requests that Raft forwards from a former leader; their origin retries.
            return Ok(());
        }
        if message.from != from || message.to != self.raft.raft.id {
            tracing::warn!(
                from = format_args!("{from:016x}"),
                "dropped a Raft message with the wrong sender or recipient"
            );
            return Ok(());
        }
        if message.get_msg_type() == MessageType::MsgReadIndex {
            self.tell_apart(&mut message);
        }
        // The leader's commit index shows that this member has lost entries that it acknowledged.
        let last = self.raft.raft.raft_log.last_index();
        if message.get_msg_type() == MessageType::MsgHeartbeat
            && message.term >= self.raft.raft.term
            && message.commit > last
        {
            return Err(StopCause::LostLog {
                confirmed: message.commit,
                last,
            });
        }
        if self.raft.raft.prs().get(from).is_some() {
            self.heard.insert(from, self.ticks);
        }
        if message.get_msg_type() == MessageType::MsgTimeoutNow && self.must_write_before_it_leads()
        {
            // It leads after the next silence.
            return Ok(());
        }
        if message.get_msg_type() == MessageType::MsgAppend && self.exceeds_space(&message) {
            return Ok(());
        }
        // Raft itself refuses what it cannot use: messages from those it does not know, or of terms gone by.
        if let Err(error) = self.raft.step(message) {
            tracing::debug!(%error, "Raft rejected a message");
        }
        Ok(())
    }

    /// Handles a received snapshot, which needs no response. Returns whether it replaced the log
    /// and the state.
    pub(super) fn snapshot_arrived(&mut self, arrived: Arrived) -> Result<bool, StopCause> {
        let message = arrived.message.clone();
        self.arrived = Some(arrived);
        self.step(message.from, message)?;
        self.process()?;
        // Installing takes it out of `arrived`.
        Ok(self.arrived.take().is_none())
    }

    /// Reports the result of sending a snapshot.
    pub(super) fn snapshot_sent(&mut self, to: u64, taken: bool) {
        let status = if taken {
            SnapshotStatus::Finish
        } else {
            SnapshotStatus::Failure
        };
        self.raft.report_snapshot(to, status);
    }

    /// Frames to a member are being lost.
    pub(super) fn unreachable(&mut self, member: u64) {
        self.raft.report_unreachable(member);
    }

    /// A member says that this one has been removed. One alone may be wrong; a majority of the others is not.
    pub(super) fn told_removed(&mut self, by: u64) {
        let members = self.shared.state.read().members();
        if members
            .iter()
            .any(|member| member.id == by && !member.learner)
        {
            self.told_removed_by.insert(by);
        }
        let others = members.iter().filter(|one| one.id != self.raft.raft.id);
        let voters = others.filter(|member| !member.learner).count();
        if self.told_removed_by.len() > voters / 2 {
            self.removed = true;
        }
    }

    /// Handles Raft's ready work until there is none, or it waits for the disk or other members.
    pub(super) fn process(&mut self) -> Result<(), StopCause> {
        loop {
            self.take_written()?;
            // Send the proposals that accumulated meanwhile, so that they replicate while the
            // previous batch is applied.
            let committed = self.raft.raft.raft_log.committed;
            self.retry |= self.gathering.committed(committed, self.now);
            self.send_what_waits();
            if !self.raft.has_ready() {
                break;
            }
            self.process_ready()?;
            self.note_role();
            self.answer_renewals();
        }
        self.outlet.flush();
        self.note_status();
        if self.removed {
            return Err(StopCause::Removed);
        }
        Ok(())
    }

    /// Does all that can be done without other members, waiting for the disk as often as it takes.
    pub(super) fn settle(&mut self) -> Result<(), StopCause> {
        self.process()?;
        while self.unwritten.holds_any() {
            self.raft.mut_store().wait()?;
            self.process()?;
        }
        Ok(())
    }

    fn process_ready(&mut self) -> Result<(), StopCause> {
        let mut ready = self.raft.ready();
        // A leader's messages need not wait for its own disk: the others write while it does.
        self.send(ready.take_messages());
        let installs = !ready.snapshot().is_empty();
        if installs {
            self.install(ready.snapshot())?;
        }
        for state in ready.take_read_states() {
            self.read_confirmed(&state.request_ctx, state.index);
        }
        let committed = ready.take_committed_entries();
        let (at_once, later) = unwritten::part(ready.take_persisted_messages());
        self.send(at_once);
        let entries = ready.take_entries();
        let log = self.raft.mut_store();
        if let Some(first) = entries.first()
            && log.last_index().is_ok_and(|last| first.index <= last)
        {
            // The entries being replaced may still be in a pending write. If leader changes later
            // restored the same entries, Raft would mistake the end of the first write for that of
            // the last.
            log.wait()?;
            self.unwritten.forget_messages();
        }
        log.append(ready.number(), entries, ready.hs(), ready.must_sync())?;
        self.unwritten
            .add(ready.number(), ready.must_sync(), later, self.now);
        self.raft.advance_append_async(ready);
        if installs {
            // Raft must learn that the snapshot is persisted before it is reported as applied.
            self.raft.mut_store().wait()?;
            self.take_written()?;
        }
        // Flush first, so that the others work while this member applies.
        self.outlet.flush();
        self.apply(committed)?;
        self.raft.advance_apply_to(self.applied.index);
        Ok(())
    }

    fn send(&mut self, messages: Vec<Message>) {
        for mut message in messages {
            let to = message.to;
            let is_snapshot = message.get_msg_type() == MessageType::MsgSnapshot;
            if self.exceeds_space(&message) {
                if is_snapshot {
                    self.snapshot_sent(to, false);
                }
            } else if is_snapshot {
                // Send the currently applied state, which is available and at least as new as the
                // one that Raft chose.
                let log = self.raft.store();
                let conf_state = match log.initial_state() {
                    Ok(state) => state.conf_state,
                    Err(error) => {
                        tracing::error!(%error, "cannot read the membership from the log");
                        continue;
                    }
                };
                let meta = Meta {
                    cluster_id: self.cluster_id,
                    position: self.applied,
                    conf_state,
                };
                message.set_snapshot(snapshot_of(meta.position, &meta.conf_state));
                let content = self.shared.freeze();
                self.outlet.snapshot(to, message, meta, content);
            } else {
                self.outlet.frame(to, Frame::Raft(Box::new(message)));
            }
        }
    }

    fn note_role(&mut self) {
        let raft = &self.raft.raft;
        let role = Role {
            state: raft.state,
            leader: raft.leader_id,
            term: raft.term,
        };
        if role == self.role {
            return;
        }
        let before = std::mem::replace(&mut self.role, role);
        self.note_leader(before.leader);
        if role.state == StateRole::Leader && before.state != StateRole::Leader {
            self.taken = Taken::default();
            self.compacting_to = 0;
            self.leads_since = self.ticks;
            let state = self.shared.state.read();
            self.lessor.reset(self.now, LEASE_ALLOWANCE, state.leases());
        }
        // A member that loses its leader keeps its turn, which the others rely on.
        if role.term != before.term || role.leader != 0 {
            self.take_turn();
        }
        self.retry = true;
    }

    /// Logs and counts changes of the leader. Their target is enabled at the default log level.
    fn note_leader(&mut self, before: u64) {
        let Role { leader, term, .. } = self.role;
        if leader == before {
            return;
        }
        if leader != 0 && std::mem::replace(&mut self.last_leader, leader) != leader {
            self.shared.metrics.leader_changed();
        }
        let state = self.shared.state.read();
        if self.raft.raft.prs().conf().voters().ids().len() < 2 {
            tracing::debug!(term, "the only voter is the leader");
        } else if leader == 0 {
            let leader = state.member_name(before);
            tracing::info!(target: "raft_store::leader", term, "{leader} is no longer the leader");
        } else {
            let leader = state.member_name(leader);
            tracing::info!(target: "raft_store::leader", term, "{leader} is the leader");
        }
    }

    /// Sets the election timeout by turn, instead of Raft's own random choice.
    fn take_turn(&mut self) {
        let raft = &self.raft.raft;
        let voters = raft.prs().conf().voters().ids();
        self.election_ticks = election::patience(raft.id, voters.iter(), raft.leader_id, raft.term);
    }

    /// Repeats the pre-vote, which commits no member. One that heard the leader slightly later
    /// ignored the first, and Raft would retry only after another timeout.
    fn ask_again(&mut self) {
        if let Err(error) = self.raft.campaign() {
            tracing::debug!(%error, "failed to restart the election");
        }
    }

    fn note_status(&mut self) {
        let raft = &self.raft.raft;
        let status = super::RaftStatus {
            leader: self.leader(),
            term: raft.term,
            last_index: raft.raft_log.last_index(),
            committed_index: raft.raft_log.committed,
            applied_index: self.applied.index,
            leader_timeout: self.timing.leader_timeout(),
            election_timeout: self.timing.election_timeout(),
            request_timeout: self.timing.request_timeout(),
        };
        self.shared.set_status(status);
    }

    /// Fails all pending requests, because the member has stopped.
    pub(super) fn fail_all(&mut self, error: &Error) {
        for Pending { reply, .. } in self.proposals.drain() {
            reply.fail(error.clone());
        }
        for waiting in self.reads.drain() {
            drop(waiting.reply.send(Err(error.clone())));
        }
        for (_, asked) in std::mem::take(&mut self.questions) {
            drop(asked.reply.send(Err(error.clone())));
        }
    }
}

/// Ticks between a leader's heartbeats.
pub(super) const HEARTBEAT_TICKS: usize = 2;
/// For membership changes, a member is healthy if it was heard within this many ticks: 0.7 s by
/// default. A busy machine may delay responses for longer than the election timeout.
const WORKING_TICKS: u64 = 28;
/// For membership changes, a member is dead if it was not heard within this many ticks: 3 s by
/// default, well within a request's timeout. Between the two limits, a change waits.
const SILENT_TICKS: u64 = 120;

/// A snapshot's metadata for Raft, without its content.
pub(super) fn snapshot_of(position: Position, conf_state: &ConfState) -> Snapshot {
    let mut snapshot = Snapshot::default();
    let metadata = snapshot.mut_metadata();
    metadata.index = position.index;
    metadata.term = position.term;
    metadata.set_conf_state(conf_state.clone());
    snapshot
}

fn is_change(entry: &Entry) -> bool {
    entry.get_entry_type() != EntryType::EntryNormal
}

pub(super) fn broken(what: String) -> StopCause {
    StopCause::Broken { what: what.into() }
}

/// The stop cause for a panic that was caught around `what`.
pub(super) fn panicked(what: &str, panic: &(dyn Any + Send)) -> StopCause {
    let said = panic
        .downcast_ref::<String>()
        .map(String::as_str)
        .or_else(|| panic.downcast_ref::<&str>().copied())
        .unwrap_or("no message");
    broken(format!("{what} panicked: {said}"))
}
