//! A node's conditions: readiness and resource pressure.

use ahash::AHashMap;
use euston_heartbeat::SHUTTING_DOWN;
use k8s_openapi::api::core::v1::Node as ApiNode;
use k8s_openapi::jiff::Timestamp;
use serde_json::{Value, json};
use std::time::Instant;

/// The node's state.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Health {
    /// It has addresses for pods.
    pub(crate) has_range: bool,
    pub(crate) stopping: bool,
    /// It can write to the API, but cannot watch its pods or routes.
    pub(crate) cannot_watch: bool,
    pub(crate) memory_pressure: bool,
    pub(crate) disk_pressure: bool,
}

/// Each condition's status and last transition time.
#[derive(Debug, Default)]
pub(crate) struct TransitionTimes(AHashMap<String, (String, String)>);

impl TransitionTimes {
    /// Reads them from the Node, so that an agent restart does not reset them.
    pub(crate) fn of(node: &ApiNode) -> Self {
        let status = node.status.as_ref();
        let conditions = status.and_then(|status| status.conditions.as_ref());
        let known = conditions.into_iter().flatten().filter_map(|condition| {
            let since = seconds(condition.last_transition_time.as_ref()?.0);
            Some((condition.type_.clone(), (condition.status.clone(), since)))
        });
        Self(known.collect())
    }

    fn since(&mut self, type_: &str, status: &str, now: &str) -> String {
        let fresh = || (status.to_owned(), now.to_owned());
        let known = self.0.entry(type_.to_owned()).or_insert_with(fresh);
        if known.0 != status {
            *known = fresh();
        }
        known.1.clone()
    }
}

/// Lease renewals, 10 s apart, during one interruption of a watch after which the node is not ready.
const RENEWALS_WITHOUT_WATCH: u32 = 4;

/// Tells a failure of the node's watches from one of the whole API, during which no renewal succeeds.
#[derive(Default)]
pub(crate) struct WatchCheck {
    interrupted: Option<Instant>,
    renewals: u32,
}

impl WatchCheck {
    /// Records a renewal and the start of the longest current interruption. Returns [`Health::cannot_watch`].
    pub(crate) fn renewed(&mut self, interrupted: Option<Instant>) -> bool {
        if std::mem::replace(&mut self.interrupted, interrupted) != interrupted {
            self.renewals = 0;
        }
        self.renewals += u32::from(interrupted.is_some());
        self.renewals >= RENEWALS_WITHOUT_WATCH
    }
}

impl Health {
    /// All conditions, in the kubelet's words and order.
    pub(crate) fn conditions(self, times: &mut TransitionTimes, now: Timestamp) -> Vec<Value> {
        let memory = match self.memory_pressure {
            true => (
                "KubeletHasInsufficientMemory",
                "kubelet has insufficient memory available",
            ),
            false => (
                "KubeletHasSufficientMemory",
                "kubelet has sufficient memory available",
            ),
        };
        let disk = match self.disk_pressure {
            true => ("KubeletHasDiskPressure", "kubelet has disk pressure"),
            false => ("KubeletHasNoDiskPressure", "kubelet has no disk pressure"),
        };
        let processes = ("KubeletHasSufficientPID", "Wasm pods need no processes");
        vec![
            condition("MemoryPressure", self.memory_pressure, memory, times, now),
            condition("DiskPressure", self.disk_pressure, disk, times, now),
            condition("PIDPressure", false, processes, times, now),
            self.ready(times, now),
        ]
    }

    /// Whether the node takes pods.
    pub(crate) fn ready(self, times: &mut TransitionTimes, now: Timestamp) -> Value {
        let (is, why) = match self {
            Self { stopping: true, .. } => (false, ("KubeletNotReady", SHUTTING_DOWN)),
            Self {
                has_range: false, ..
            } => (false, ("KubeletNotReady", "the node has no podCIDR yet")),
            Self {
                cannot_watch: true, ..
            } => (false, ("KubeletNotReady", "the node cannot watch the API")),
            _ => (true, ("KubeletReady", "kubelet is posting ready status")),
        };
        condition("Ready", is, why, times, now)
    }
}

fn condition(
    type_: &str,
    is: bool,
    (reason, message): (&str, &str),
    times: &mut TransitionTimes,
    now: Timestamp,
) -> Value {
    let (status, now) = (if is { "True" } else { "False" }, seconds(now));
    let since = times.since(type_, status, &now);
    json!({"type": type_, "status": status, "reason": reason, "message": message,
        "lastHeartbeatTime": now, "lastTransitionTime": since})
}

fn seconds(at: Timestamp) -> String {
    at.strftime("%Y-%m-%dT%H:%M:%SZ").to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(health: Health, times: &mut TransitionTimes, second: i64) -> String {
        let now = Timestamp::from_second(second).unwrap();
        let text = |value: &Value| value.as_str().unwrap().to_owned();
        let words = health.conditions(times, now).into_iter().map(|condition| {
            let since = text(&condition["lastTransitionTime"]);
            format!(
                "{}={}@{}",
                text(&condition["type"]),
                text(&condition["status"]),
                &since[17..19]
            )
        });
        words.collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn only_one_interruption_that_outlasts_several_renewals_counts() {
        let (mut check, now) = (WatchCheck::default(), Instant::now());
        assert!((1..10).all(|n| !check.renewed(Some(now + std::time::Duration::from_secs(n)))));
        assert_eq!(
            [(); 4].map(|()| check.renewed(Some(now))),
            [false, false, false, true]
        );
        assert!((1..10).all(|_| !check.renewed(None)));
    }

    #[test]
    fn each_condition_has_a_time_of_its_own() {
        let times = &mut TransitionTimes::default();
        let mut health = Health::default();
        assert_eq!(
            shown(health, times, 0),
            "MemoryPressure=False@00 DiskPressure=False@00 PIDPressure=False@00 Ready=False@00"
        );
        health.has_range = true;
        health.memory_pressure = true;
        assert_eq!(
            shown(health, times, 5),
            "MemoryPressure=True@05 DiskPressure=False@00 PIDPressure=False@00 Ready=True@05"
        );
        let stored = json!({"metadata": {"name": "n"}, "status": {
            "conditions": health.conditions(times, Timestamp::from_second(7).unwrap())}});
        let after_restart = &mut TransitionTimes::of(&serde_json::from_value(stored).unwrap());
        health.stopping = true;
        assert_eq!(
            shown(health, after_restart, 9),
            "MemoryPressure=True@05 DiskPressure=False@00 PIDPressure=False@00 Ready=False@09"
        );
    }
}
