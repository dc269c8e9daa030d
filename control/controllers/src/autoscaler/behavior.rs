//! Limits how fast the replica count may change. Does no I/O. See
//! <https://kubernetes.io/docs/tasks/run-application/horizontal-pod-autoscale/#configurable-scaling-behavior>.

use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::autoscaling::v2::{HPAScalingRules, HorizontalPodAutoscalerSpec};

use euston_api::quantity::parse_milli;

use super::proposal::Tolerance;

/// The default relative deviation from the target that causes no scaling.
const TOLERANCE: f64 = 0.1;
/// The longest window that the API allows. Older history is dropped.
const WINDOW_MAX: Duration = Duration::from_secs(3600);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Select {
    Most,
    Least,
    Disabled,
}

#[derive(Clone, Copy, Debug)]
struct Policy {
    percent: bool,
    value: i32,
    period: Duration,
}

/// The scaling rules for one direction.
#[derive(Debug)]
struct Rules {
    window: Duration,
    select: Select,
    policies: Vec<Policy>,
}

impl Rules {
    fn of(rules: Option<&HPAScalingRules>, window_default: u64, default: &[(bool, i32)]) -> Self {
        let seconds =
            |seconds: i32| Duration::from_secs(u64::try_from(seconds).unwrap_or_default());
        let window = rules.and_then(|rules| rules.stabilization_window_seconds);
        let policies = rules
            .and_then(|rules| rules.policies.as_ref())
            .filter(|p| !p.is_empty());
        Self {
            window: window.map_or(Duration::from_secs(window_default), seconds),
            select: match rules.and_then(|rules| rules.select_policy.as_deref()) {
                Some("Disabled") => Select::Disabled,
                Some("Min") => Select::Least,
                _ => Select::Most,
            },
            policies: match policies {
                Some(policies) => policies
                    .iter()
                    .map(|policy| Policy {
                        percent: policy.type_ == "Percent",
                        value: policy.value,
                        period: seconds(policy.period_seconds),
                    })
                    .collect(),
                None => default
                    .iter()
                    .map(|&(percent, value)| Policy {
                        percent,
                        value,
                        period: Duration::from_secs(15),
                    })
                    .collect(),
            },
        }
    }

    /// The replica count furthest from `current` that the policies allow.
    fn limit(&self, current: i32, up: bool, memory: &Memory, now: Timestamp) -> i32 {
        if self.select == Select::Disabled {
            return current;
        }
        let limits = self.policies.iter().map(|policy| {
            let start = i64::from(current) - memory.changed(policy.period, now);
            let value = i64::from(policy.value);
            let limit = match (policy.percent, up) {
                (false, true) => start + value,
                (false, false) => start - value,
                // Rounded up, or one replica would never become two.
                (true, true) => start + (start * value + 99).div_euclid(100),
                (true, false) => (start * (100 - value)).div_euclid(100),
            };
            i32::try_from(limit.max(0)).unwrap_or(i32::MAX)
        });
        let most = (self.select == Select::Most) == up;
        let limit = if most { limits.max() } else { limits.min() };
        // Earlier scaling in this period may already exceed the limit. Do not reverse it.
        let limit = limit.unwrap_or(current);
        if up {
            limit.max(current)
        } else {
            limit.min(current)
        }
    }
}

/// Recent recommendations and scaling events. As in Kubernetes, a new leader starts with none.
#[derive(Clone, Debug, Default)]
pub(super) struct Memory {
    /// One per evaluation, so at most a few hundred in the longest window.
    recommendations: Vec<(Timestamp, i32)>,
    changes: Vec<(Timestamp, i32)>,
}

impl Memory {
    /// Records the initial replica count, so that a restart does not scale down immediately.
    pub(super) fn begin(&mut self, replicas: i32, now: Timestamp) {
        if self.recommendations.is_empty() {
            self.recommendations.push((now, replicas));
        }
    }

    pub(super) fn scaled(&mut self, from: i32, to: i32, now: Timestamp) {
        self.changes.push((now, to.saturating_sub(from)));
        self.changes
            .retain(|&(at, _)| is_within(at, WINDOW_MAX, now));
    }

    /// The net change of the replica count in the last `period`.
    fn changed(&self, period: Duration, now: Timestamp) -> i64 {
        let within = self
            .changes
            .iter()
            .filter(|&&(at, _)| is_within(at, period, now));
        within.map(|&(_, by)| i64::from(by)).sum()
    }

    fn recommended(&self, window: Duration, now: Timestamp) -> impl Iterator<Item = i32> {
        let within = self
            .recommendations
            .iter()
            .filter(move |&&(at, _)| is_within(at, window, now));
        within.map(|&(_, replicas)| replicas)
    }
}

fn is_within(at: Timestamp, window: Duration, now: Timestamp) -> bool {
    crate::clock::age(at, now) < window
}

/// A stabilized and rate-limited recommendation, with Kubernetes' reason and message for the
/// `AbleToScale` and `ScalingLimited` conditions.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Settled {
    pub(super) replicas: i32,
    pub(super) able: (&'static str, &'static str),
    pub(super) limited: Option<(&'static str, &'static str)>,
}

/// The scale-up and scale-down rules of a HorizontalPodAutoscaler.
#[derive(Debug)]
pub(super) struct Behavior {
    up: Rules,
    down: Rules,
    pub(super) tolerance: Tolerance,
}

impl Behavior {
    pub(super) fn of(spec: &HorizontalPodAutoscalerSpec) -> Self {
        let behavior = spec.behavior.as_ref();
        let up = behavior.and_then(|behavior| behavior.scale_up.as_ref());
        let down = behavior.and_then(|behavior| behavior.scale_down.as_ref());
        let tolerance = |rules: Option<&HPAScalingRules>| {
            let milli = rules
                .and_then(|rules| rules.tolerance.as_ref())
                .and_then(parse_milli);
            #[allow(clippy::cast_precision_loss)] // a fraction
            milli.map_or(TOLERANCE, |milli| milli as f64 / 1000.0)
        };
        Self {
            up: Rules::of(up, 0, &[(false, 4), (true, 100)]),
            down: Rules::of(down, 300, &[(true, 100)]),
            tolerance: Tolerance {
                down: tolerance(down),
                up: tolerance(up),
            },
        }
    }

    /// Stabilizes and limits the move from `current` to `wanted`, within `min` and `max`. Records
    /// the recommendation.
    pub(super) fn settle(
        &self,
        wanted: i32,
        current: i32,
        (min, max): (i32, i32),
        memory: &mut Memory,
        now: Timestamp,
    ) -> Settled {
        let lowest = memory
            .recommended(self.up.window, now)
            .fold(wanted, i32::min);
        let highest = memory
            .recommended(self.down.window, now)
            .fold(wanted, i32::max);
        let stable = current.max(lowest).min(highest);
        memory.recommendations.push((now, wanted));
        memory
            .recommendations
            .retain(|&(at, _)| is_within(at, WINDOW_MAX, now));
        let able = match stable {
            _ if stable == wanted => ("ReadyForNewScale", "recommended size matches current size"),
            _ if wanted >= current => (
                "ScaleUpStabilized",
                "recent recommendations were lower than current one, applying the lowest recent recommendation",
            ),
            _ => (
                "ScaleDownStabilized",
                "recent recommendations were higher than current one, applying the highest recent recommendation",
            ),
        };
        let (replicas, limited) = self.limit(stable, current, (min, max), memory, now);
        Settled {
            replicas,
            able,
            limited,
        }
    }

    fn limit(
        &self,
        wanted: i32,
        current: i32,
        (min, max): (i32, i32),
        memory: &Memory,
        now: Timestamp,
    ) -> (i32, Option<(&'static str, &'static str)>) {
        if wanted > current {
            let fastest = self.up.limit(current, true, memory, now);
            if wanted > fastest && fastest < max {
                let why =
                    "the desired replica count is increasing faster than the maximum scale rate";
                return (fastest, Some(("ScaleUpLimit", why)));
            }
        } else if wanted < current {
            let fastest = self.down.limit(current, false, memory, now);
            if wanted < fastest && fastest > min {
                let why =
                    "the desired replica count is decreasing faster than the maximum scale rate";
                return (fastest, Some(("ScaleDownLimit", why)));
            }
        }
        if wanted > max {
            let why = "the desired replica count is more than the maximum replica count";
            return (max, Some(("TooManyReplicas", why)));
        }
        if wanted < min {
            let why = "the desired replica count is less than the minimum replica count";
            return (min, Some(("TooFewReplicas", why)));
        }
        (wanted, None)
    }
}
