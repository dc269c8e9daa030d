//! Knative-style conditions, in which `Ready` is the worst of the conditions that it depends on.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

pub(crate) use super::kinds::Condition;
use super::kinds::Revision;

/// The condition that sums up the others.
pub(crate) const READY: &str = "Ready";
/// Whether a revision has pods. It does not count for `Ready`.
pub(super) const ACTIVE: &str = "Active";

/// The state of one condition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// True.
    Yes,
    /// False, with a reason and a message.
    No(String, String),
    /// Unknown, with a reason and a message.
    NotYet(String, String),
}

impl Verdict {
    pub(crate) fn no(reason: &str, message: impl Into<String>) -> Self {
        Self::No(reason.to_owned(), message.into())
    }

    pub(crate) fn not_yet(reason: &str, message: impl Into<String>) -> Self {
        Self::NotYet(reason.to_owned(), message.into())
    }

    /// Reads a condition of another object. If it is absent, the result is unknown with the reason
    /// `missing`.
    pub(crate) fn of(conditions: &[Condition], kind: &str, missing: &str) -> Self {
        let Some(condition) = conditions.iter().find(|one| one.kind == kind) else {
            return Self::not_yet(missing, "");
        };
        let reason = condition.reason.clone().unwrap_or_default();
        let message = condition.message.clone().unwrap_or_default();
        match condition.status.as_str() {
            "True" => Self::Yes,
            "False" => Self::No(reason, message),
            _ => Self::NotYet(reason, message),
        }
    }
}

/// Whether `Ready` is true.
pub(crate) fn is_ready(conditions: &[Condition]) -> bool {
    Verdict::of(conditions, READY, "") == Verdict::Yes
}

/// The verdict, if it is a failure to pull an image.
pub(super) fn pull_error(verdict: Verdict) -> Option<Verdict> {
    let is_pull = |reason: &str| matches!(reason, "ErrImagePull" | "ImagePullBackOff");
    matches!(&verdict, Verdict::No(reason, _) if is_pull(reason)).then_some(verdict)
}

impl Revision {
    /// Its readiness, unless its image can no longer be pulled. It stays ready then, or its requests would move to an older
    /// revision.
    pub(super) fn health(&self) -> Verdict {
        let conditions = self.status.as_ref().map(|status| &status.conditions[..]);
        let active = Verdict::of(conditions.unwrap_or_default(), ACTIVE, "");
        pull_error(active).unwrap_or_else(|| self.readiness())
    }

    /// Its `Ready` condition.
    pub(super) fn readiness(&self) -> Verdict {
        let conditions = self.status.as_ref().map(|status| &status.conditions[..]);
        Verdict::of(conditions.unwrap_or_default(), READY, "Deploying")
    }

    pub(super) fn is_ready(&self) -> bool {
        self.readiness() == Verdict::Yes
    }
}

/// Builds an object's conditions. `Ready` summarizes those in `counting`; those in `telling` are
/// informational. A condition with an unchanged status keeps its transition time.
pub(crate) fn sum_up(
    before: &[Condition],
    counting: &[(&str, Verdict)],
    telling: &[(&str, Verdict)],
    now: &Time,
) -> Vec<Condition> {
    let is_no = |verdict: &&Verdict| matches!(verdict, Verdict::No(..));
    let is_open = |verdict: &&Verdict| matches!(verdict, Verdict::NotYet(..));
    let verdicts = || counting.iter().map(|(_, verdict)| verdict);
    let worst = verdicts().find(is_no).or_else(|| verdicts().find(is_open));
    let ready = (READY, worst.cloned().unwrap_or(Verdict::Yes));
    let counting = counting.iter().map(|one| (one, None));
    let telling = telling.iter().map(|one| (one, Some("Info".to_owned())));
    let mut all: Vec<Condition> = counting
        .chain(telling)
        .chain([(&ready, None)])
        .map(|((kind, verdict), severity)| {
            let (status, why) = match verdict.clone() {
                Verdict::Yes => ("True", None),
                Verdict::No(reason, message) => ("False", Some((reason, message))),
                Verdict::NotYet(reason, message) => ("Unknown", Some((reason, message))),
            };
            let (reason, message) = why.unzip();
            let same = before
                .iter()
                .find(|old| old.kind == *kind && old.status == status);
            Condition {
                kind: (*kind).to_owned(),
                status: status.to_owned(),
                severity,
                last_transition_time: same
                    .map_or_else(|| now.clone(), |old| old.last_transition_time.clone()),
                reason: reason.filter(|text| !text.is_empty()),
                message: message.filter(|text| !text.is_empty()),
            }
        })
        .collect();
    all.sort_by(|a, b| a.kind.cmp(&b.kind));
    all
}

#[cfg(test)]
mod tests {
    use super::*;
    use jiff::Timestamp;

    #[test]
    fn ready_is_the_worst_of_what_counts() {
        let at = |second| Time(Timestamp::from_second(second).unwrap());
        let (yes, no) = (Verdict::Yes, Verdict::no("Broken", "it broke"));
        let open = Verdict::not_yet("Deploying", "");
        for (first, second, expect) in [
            (&yes, &yes, "True"),
            (&yes, &open, "Unknown"),
            (&open, &no, "False"),
            (&no, &yes, "False"),
        ] {
            let counting = [("A", first.clone()), ("Z", second.clone())];
            let all = sum_up(&[], &counting, &[("Active", no.clone())], &at(1));
            let kinds: Vec<_> = all.iter().map(|one| one.kind.as_str()).collect();
            assert_eq!(kinds, ["A", "Active", "Ready", "Z"]);
            assert_eq!(all[2].status, expect);
            assert_eq!(all[1].severity.as_deref(), Some("Info"));
            let later = sum_up(&all, &counting, &[("Active", yes.clone())], &at(2));
            assert_eq!(later[2].last_transition_time, at(1));
            assert_eq!(later[1].last_transition_time, at(2));
        }
    }
}
