//! Gradual rollouts: shifts traffic from the previous latest revision to the new one. Does no I/O.
//!
//! Follows <https://knative.dev/docs/serving/rolling-out-latest-revision/>: one percent first, then
//! equal steps that depend only on time.

use std::collections::BTreeMap;
use std::time::Duration;

use euston_knative::names::ROLLOUT_DURATION;
use euston_knative::settings::rollout_duration;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::kinds::{Route, Traffic};
use super::route::Target;

/// The annotation on a Route's Service that holds the rollout in progress. Empty once it has
/// finished.
pub(super) const MOVE: &str = "euston.dev/rollout";

/// A rollout in progress.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub(super) struct Move {
    to: String,
    /// When it began, in milliseconds of Unix time.
    since: i64,
    /// The share of each earlier revision at the start, in percent of the traffic being shifted.
    from: BTreeMap<String, u32>,
}

impl Move {
    /// Parses the annotation. An invalid value means no rollout, so traffic goes to its final
    /// target.
    pub(super) fn read(text: &str) -> Option<Self> {
        serde_json::from_str(text).ok()
    }

    pub(super) fn write(&self) -> String {
        serde_json::to_string(self).unwrap_or_default()
    }

    /// How many of the `percent` points have been shifted. The first is shifted immediately.
    fn moved(&self, percent: u32, takes: Duration, now: Timestamp) -> u32 {
        let passed = crate::clock::age_of_millis(self.since, now).as_millis();
        let steps = u128::from(percent.saturating_sub(1)) * passed / takes.as_millis().max(1);
        u32::try_from(steps).map_or(percent, |steps| steps.saturating_add(1).min(percent))
    }
}

/// A Route's current traffic split.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Step {
    pub(super) targets: Vec<Target>,
    pub(super) under_way: Option<Move>,
    /// The time until the next step.
    pub(super) again: Option<Duration>,
}

/// The duration of a Route's rollouts; zero if traffic switches immediately.
pub(super) fn takes(route: &Route, default: Duration) -> Duration {
    let annotations = route.metadata.annotations.as_ref();
    let own = annotations.and_then(|all| all.get(ROLLOUT_DURATION));
    own.and_then(|text| rollout_duration(text.trim()))
        .unwrap_or(default)
}

/// Splits the latest revision's traffic between it and its predecessors. `said` is the traffic in
/// the Route's status, and `before` the rollout in progress.
pub(super) fn step(
    mut targets: Vec<Target>,
    said: &[Traffic],
    before: Option<Move>,
    takes: Duration,
    now: Timestamp,
) -> Step {
    let done = |targets| Step {
        targets,
        under_way: None,
        again: None,
    };
    let mut latest = targets
        .iter_mut()
        .filter(|one| one.latest && one.percent > 0);
    // With several latest targets, the previous traffic cannot be attributed to one of them.
    let (Some(target), None, false) = (latest.next(), latest.next(), takes.is_zero()) else {
        return done(targets);
    };
    let under_way = match before {
        Some(before) if before.to == target.revision => before,
        before => {
            let from = match before {
                Some(before) => {
                    let moved = before.moved(100, takes, now);
                    let mut from = share(&before.from, 100 - moved);
                    *from.entry(before.to).or_default() += moved;
                    from
                }
                None => {
                    let mut said = said.iter().filter(|one| one.latest_revision == Some(true));
                    let last = said.find_map(|one| one.revision_name.clone());
                    last.map(|last| (last, 100)).into_iter().collect()
                }
            };
            Move {
                to: target.revision.clone(),
                since: now.as_millisecond(),
                from,
            }
        }
    };
    let whole = target.percent;
    let moved = under_way.moved(whole, takes, now);
    let others = under_way.from.keys().any(|name| *name != target.revision);
    if moved == whole || !others {
        return done(targets);
    }
    target.percent = moved;
    let stay = share(&under_way.from, whole - moved);
    targets.extend(stay.into_iter().map(|(revision, percent)| Target {
        revision,
        percent,
        tag: None,
        latest: false,
    }));
    Step {
        targets,
        under_way: Some(under_way),
        again: Some(takes / whole.saturating_sub(1).max(1)),
    }
}

/// Divides `percent` in proportion to `shares`, without a remainder.
fn share(shares: &BTreeMap<String, u32>, percent: u32) -> BTreeMap<String, u32> {
    let all: u32 = shares.values().sum();
    let (mut seen, mut given) = (0, 0);
    let parts = shares.iter().map(|(name, share)| {
        seen += share;
        let until_here = percent * seen / all.max(1);
        let part = until_here - given;
        given = until_here;
        (name.clone(), part)
    });
    parts.filter(|(_, part)| *part > 0).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    const TAKES: Duration = Duration::from_secs(99);

    fn target(revision: &str, percent: u32, latest: bool) -> Target {
        Target {
            revision: revision.to_owned(),
            percent,
            tag: None,
            latest,
        }
    }

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(second).unwrap()
    }

    fn said(revision: &str) -> Vec<Traffic> {
        vec![Traffic {
            revision_name: Some(revision.to_owned()),
            latest_revision: Some(true),
            ..Traffic::default()
        }]
    }

    fn shares(step: &Step) -> Vec<(&str, u32)> {
        let targets = step.targets.iter();
        targets
            .map(|one| (one.revision.as_str(), one.percent))
            .collect()
    }

    #[test]
    fn requests_move_step_by_step() {
        let mut now = None;
        for (second, expect) in [
            (0, &[("new", 1), ("old", 99)][..]),
            (49, &[("new", 50), ("old", 50)]),
            (98, &[("new", 99), ("old", 1)]),
            (99, &[("new", 100)]),
            (200, &[("new", 100)]),
        ] {
            // After the first step, the status names the new revision.
            let said = said(if second == 0 { "old" } else { "new" });
            let step = step(
                vec![target("new", 100, true)],
                &said,
                now,
                TAKES,
                at(second),
            );
            assert_eq!(shares(&step), expect, "{second}");
            assert_eq!(step.again.is_some(), expect.len() > 1);
            now = step.under_way.map(|one| Move::read(&one.write()).unwrap());
        }
    }

    #[test]
    fn a_newer_revision_takes_over_from_all_before_it() {
        let first = step(
            vec![target("b", 50, true), target("x", 50, false)],
            &said("a"),
            None,
            TAKES,
            at(0),
        );
        assert_eq!(shares(&first), [("b", 1), ("x", 50), ("a", 49)]);
        let second = step(
            vec![target("c", 100, true)],
            &said("b"),
            first.under_way,
            TAKES,
            at(50),
        );
        assert_eq!(shares(&second), [("c", 1), ("a", 48), ("b", 51)]);
        let third = step(
            vec![target("c", 100, true)],
            &said("c"),
            second.under_way,
            TAKES,
            at(149),
        );
        assert_eq!(shares(&third), [("c", 100)]);
    }

    #[test]
    fn without_a_time_or_an_earlier_revision_all_go_at_once() {
        let new = || vec![target("new", 100, true)];
        for (said, takes) in [
            (said("old"), Duration::ZERO),
            (said("new"), TAKES),
            (Vec::new(), TAKES),
        ] {
            let step = step(new(), &said, None, takes, at(0));
            assert_eq!((step.targets, step.under_way), (new(), None));
        }
        let route = |annotations| -> Route {
            serde_json::from_value(json!({"metadata": {"annotations": annotations}})).unwrap()
        };
        let default = Duration::from_secs(60);
        let own = route(json!({ROLLOUT_DURATION: "380s"}));
        assert_eq!(takes(&own, default).as_secs(), 380);
        assert_eq!(takes(&route(json!({})), default), default);
    }
}
