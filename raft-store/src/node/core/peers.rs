//! Probes between members: round-trip times, liveness, and what each member reports about itself.

use std::collections::BTreeMap;
use std::time::Duration;

use super::timing::{Estimate, Timing};
use super::{Core, Disk, Outlet};
use crate::command;
use crate::member::{DiskSpace, FEATURE_LEVEL, FEATURE_LEVEL_FIRST, MemberStatus};
use crate::node::frame::{Frame, Report};

/// Every member probes every other one this often.
const PROBE_INTERVAL: Duration = Duration::from_millis(250);
/// A member is unreachable after this long without a response, or after the leader timeout if that is longer.
const UNREACHABLE_AFTER: Duration = Duration::from_millis(700);
/// A member's latency counts for this long after its last response. A dead leader's still counts during the election.
const LATENCY_KEPT: Duration = Duration::from_secs(30);

/// What is known about the other members.
#[derive(Default)]
pub(super) struct Peers {
    known: BTreeMap<u64, Peer>,
    next_probe: Duration,
    /// The state of the local disk as of the last probe.
    probed_space: DiskSpace,
    /// The applied index as of the last probe, which the responses are compared with.
    probed_applied: u64,
}

#[derive(Default)]
struct Peer {
    round_trip: Estimate,
    /// When `round_trip` last got a sample.
    sampled_at: Duration,
    responded_at: Option<Duration>,
    /// `None` for a member of the first release, which responds without one.
    report: Option<Report>,
}

impl Peer {
    fn responded_within(&self, limit: Duration, now: Duration) -> bool {
        self.responded_at.is_some_and(|at| now <= at + limit)
    }
}

impl Peers {
    pub(super) fn report(&self, member: u64) -> Option<&Report> {
        self.known.get(&member)?.report.as_ref()
    }
}

impl<D: Disk, O: Outlet> Core<D, O> {
    /// Probes all members when that is due, or when the state of the local disk has changed.
    pub(super) fn probe(&mut self) {
        let space = self.raft.store().space();
        if self.now < self.peers.next_probe && space == self.peers.probed_space {
            return;
        }
        let raft = &self.raft.raft;
        let known = &mut self.peers.known;
        known.retain(|id, _| raft.prs().get(*id).is_some());
        for (id, _) in raft.prs().iter().filter(|(id, _)| **id != raft.id) {
            known.entry(*id).or_default();
        }
        self.shared.set_member_statuses(self.member_statuses());
        self.peers.next_probe = self.now + PROBE_INTERVAL;
        self.peers.probed_space = space;
        self.peers.probed_applied = self.applied.index;
        let report = self.own_report();
        for id in self.peers.known.keys() {
            let (sent, report) = (self.now, report.clone());
            self.outlet.frame(*id, Frame::Probe { sent, report });
        }
    }

    pub(super) fn probe_received(&mut self, from: u64, sent: Duration, report: Report) {
        if let Some(peer) = self.peers.known.get_mut(&from) {
            // Lag compares the responses to one probe, which are of about the same moment.
            let applied = peer.report.as_ref().unwrap_or(&report).applied;
            peer.report = Some(Report { applied, ..report });
        }
        let report = Some(self.own_report());
        self.outlet
            .frame(from, Frame::ProbeResponse { sent, report });
    }

    pub(super) fn probe_answered(&mut self, from: u64, sent: Duration, report: Option<Report>) {
        let Some(peer) = self.peers.known.get_mut(&from) else {
            return;
        };
        peer.responded_at = Some(self.now);
        peer.report = report;
        // One sample per round trip: a member that was paused responds to many old probes at once.
        if (peer.sampled_at..=self.now).contains(&sent) {
            peer.sampled_at = self.now;
            peer.round_trip.add(self.now - sent);
            self.shared.metrics.round_trip(from, self.now - sent);
        }
    }

    fn own_report(&self) -> Report {
        Report {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            feature_level: FEATURE_LEVEL,
            command_format: command::FORMAT_READ_MAX.into(),
            applied: self.applied.index,
            sync: self.unwritten.sync_time(),
            space: self.raft.store().space(),
        }
    }

    /// The timing as of the latest measurements.
    pub(super) fn measure(&self) -> Timing {
        let raft = &self.raft.raft;
        let committed_term = self.applied.term.max(self.first_term);
        let mut timing = Timing {
            minimum: self.options.election_timeout,
            round_trip: Duration::ZERO,
            sync: self.unwritten.sync_time(),
            failed_terms: raft.term.saturating_sub(committed_term + 1),
        };
        for (id, peer) in &self.peers.known {
            if raft.prs().conf().voters().contains(*id)
                && peer.responded_within(LATENCY_KEPT, self.now)
            {
                let round_trip = peer.round_trip.get().unwrap_or_default();
                let sync = peer.report.as_ref().map(|report| report.sync);
                timing.round_trip = timing.round_trip.max(round_trip);
                timing.sync = timing.sync.max(sync.unwrap_or_default());
            }
        }
        timing
    }

    /// Whether a member responds to probes. This member always does.
    pub(super) fn is_reachable(&self, member: u64) -> bool {
        let limit = UNREACHABLE_AFTER.max(self.timing.leader_timeout());
        let peer = self.peers.known.get(&member);
        member == self.raft.raft.id
            || peer.is_some_and(|peer| peer.responded_within(limit, self.now))
    }

    /// The state of a member's disk, as last reported.
    pub(super) fn space_of(&self, member: u64) -> DiskSpace {
        if member == self.raft.raft.id {
            return self.raft.store().space();
        }
        let report = self.peers.report(member);
        report.map_or(DiskSpace::Available, |report| report.space)
    }

    /// Whether every member, learners included, can apply commands of a format. A member that has not reported is
    /// assumed to be of the first release.
    pub(super) fn all_read_format(&self, format: u8) -> bool {
        let raft = &self.raft.raft;
        let reads = |id: &u64| {
            let report = self.peers.report(*id);
            *id == raft.id || report.is_some_and(|report| report.command_format >= format.into())
        };
        format <= command::FORMAT_BASELINE
            || (format <= command::FORMAT_READ_MAX && raft.prs().iter().all(|(id, _)| reads(id)))
    }

    pub(super) fn member_statuses(&self) -> Vec<MemberStatus> {
        let peers = &self.peers;
        let reports = peers.known.values().filter_map(|peer| peer.report.as_ref());
        let newest = reports.fold(peers.probed_applied, |newest, report| {
            newest.max(report.applied)
        });
        let own = Report {
            applied: peers.probed_applied,
            ..self.own_report()
        };
        let status = |id, report: Option<&Report>, round_trip| MemberStatus {
            id,
            reachable: self.is_reachable(id),
            version: report.map(|report| report.version.clone()),
            feature_level: report.map_or(FEATURE_LEVEL_FIRST, |report| report.feature_level),
            lag: report.map(|report| newest - report.applied),
            round_trip,
            space: self.space_of(id),
        };
        let others = peers.known.iter();
        let others =
            others.map(|(id, peer)| status(*id, peer.report.as_ref(), peer.round_trip.get()));
        let mut all: Vec<_> = others.collect();
        all.push(status(self.raft.raft.id, Some(&own), None));
        all.sort_by_key(|status| status.id);
        all
    }
}
