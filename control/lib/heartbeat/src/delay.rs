//! How long a fenced pod may keep running after its node's lease has expired.
//!
//! The leader records the delay in a condition of the pod, and only ever raises it. The agent adds the recorded delay to
//! the lease, and the leader waits as much longer before it removes the pod. The removal is conditional on the pod's
//! resourceVersion, so the leader never acts on a shorter delay than the agent has seen. Both read the condition and
//! not the pod's tolerations, which can be shortened while the agent is unreachable.

use std::time::Duration;

use euston_api::labels::TAINT_UNREACHABLE;
use euston_api::placement::tolerates;
use k8s_openapi::api::core::v1::{Pod, PodCondition, Taint};

const CONDITION: &str = "euston.dev/FencingDelay";
const LIMITED: &str = "Limited";
const UNLIMITED: &str = "Unlimited";

/// The time that is added to the lease for one pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FencingDelay {
    /// This many seconds.
    Seconds(u32),
    /// The pod is never suspended, and never removed while its node is unreachable.
    Unlimited,
}

impl FencingDelay {
    /// The delay that a pod's conditions record; zero without the condition.
    pub fn recorded<'a>(conditions: impl IntoIterator<Item = &'a PodCondition>) -> Self {
        let found = conditions.into_iter().find(|c| c.type_ == CONDITION);
        if found.is_some_and(|c| c.reason.as_deref() == Some(UNLIMITED)) {
            return Self::Unlimited;
        }
        let seconds = found.and_then(|c| c.message.as_deref()?.strip_suffix('s')?.parse().ok());
        Self::Seconds(seconds.unwrap_or(0))
    }

    /// The delay that a pod should have: how long it tolerates an unreachable node, plus `of_node`.
    pub fn wanted(pod: &Pod, of_node: Duration) -> Self {
        let taint = Taint {
            key: TAINT_UNREACHABLE.to_owned(),
            effect: "NoExecute".to_owned(),
            ..Taint::default()
        };
        let tolerations = pod.spec.iter().flat_map(|s| s.tolerations.iter().flatten());
        let matching = tolerations.filter(|toleration| tolerates(toleration, &taint));
        // As in eviction, the shortest limit applies.
        let limits = matching.map(|t| t.toleration_seconds.unwrap_or(i64::MAX));
        let tolerated = limits.min().unwrap_or(0).max(0).unsigned_abs();
        let seconds = tolerated.saturating_add(of_node.as_secs_f64().ceil() as u64);
        u32::try_from(seconds).map_or(Self::Unlimited, Self::Seconds)
    }

    /// The condition that records it.
    pub fn condition(self) -> PodCondition {
        let (reason, message) = match self {
            Self::Seconds(seconds) => (LIMITED, format!("{seconds}s")),
            Self::Unlimited => (UNLIMITED, "the pod is never suspended".to_owned()),
        };
        PodCondition {
            type_: CONDITION.to_owned(),
            status: "True".to_owned(),
            reason: Some(reason.to_owned()),
            message: Some(message),
            ..PodCondition::default()
        }
    }

    /// `None` if it is unlimited.
    pub fn limit(self) -> Option<Duration> {
        match self {
            Self::Seconds(seconds) => Some(Duration::from_secs(seconds.into())),
            Self::Unlimited => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::FencingDelay::{Seconds, Unlimited};
    use super::*;
    use serde_json::json;

    #[test]
    fn the_delay_is_the_time_before_the_pod_could_be_replaced() {
        let unreachable = |seconds: Option<i64>| json!({"key": TAINT_UNREACHABLE, "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": seconds});
        let everything = json!({"operator": "Exists"});
        for (tolerations, node_millis, expect) in [
            (json!([]), 0, Seconds(0)),
            (
                json!([{"key": "other", "operator": "Exists"}]),
                0,
                Seconds(0),
            ),
            (json!([unreachable(Some(0))]), 1500, Seconds(2)),
            (json!([unreachable(Some(-5))]), 0, Seconds(0)),
            (json!([unreachable(Some(300))]), 1000, Seconds(301)),
            (json!([unreachable(Some(30)), everything]), 0, Seconds(30)),
            (json!([unreachable(None)]), 1000, Unlimited),
            (json!([everything]), 0, Unlimited),
        ] {
            let pod = json!({"spec": {"containers": [], "tolerations": tolerations}});
            let pod = serde_json::from_value(pod).unwrap();
            let wanted = FencingDelay::wanted(&pod, Duration::from_millis(node_millis));
            assert_eq!(wanted, expect, "{tolerations}");
            assert_eq!(FencingDelay::recorded([&wanted.condition()]), wanted);
        }
        assert_eq!(FencingDelay::recorded([]), Seconds(0));
    }
}
