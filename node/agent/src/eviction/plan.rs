//! Chooses the pod to evict, and how long pressure is reported.

use super::threshold::{Shortage, Signal, amount_of};
use crate::health::Health;
use k8s_openapi::api::core::v1::Pod;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

/// How long pressure is reported after a shortage, so that the condition does not flap: the
/// kubelet's `evictionPressureTransitionPeriod`.
pub(crate) const TRANSITION: Duration = Duration::from_secs(300);

/// Pods of this priority are never evicted: the cluster does not work without them.
const CRITICAL: i32 = 2_000_000_000;
/// The taint that the node controller sets under memory pressure.
const MEMORY_TAINT: &str = "node.kubernetes.io/memory-pressure";

/// A pod's usage of the scarce resource.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Usage {
    pub(crate) priority: i32,
    /// Each container's name, usage and request.
    pub(crate) containers: Vec<(String, u64, u64)>,
    /// What the pod uses beside its containers: volumes.
    pub(crate) besides: u64,
}

impl Usage {
    fn used(&self) -> u64 {
        self.besides + self.containers.iter().map(|(_, used, _)| used).sum::<u64>()
    }

    fn requested(&self) -> u64 {
        self.containers
            .iter()
            .map(|(_, _, requested)| requested)
            .sum()
    }
}

/// The pod to evict. Pods above their requests come first, then those of lower priority, then those
/// furthest above their requests. `None` if no pod uses at least `least`, or all are critical.
pub(crate) fn victim<K>(pods: &[(K, Usage)], least: u64) -> Option<&(K, Usage)> {
    pods.iter()
        .filter(|(_, usage)| usage.priority < CRITICAL && usage.used() >= least)
        .min_by_key(|(_, usage)| {
            let (used, requested) = (usage.used(), usage.requested());
            let beyond = i128::from(used) - i128::from(requested);
            (used <= requested, usage.priority, Reverse(beyond))
        })
}

/// Keeps the pods that can have caused a shortage of disk space or inodes: the larger ones of the namespace that exceeds its
/// requests most. A namespace whose pods hold little, or under a tenth of what is missing, is not the cause.
pub(crate) fn keep_causes<K>(
    pods: &mut Vec<(K, Usage)>,
    namespace: impl Fn(&K) -> &str,
    shortage: &Shortage,
) {
    let least = shortage.signal.least();
    pods.retain(|(_, usage)| usage.priority < CRITICAL && usage.used() >= least);
    let weight = |usage: &Usage| (usage.used().saturating_sub(usage.requested()), usage.used());
    let mut totals = BTreeMap::<&str, (u64, u64)>::new();
    for (pod, usage) in pods.iter() {
        let (total, (excess, used)) = (totals.entry(namespace(pod)).or_default(), weight(usage));
        *total = (total.0.saturating_add(excess), total.1.saturating_add(used));
    }
    let missing = shortage.threshold.saturating_sub(shortage.available);
    let relevant = (missing / 10).max((16 * least).min(shortage.threshold / 4));
    let causes = totals
        .into_iter()
        .filter(|(_, (_, used))| *used >= relevant);
    let cause = causes
        .max_by_key(|(_, total)| *total)
        .map(|(name, _)| name.to_owned());
    pods.retain(|(pod, _)| Some(namespace(pod)) == cause.as_deref());
    let largest = pods
        .iter()
        .map(|(_, usage)| usage.used())
        .max()
        .unwrap_or(0);
    pods.retain(|(_, usage)| usage.used() >= largest / 4);
}

/// The message of an eviction, in the kubelet's words.
pub(crate) fn message(shortage: &Shortage, usage: &Usage) -> String {
    let mut message = shortage.to_string();
    for (name, used, requested) in &usage.containers {
        if used > requested {
            let resource = shortage.signal.resource();
            message.push_str(&format!(
                " Container {name} was using {}, request is {}, has larger consumption of {resource}.",
                amount_of(*used),
                amount_of(*requested)
            ));
        }
    }
    message
}

/// Why a new pod is rejected under pressure, if it is. In general, disk pressure rejects all new
/// pods, and memory pressure those without requests. Pods that ran here before are not new.
pub(crate) fn refusal(pod: &Pod, health: Health) -> Option<String> {
    let spec = pod.spec.as_ref()?;
    let status = pod.status.as_ref();
    if status.is_some_and(|status| status.container_statuses.is_some()) {
        // It ran here before the agent was started again.
        return None;
    }
    let class = status.and_then(|s| s.qos_class.as_deref());
    let tolerates = |key: &str| {
        spec.tolerations.iter().flatten().any(|toleration| {
            let key_fits = toleration.key.as_deref().is_none_or(|own| own == key);
            let effect = toleration.effect.as_deref().unwrap_or_default();
            key_fits
                && toleration.operator.as_deref() == Some("Exists")
                && matches!(effect, "" | "NoSchedule")
        })
    };
    let is_best_effort = class == Some("BestEffort") && !tolerates(MEMORY_TAINT);
    let condition = if spec.priority.is_some_and(|priority| priority >= CRITICAL) {
        return None;
    } else if health.disk_pressure {
        "DiskPressure"
    } else if health.memory_pressure && is_best_effort {
        "MemoryPressure"
    } else {
        return None;
    };
    Some(format!(
        "Pod was rejected: The node had condition: [{condition}]."
    ))
}

/// When the node was last short of memory and of disk.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct LastShortages {
    memory: Option<Duration>,
    disk: Option<Duration>,
}

impl LastShortages {
    /// Notes shortages of `now`, and returns whether there is pressure on memory, and on the disk.
    pub(crate) fn note(&mut self, shortages: &[Shortage], now: Duration) -> (bool, bool) {
        for shortage in shortages {
            match shortage.signal {
                Signal::Memory => self.memory = Some(now),
                Signal::Disk | Signal::Inodes => self.disk = Some(now),
            }
        }
        let lasts =
            |seen: Option<Duration>| seen.is_some_and(|seen| now.saturating_sub(seen) < TRANSITION);
        (lasts(self.memory), lasts(self.disk))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pod(name: &'static str, priority: i32, used: u64, requested: u64) -> (&'static str, Usage) {
        let usage = Usage {
            priority,
            containers: vec![("main".into(), used << 20, requested << 20)],
            besides: 0,
        };
        (name, usage)
    }

    #[test]
    fn pods_beyond_their_requests_go_first_then_by_priority_then_by_excess() {
        let mut pods = vec![
            pod("modest", -5, 90, 100),
            pod("greedy", 0, 300, 100),
            pod("greedier", 0, 500, 100),
            pod("important", 1000, 900, 100),
            pod("critical", 2_000_001_000, 9000, 0),
            pod("idle", -10, 0, 0),
            pod("modest too", 0, 99, 100),
        ];
        let mut order = Vec::new();
        while let Some(name) = victim(&pods, 1 << 20).map(|(name, _)| *name) {
            order.push(name);
            pods.retain(|(other, _)| *other != name);
        }
        assert_eq!(
            order,
            ["greedier", "greedy", "important", "modest", "modest too"]
        );
    }

    #[test]
    fn the_message_names_who_used_more_than_it_asked_for() {
        let shortage = Shortage {
            signal: Signal::Memory,
            threshold: 100 << 20,
            available: 60 << 20,
        };
        assert_eq!(
            message(&shortage, &pod("p", 0, 300, 100).1),
            "The node was low on resource: memory. Threshold quantity: 100Mi, available: 60Mi. \
             Container main was using 300Mi, request is 100Mi, has larger consumption of memory."
        );
    }

    #[test]
    fn a_node_under_pressure_takes_only_whom_it_can_bear() {
        let pod = |class: &str, priority: i32, tolerations: serde_json::Value| -> Pod {
            serde_json::from_value(serde_json::json!({
                "spec": {"containers": [], "priority": priority, "tolerations": tolerations},
                "status": {"qosClass": class},
            }))
            .unwrap()
        };
        let none = serde_json::json!([]);
        let all = serde_json::json!([{"operator": "Exists"}]);
        for (pod, memory, disk, expect) in [
            (pod("BestEffort", 0, none.clone()), false, false, None),
            (
                pod("BestEffort", 0, none.clone()),
                true,
                false,
                Some("[MemoryPressure]"),
            ),
            (pod("BestEffort", 0, all.clone()), true, false, None),
            (pod("Burstable", 0, none.clone()), true, false, None),
            (
                pod("Burstable", 0, all),
                false,
                true,
                Some("[DiskPressure]"),
            ),
            (pod("BestEffort", CRITICAL, none), true, true, None),
        ] {
            let health = Health {
                memory_pressure: memory,
                disk_pressure: disk,
                ..Health::default()
            };
            let got = refusal(&pod, health);
            assert_eq!(got.is_some(), expect.is_some(), "{pod:?}");
            assert!(got.unwrap_or_default().contains(expect.unwrap_or_default()));
        }
    }

    #[test]
    fn pressure_is_said_for_a_while_after_it() {
        let at = Duration::from_secs;
        let short = |signal| Shortage {
            signal,
            threshold: 1,
            available: 0,
        };
        let mut seen = LastShortages::default();
        assert_eq!(seen.note(&[], at(0)), (false, false));
        assert_eq!(seen.note(&[short(Signal::Memory)], at(1)), (true, false));
        assert_eq!(seen.note(&[short(Signal::Inodes)], at(200)), (true, true));
        assert_eq!(seen.note(&[], at(301)), (false, true));
        assert_eq!(seen.note(&[], at(500)), (false, false));
    }

    #[test]
    fn disk_pressure_evicts_its_cause_or_no_pod() {
        let evicted = |missing_mib: u64, pods: &[(&'static str, i32, u64)]| {
            let usage = |&(name, priority, mib): &(&'static str, i32, u64)| {
                (
                    name,
                    Usage {
                        priority,
                        besides: mib << 20,
                        ..Usage::default()
                    },
                )
            };
            let mut pods: Vec<_> = pods.iter().map(usage).collect();
            let threshold = 10 << 30;
            let shortage = Shortage {
                signal: Signal::Disk,
                threshold,
                available: threshold - (missing_mib << 20),
            };
            keep_causes(&mut pods, |name| &name[..1], &shortage);
            victim(&pods, 1).map(|(name, _)| *name)
        };
        assert_eq!(evicted(1, &[("a1", 0, 2)]), None);
        assert_eq!(evicted(5_000, &[("a1", 0, 100)]), None);
        assert_eq!(
            evicted(1, &[("a1", 0, 50), ("b1", 9, 900), ("b2", 0, 2)]),
            Some("b1")
        );
        assert_eq!(
            evicted(1, &[("a1", 0, 50), ("b1", 1, 40), ("b2", 0, 30)]),
            Some("b2")
        );
    }
}
