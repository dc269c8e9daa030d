//! The leader's failure detector: tracks each node's heartbeats, and decides when it is silent.
//!
//! A node is silent when its heartbeats stop for longer than its usual delays explain. Four rules
//! prevent false positives:
//!
//! - time in which the leader itself was paused does not count;
//! - a node that is often late gets more time;
//! - a node whose agent still accepts connections gets much more;
//! - if most nodes are late at once, the fault is assumed to be on the leader's side, as with
//!   Kubernetes' zones.
//!
//! One rule speeds detection up: if a machine refuses connections to the agent's port, the agent
//! and its pods are gone. So suspect nodes are probed immediately: those whose heartbeat stream
//! broke, and those that a new leader has not heard from yet.

use std::time::Duration;

use ahash::AHashMap;

use crate::latency::Latency;
use crate::{EVERY, HeartbeatConfig, ProbeResult, fenced_after, probe};

/// How often [`FailureDetector::sweep`] is to be called.
pub const SWEEP: Duration = Duration::from_millis(100);
/// A sweep that is this late means that the process was paused, which also delayed heartbeats.
const HELD_UP: Duration = Duration::from_millis(50);
/// Silence after which a node counts as late, though it is not lost yet. Nodes that fail together
/// are noticed up to one heartbeat interval apart.
const LATE: Duration = Duration::from_millis(750);
/// The number and the share of late nodes that suggest a fault on the leader's side, as in
/// Kubernetes.
const DOUBTFUL_COUNT: usize = 3;
const DOUBTFUL_PERCENT: usize = 55;
/// How long nodes that fell silent together may stay silent.
const DOUBTFUL_PATIENCE: Duration = Duration::from_secs(40);
/// How often a late node is probed.
const PROBE_EVERY: Duration = Duration::from_millis(250);
/// How long an agent that accepts connections may be silent. It either hangs or runs on an
/// overloaded machine. Heartbeats have their own, nearly idle thread; an agent that cannot run it
/// in this time cannot serve requests either.
const HANGS: Duration = Duration::from_secs(5);
/// Time for agents to find a new leader, or to start.
const SETTLE: Duration = Duration::from_secs(1);
/// For this long after the process starts, agents without a heartbeat may be starting too, as after
/// a restart of the whole cluster.
const YOUNG: Duration = Duration::from_secs(10);
/// The cap on a node's remembered delay, which decays by 2 % with each heartbeat.
const DELAY_MAX: Duration = Duration::from_secs(1);

#[derive(Debug)]
struct NodeContact {
    /// When the node was last heard, not counting the leader's pauses.
    at: Duration,
    /// Its recent delay.
    delay: Duration,
    latency: Latency,
    silent: bool,
    /// It was declared lost, so it does not count among the late nodes.
    lost: bool,
    /// It is suspect: its heartbeat stream broke, or it has sent no heartbeat in this term.
    dubious: bool,
    /// When a probe was last requested, since its last heartbeat.
    probed: Option<Duration>,
    /// The result of the last probe since its last heartbeat.
    answer: Option<ProbeResult>,
    /// Since when all probes have been refused.
    refused: Option<Duration>,
    /// When its last heartbeat arrived, on the same clock; `None` if none has in this term.
    beat: Option<Duration>,
}

/// What [`FailureDetector::sweep`] found.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct SweepResult {
    /// Nodes that have become silent; all silent nodes if the ledger's doubt has changed.
    pub fallen: Vec<String>,
    /// Late nodes. The caller probes them and reports the results to [`FailureDetector::record_probe`].
    pub late: Vec<String>,
}

/// What one leader knows of the nodes, in one term. Times are since this process began.
#[derive(Debug)]
pub struct FailureDetector {
    terms: HeartbeatConfig,
    began: Duration,
    swept: Duration,
    /// The total time for which this process was paused.
    asleep: Duration,
    /// The last time at which this server was, or may have been, the only one. Pauses are not
    /// subtracted here.
    alone: Duration,
    nodes: AHashMap<String, NodeContact>,
    doubtful: bool,
}

impl FailureDetector {
    /// For a leader that was elected before `now`, and was the only server until `alone` at the latest.
    pub fn new(terms: HeartbeatConfig, now: Duration, alone: Duration) -> Self {
        Self {
            terms,
            began: now,
            swept: now,
            asleep: Duration::ZERO,
            alone,
            nodes: AHashMap::new(),
            doubtful: false,
        }
    }

    fn awake(&self, now: Duration) -> Duration {
        now.saturating_sub(self.asleep)
    }

    /// Starts expecting heartbeats from a registered node.
    pub fn expect(&mut self, node: &str, now: Duration) {
        if !self.nodes.contains_key(node) {
            let now = self.awake(now);
            let heard = NodeContact {
                at: now.max(YOUNG) + SETTLE,
                delay: Duration::ZERO,
                latency: Latency::default(),
                silent: false,
                lost: false,
                dubious: now >= YOUNG,
                probed: None,
                answer: None,
                refused: None,
                beat: None,
            };
            self.nodes.insert(node.to_owned(), heard);
        }
    }

    /// Stops tracking a deleted node. Its lease is still running, and it may register again before
    /// that expires, so no node's fence may end sooner.
    pub fn forget(&mut self, node: &str) {
        if let Some(beat) = self.nodes.remove(node).and_then(|heard| heard.beat) {
            self.began = self.began.max(beat);
        }
    }

    /// Records a heartbeat. Returns whether the node was silent before.
    pub fn heard(&mut self, node: &str, now: Duration) -> bool {
        self.expect(node, now);
        let now = self.awake(now);
        let Some(heard) = self.nodes.get_mut(node) else {
            return false;
        };
        let late = now.saturating_sub(heard.at).saturating_sub(EVERY);
        heard.delay = late.min(DELAY_MAX).max(heard.delay.mul_f64(0.98));
        if let Some(previous) = heard.beat {
            heard.latency.arrived(now.saturating_sub(previous));
        }
        (heard.at, heard.beat) = (now, Some(now));
        (heard.probed, heard.answer, heard.refused) = (None, None, None);
        (heard.dubious, heard.lost) = (false, false);
        std::mem::replace(&mut heard.silent, false)
    }

    /// The group took this long to confirm the leader for a heartbeat of the node.
    pub fn confirmed(&mut self, node: &str, took: Duration) {
        if let Some(heard) = self.nodes.get_mut(node) {
            heard.latency.confirmed(took);
        }
    }

    /// How long a TCP probe of the node may take.
    pub fn probe_timeout(&self, node: &str) -> Duration {
        let heard = self.nodes.get(node);
        probe::TIMEOUT + heard.map_or(Duration::ZERO, |heard| heard.latency.allowance())
    }

    /// How much longer than `lease` the node's fenced pods should run: until the node could be found lost, and long
    /// enough for its latency. The latter is a power of two seconds, so that it rarely changes.
    pub fn fencing_delay(&self, node: &str, lease: Duration) -> Duration {
        let needed = self
            .nodes
            .get(node)
            .map(|heard| heard.latency.lease_needed());
        let seconds = match needed.unwrap_or_default().saturating_sub(lease) {
            Duration::ZERO => 0,
            lacking => (lacking.as_secs() + 1).next_power_of_two(),
        };
        Duration::from_secs(seconds).max(self.terms.patience.saturating_sub(lease))
    }

    /// Records that the node's heartbeat stream broke.
    pub fn broke(&mut self, node: &str) {
        if let Some(heard) = self.nodes.get_mut(node) {
            heard.dubious = true;
        }
    }

    #[cfg(test)]
    pub(crate) fn is_dubious(&self, node: &str) -> bool {
        self.nodes.get(node).is_some_and(|heard| heard.dubious)
    }

    /// Records the result of probing a late node.
    pub fn record_probe(&mut self, node: &str, answer: ProbeResult, now: Duration) {
        let now = self.awake(now);
        if let Some(heard) = self.nodes.get_mut(node)
            && heard.probed.is_some()
        {
            heard.answer = Some(answer);
            let refused = heard.refused.unwrap_or(now);
            heard.refused = (answer == ProbeResult::Refused).then_some(refused);
        }
    }

    /// Checks all nodes.
    pub fn sweep(&mut self, now: Duration) -> SweepResult {
        let late = now.saturating_sub(self.swept).saturating_sub(SWEEP);
        if late > HELD_UP {
            self.asleep += late;
        }
        self.swept = now;
        let now = self.awake(now);
        let is_late = |heard: &NodeContact| {
            let allowed = LATE + heard.latency.allowance();
            now.saturating_sub(heard.at) > allowed || heard.refused.is_some()
        };
        let (mut all, mut late) = (0, 0);
        for heard in self.nodes.values().filter(|heard| !heard.lost) {
            all += 1;
            late += usize::from(is_late(heard));
        }
        let doubtful =
            late == all || late >= DOUBTFUL_COUNT && late * 100 >= all * DOUBTFUL_PERCENT;
        let changed = std::mem::replace(&mut self.doubtful, doubtful) != doubtful;
        let HeartbeatConfig { patience, gone, .. } = self.terms;
        let mut judged = SweepResult::default();
        for (name, heard) in &mut self.nodes {
            let age = now.saturating_sub(heard.at);
            let probed = |at| now.saturating_sub(at) < PROBE_EVERY;
            let asked = is_late(heard) || heard.dubious;
            if asked && !heard.silent && !heard.probed.is_some_and(probed) {
                heard.probed = Some(now);
                judged.late.push(name.clone());
            }
            let allowance = heard.latency.allowance();
            let allowed = match heard.answer {
                _ if doubtful => DOUBTFUL_PATIENCE.max(patience),
                Some(ProbeResult::Refused | ProbeResult::Unanswered) => {
                    patience + heard.delay.max(allowance)
                }
                // This also applies before the first probe.
                Some(ProbeResult::Opened) | None => HANGS.max(patience) + allowance,
            };
            let is_gone = !doubtful && heard.refused.is_some_and(|since| now >= since + gone);
            let fell = !heard.silent && (is_gone || age >= allowed);
            heard.silent |= fell;
            heard.lost |= heard.silent && !doubtful;
            if fell || changed && heard.silent {
                judged.fallen.push(name.clone());
            }
        }
        judged
    }

    /// Whether a node is silent; `None` if it is not known.
    pub fn is_silent(&self, node: &str) -> Option<bool> {
        self.nodes.get(node).map(|heard| heard.silent)
    }

    /// Whether so many nodes are late that it is no reason to move their pods.
    pub fn is_doubtful(&self) -> bool {
        self.doubtful
    }

    /// Records that this server is the only one, and therefore grants long leases.
    pub fn note_alone(&mut self, now: Duration) {
        self.alone = now;
    }

    /// When this server was last the only one, for the ledger of its next term.
    pub fn alone(&self) -> Duration {
        self.alone
    }

    /// How long until a node has certainly suspended its fenced pods; zero if it has. A node
    /// without a heartbeat in this term may have got a lease from the previous leader just before
    /// the election.
    pub fn fenced_in(&self, node: &str, now: Duration) -> Duration {
        self.fenced_with_delay_in(node, Duration::ZERO, now)
    }

    /// The same for a pod with a [`FencingDelay`](crate::FencingDelay).
    pub fn fenced_with_delay_in(&self, node: &str, delay: Duration, now: Duration) -> Duration {
        let beat = self.nodes.get(node).and_then(|heard| heard.beat);
        let at = beat.unwrap_or_default().max(self.began);
        let lone = at.min(self.alone) + fenced_after(self.terms.lone_lease + delay);
        (at + fenced_after(self.terms.lease + delay))
            .max(lone)
            .saturating_sub(self.awake(now))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    const LONG_AGO: Duration = Duration::ZERO;

    /// Reports an unanswered probe.
    fn probed(ledger: &mut FailureDetector, node: &str, now: u64) {
        ledger.record_probe(node, ProbeResult::Unanswered, ms(now));
    }

    /// Simulates nodes that die at the given times, and returns when each was found silent.
    /// Heartbeats are sent at `offset + n * 500`, and probes get no response.
    fn play(lives: &[u64], until: u64, mut stalls: impl FnMut(u64) -> bool) -> Vec<Option<u64>> {
        let mut ledger = FailureDetector::new(HeartbeatConfig::default(), ms(0), LONG_AGO);
        let names: Vec<String> = (0..lives.len()).map(|n| format!("n{n}")).collect();
        names.iter().for_each(|name| ledger.expect(name, ms(0)));
        let mut found = vec![None; lives.len()];
        for now in (0..until).step_by(10) {
            if stalls(now) {
                continue;
            }
            for (n, life) in lives.iter().enumerate() {
                if now < *life && now % 500 == (n as u64 * 70) % 500 {
                    ledger.heard(&names[n], ms(now));
                }
            }
            if now % 100 == 0 {
                let judged = ledger.sweep(ms(now));
                judged.late.iter().for_each(|n| probed(&mut ledger, n, now));
                for name in judged.fallen {
                    let n = names.iter().position(|known| *known == name).unwrap();
                    found[n].get_or_insert(now);
                }
            }
        }
        found
    }

    #[test]
    fn a_lost_node_is_found_soon_and_the_others_are_left_alone() {
        let found = play(&[u64::MAX, 5000, u64::MAX], 20_000, |_| false);
        assert!((5700..=6400).contains(&found[1].unwrap()), "{found:?}");
        assert_eq!((found[0], found[2]), (None, None));
    }

    #[test]
    fn nodes_that_fall_silent_together_are_given_time() {
        let most = play(&[5000, 5000, 5000, u64::MAX, u64::MAX], 30_000, |_| false);
        assert_eq!(most, [None; 5]);
        let all = play(&[5000], 30_000, |_| false);
        assert_eq!(all, [None]);
        // Two of three can be lost.
        let two = play(&[5000, 5000, u64::MAX], 30_000, |_| false);
        assert!(two[0].is_some() && two[1].is_some(), "{two:?}");
        // Nodes that were lost one after another cast no doubt on the rest.
        let each = play(&[5000, 9000, 13_000, u64::MAX, u64::MAX], 15_000, |_| false);
        assert!(each[..3].iter().all(Option::is_some), "{each:?}");
        let long = play(&[5000, 5000, 5000, u64::MAX], 60_000, |_| false);
        assert!(long[0].unwrap() > 44_000, "{long:?}");
    }

    #[test]
    fn a_judge_that_was_asleep_judges_nobody() {
        let found = play(&[u64::MAX; 3], 20_000, |now| (6000..9700).contains(&now));
        assert_eq!(found, [None; 3]);
    }

    #[test]
    fn a_node_that_is_often_late_is_given_more_time() {
        let mut ledger = FailureDetector::new(HeartbeatConfig::default(), ms(0), LONG_AGO);
        let mut falls = 0;
        for now in (0..60_000).step_by(100) {
            ledger.heard("steady", ms(now));
            if now % 1600 == 0 {
                ledger.heard("slow", ms(now));
            }
            let judged = ledger.sweep(ms(now));
            judged.late.iter().for_each(|n| probed(&mut ledger, n, now));
            falls += judged.fallen.len();
        }
        assert!(falls <= 1, "it flapped {falls} times");
    }

    #[test]
    fn a_node_that_opens_is_slow_and_not_lost() {
        // `opens` is whether a probe connects, by the time since the last heartbeat. `expect` is
        // when the node is found silent.
        let check = |opens: fn(u64) -> bool, expect: std::ops::RangeInclusive<u64>| {
            let mut ledger = FailureDetector::new(HeartbeatConfig::default(), ms(0), LONG_AGO);
            let found = (0..30_000).step_by(100).find(|now| {
                ledger.heard("other", ms(*now));
                if *now <= 3000 {
                    ledger.heard("n", ms(*now));
                }
                let judged = ledger.sweep(ms(*now));
                for late in &judged.late {
                    let answer = match opens(now - 3000) {
                        true => ProbeResult::Opened,
                        false => ProbeResult::Unanswered,
                    };
                    ledger.record_probe(late, answer, ms(*now));
                }
                !judged.fallen.is_empty()
            });
            let found = found.unwrap() - 3000;
            assert!(expect.contains(&found), "{found}");
        };
        check(|_| false, 1200..=1400);
        check(|_| true, 5000..=5100);
        // The port of a process that was killed closes a moment after its death.
        check(|since| since < 1000, 1200..=1500);
        check(|since| since < 3000, 3000..=3400);
    }

    #[test]
    fn a_node_whose_agent_is_gone_is_found_before_its_time() {
        // One of two nodes sends heartbeats until 20 s, or never, and then its stream breaks.
        // `answer` gives the probe result by the time since. `expect` is when the node is found
        // silent, if ever.
        let check = |was_heard: bool, answer: fn(u64) -> ProbeResult, expect: Option<u64>| {
            let mut ledger = FailureDetector::new(HeartbeatConfig::default(), ms(20_000), LONG_AGO);
            ledger.expect("n", ms(20_000));
            if was_heard {
                ledger.heard("n", ms(20_000));
                ledger.broke("n");
            }
            let found = (20_000..24_000).step_by(100).find(|now| {
                ledger.heard("other", ms(*now));
                let judged = ledger.sweep(ms(*now));
                for late in &judged.late {
                    ledger.record_probe(late, answer(now - 20_000), ms(*now));
                }
                !judged.fallen.is_empty()
            });
            let found = found.map(|found| found - 20_000);
            assert_eq!(found, expect, "{was_heard}");
        };
        for was_heard in [true, false] {
            check(was_heard, |_| ProbeResult::Refused, Some(500));
            // The port was still open at the first probe.
            let closing = |since: u64| match since {
                0 => ProbeResult::Opened,
                _ => ProbeResult::Refused,
            };
            check(was_heard, closing, Some(800));
            // The agent has restarted and will send heartbeats.
            let restarts = |since: u64| match since {
                0..200 => ProbeResult::Refused,
                _ => ProbeResult::Opened,
            };
            check(was_heard, restarts, None);
        }
        // A machine that is down does not respond.
        check(true, |_| ProbeResult::Unanswered, Some(1300));
        check(false, |_| ProbeResult::Unanswered, Some(2300));
    }

    #[test]
    fn the_node_loss_timeout_applies_however_the_node_failed() {
        for answer in [
            ProbeResult::Refused,
            ProbeResult::Unanswered,
            ProbeResult::Opened,
        ] {
            let terms = HeartbeatConfig::with_node_loss_timeout(ms(30_000));
            let mut ledger = FailureDetector::new(terms, ms(20_000), LONG_AGO);
            ledger.heard("n", ms(20_000));
            ledger.broke("n");
            let found = (20_000..60_000).step_by(100).find(|now| {
                ledger.heard("other", ms(*now));
                let judged = ledger.sweep(ms(*now));
                for late in &judged.late {
                    ledger.record_probe(late, answer, ms(*now));
                }
                !judged.fallen.is_empty()
            });
            assert!((49_000..=50_000).contains(&found.unwrap()), "{answer:?}");
            assert_eq!(ledger.fencing_delay("n", terms.lease), ms(28_750));
        }
    }

    #[test]
    fn when_most_agents_are_gone_nothing_is_done_at_once() {
        let mut ledger = FailureDetector::new(HeartbeatConfig::default(), ms(20_000), LONG_AGO);
        let gone = ["a", "b", "c"];
        for now in (20_000..30_000).step_by(100) {
            ledger.heard("d", ms(now));
            if now == 20_000 {
                gone.iter().for_each(|n| {
                    ledger.heard(n, ms(now));
                    ledger.broke(n);
                });
            }
            let judged = ledger.sweep(ms(now));
            for late in &judged.late {
                ledger.record_probe(late, ProbeResult::Refused, ms(now));
            }
            assert_eq!(judged.fallen, [""; 0], "at {now}");
        }
    }

    #[test]
    fn long_leases_of_a_lone_server_are_waited_for() {
        let terms = HeartbeatConfig::default();
        let (short, long) = (fenced_after(terms.lease), fenced_after(terms.lone_lease));
        let mut ledger = FailureDetector::new(terms, ms(20_000), LONG_AGO);
        ledger.heard("n", ms(20_000));
        assert_eq!(ledger.fenced_in("n", ms(20_000)), short);
        ledger.note_alone(ms(20_000));
        assert_eq!(ledger.fenced_in("n", ms(20_000)), long);
        // With other servers again, it grants short leases.
        ledger.heard("n", ms(21_000));
        assert_eq!(ledger.fenced_in("n", ms(21_000)), long - ms(1000));
        // The next term begins with what this one knows.
        let next = FailureDetector::new(terms, ms(21_000), ledger.alone());
        assert_eq!(next.fenced_in("n", ms(21_000)), long - ms(1000));
    }

    #[test]
    fn agents_have_time_to_start_after_a_restart_of_everything() {
        for (now, expect) in [(0, 12_300), (5000, 12_300), (20_000, 22_300)] {
            let mut ledger = FailureDetector::new(HeartbeatConfig::default(), ms(now), LONG_AGO);
            ledger.expect("n", ms(now));
            let found = (now..60_000).step_by(100).find(|now| {
                ledger.heard("other", ms(*now));
                let judged = ledger.sweep(ms(*now));
                judged
                    .late
                    .iter()
                    .for_each(|n| probed(&mut ledger, n, *now));
                !judged.fallen.is_empty()
            });
            assert_eq!(found, Some(expect), "expected at {now}");
        }
    }

    #[test]
    fn a_new_leader_waits_as_if_all_had_been_heard() {
        let ledger = FailureDetector::new(HeartbeatConfig::default(), ms(10_000), LONG_AGO);
        let full = fenced_after(HeartbeatConfig::default().lease);
        assert_eq!(ledger.fenced_in("n", ms(10_000)), full);
        assert_eq!(ledger.fenced_in("n", ms(10_000) + full), Duration::ZERO);
    }

    #[test]
    fn a_node_that_is_registered_anew_is_fenced_for_as_long_as_its_lease() {
        let mut ledger = FailureDetector::new(HeartbeatConfig::default(), ms(20_000), LONG_AGO);
        ledger.heard("n", ms(60_000));
        let fence = ledger.fenced_in("n", ms(60_600));
        assert!(fence > Duration::ZERO);
        ledger.forget("n");
        ledger.expect("n", ms(60_010));
        assert_eq!(ledger.fenced_in("n", ms(60_600)), fence);
    }
}
