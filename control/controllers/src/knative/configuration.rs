//! Configurations: each version of the template becomes a revision. Does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use euston_api::names::LABEL_BYTES_MAX;
use euston_knative::names::{NO_GC, child};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};

use super::conditions::{READY, Verdict, sum_up};
use super::kinds::{Configuration, ConfigurationStatus, Revision, labels};
use crate::claim::controller_reference;

/// Knative's retention defaults: the number of inactive revisions to keep, and the age below which
/// all are kept.
const KEPT: usize = 20;
const KEPT_FOR: SignedDuration = SignedDuration::from_hours(48);
/// The maximum number kept, regardless of age.
const KEPT_MAX: usize = 1_000;

fn given_name(configuration: &Configuration) -> Option<&str> {
    let name = configuration.spec.template.metadata.name.as_deref();
    name.filter(|name| !name.is_empty())
}

/// The name for a new revision of the current template.
fn revision_name(configuration: &Configuration) -> String {
    let suffix = format!("-{:05}", configuration.generation());
    given_name(configuration).map_or_else(|| child(configuration.name(), &suffix), str::to_owned)
}

/// The revision of the current template among the Configuration's own. Older versions shortened long names differently,
/// so one with a generated name is found by its generation.
pub(super) fn current<'a>(
    configuration: &Configuration,
    all: &'a [Arc<Revision>],
) -> Option<&'a Arc<Revision>> {
    all.iter().find(|one| match given_name(configuration) {
        Some(name) => one.name() == name,
        None => generation_of(one) == configuration.generation(),
    })
}

/// What is wrong with the name in a template that was stored without validation.
pub(super) fn bad_name(configuration: &Configuration) -> Option<String> {
    let own = given_name(configuration)?;
    let begins = format!("{}-", configuration.name());
    let fits = own.len() <= LABEL_BYTES_MAX && own.len() > begins.len() && own.starts_with(&begins);
    (!fits).then(|| {
        format!("metadata.name: {own:?} has to begin with {begins:?} and have at most {LABEL_BYTES_MAX} characters")
    })
}

/// The Configuration generation in a revision's label, or 0 if it has none.
pub(super) fn generation_of(revision: &Revision) -> i64 {
    let labels = revision.metadata.labels.as_ref();
    let label = labels.and_then(|all| all.get(labels::GENERATION));
    label.and_then(|text| text.parse().ok()).unwrap_or_default()
}

/// The revision for the current template.
pub(super) fn revision(configuration: &Configuration) -> Revision {
    let template = &configuration.spec.template;
    let mut own = template.metadata.labels.clone().unwrap_or_default();
    let service = configuration.metadata.labels.as_ref();
    let service = service.and_then(|all| all.get(labels::SERVICE));
    own.extend(
        [
            (labels::CONFIGURATION, configuration.name().to_owned()),
            (labels::GENERATION, configuration.generation().to_string()),
            (labels::SERVICE, service.cloned().unwrap_or_default()),
        ]
        .map(|(name, value)| (name.to_owned(), value)),
    );
    let metadata = ObjectMeta {
        name: Some(revision_name(configuration)),
        namespace: configuration.metadata.namespace.clone(),
        labels: Some(own),
        annotations: template.metadata.annotations.clone(),
        owner_references: Some(vec![controller_reference(configuration)]),
        ..ObjectMeta::default()
    };
    Revision::new(metadata, template.spec.clone())
}

/// The status of a Configuration. `newest` is the revision for the current template, or why there
/// is none.
pub(super) fn status(
    configuration: &Configuration,
    newest: Result<&Revision, String>,
    all: &[Arc<Revision>],
    now: &Time,
) -> ConfigurationStatus {
    let before = configuration.status.clone().unwrap_or_default();
    // A template may name an older revision again.
    let latest_ready = newest
        .as_ref()
        .ok()
        .copied()
        .filter(|newest| newest.is_ready())
        .or_else(|| {
            let ready = all.iter().map(AsRef::as_ref).filter(|one| one.is_ready());
            ready.max_by_key(|one| generation_of(one))
        });
    let verdict = match &newest {
        Err(why) => Verdict::no("RevisionFailed", why.as_str()),
        Ok(newest) => match newest.health() {
            Verdict::No(_, why) => Verdict::no(
                "RevisionFailed",
                format!("Revision {:?} failed with message: {why}.", newest.name()),
            ),
            other => other,
        },
    };
    let created = newest.ok().map(|newest| newest.name().to_owned());
    ConfigurationStatus {
        observed_generation: configuration.generation(),
        conditions: sum_up(&before.conditions, &[("RevisionReady", verdict)], &[], now)
            .into_iter()
            .filter(|one| one.kind == READY)
            .collect(),
        latest_created_revision_name: created.or(before.latest_created_revision_name),
        latest_ready_revision_name: latest_ready.map(|one| one.name().to_owned()),
    }
}

/// The revisions to delete: those that no Route references and that are beyond the retention
/// limits.
pub(super) fn surplus(
    all: &[Arc<Revision>],
    needed: &BTreeSet<&str>,
    now: Timestamp,
) -> Vec<Arc<Revision>> {
    let is_kept = |rank: usize, revision: &Revision| {
        let keep = |all: &BTreeMap<String, String>| all.get(NO_GC).is_some_and(|v| v == "true");
        let created = revision.metadata.creation_timestamp.as_ref();
        let is_young = || created.is_none_or(|at| now.duration_since(at.0) < KEPT_FOR);
        revision.metadata.annotations.as_ref().is_some_and(keep) || rank < KEPT_MAX && is_young()
    };
    let mut idle: Vec<_> = all
        .iter()
        .filter(|one| !needed.contains(one.name()))
        .collect();
    idle.sort_by_key(|one| std::cmp::Reverse(generation_of(one)));
    let old = idle.into_iter().enumerate().skip(KEPT);
    old.filter(|(rank, one)| !is_kept(*rank, one))
        .map(|(_, one)| one.clone())
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn configuration(name: &str, generation: i64, revision: Option<&str>) -> Configuration {
        serde_json::from_value(json!({
            "metadata": {"name": name, "generation": generation, "uid": "c", "labels": {"serving.knative.dev/service": "shop"}},
            "spec": {"template": {"metadata": {"name": revision, "labels": {"a": "b"}}, "spec": {"containers": []}}},
        }))
        .unwrap()
    }

    fn made(generation: i64, ready: &str, day: i64) -> Arc<Revision> {
        let of = configuration("shop", generation, None);
        let mut made = revision(&of);
        let created = Timestamp::from_second(day * 86_400).unwrap();
        made.metadata.creation_timestamp = Some(Time(created));
        let status =
            json!({"conditions": [{"type": "Ready", "status": ready, "message": "it broke"}]});
        Arc::new(made.with_status(serde_json::from_value(status).unwrap()))
    }

    #[test]
    fn revisions_are_numbered_or_named() {
        assert_eq!(revision_name(&configuration("shop", 7, None)), "shop-00007");
        assert_eq!(
            revision_name(&configuration("shop", 7, Some("shop-blue"))),
            "shop-blue"
        );
        let long = revision_name(&configuration(&"x".repeat(63), 1, None));
        assert_eq!((long.len(), long.ends_with("-00001")), (63, true));
        // A revision with a name from an older version is not created again.
        let stored = [made(7, "True", 0)];
        assert!(current(&configuration(&"x".repeat(63), 7, None), &stored).is_some());
        assert!(current(&configuration("shop", 8, None), &stored).is_none());
        assert_eq!(bad_name(&configuration("shop", 7, Some("shop-blue"))), None);
        for name in ["blue", "shop-", &format!("shop-{}", "x".repeat(59))] {
            let why = bad_name(&configuration("shop", 7, Some(name))).unwrap();
            assert!(why.contains(name), "{why}");
        }
        let made = revision(&configuration("shop", 7, None));
        let labels = made.metadata.labels.as_ref().unwrap();
        assert_eq!(
            (labels["a"].as_str(), labels[labels::SERVICE].as_str()),
            ("b", "shop")
        );
        assert_eq!(generation_of(&made), 7);
    }

    #[test]
    fn the_last_that_got_ready_goes_on_when_a_new_one_fails() {
        let now = Time(Timestamp::UNIX_EPOCH);
        for (second, expect, latest) in [
            ("True", ("True", None), "shop-00002"),
            ("Unknown", ("Unknown", None), "shop-00001"),
            ("False", ("False", Some("RevisionFailed")), "shop-00001"),
        ] {
            let all = [made(1, "True", 0), made(2, second, 0)];
            let status = status(&configuration("shop", 2, None), Ok(&*all[1]), &all, &now);
            assert_eq!(status.conditions.len(), 1);
            let ready = &status.conditions[0];
            assert_eq!((ready.status.as_str(), ready.reason.as_deref()), expect);
            assert_eq!(status.latest_ready_revision_name.as_deref(), Some(latest));
            assert_eq!(
                status.latest_created_revision_name.as_deref(),
                Some("shop-00002")
            );
        }
    }

    #[test]
    fn old_revisions_go_when_nobody_needs_them() {
        let now = Timestamp::from_second(100 * 86_400).unwrap();
        let all: Vec<_> = (1..=30).map(|n| made(n, "True", n)).collect();
        let gone = surplus(&all, &BTreeSet::from(["shop-00003", "shop-00030"]), now);
        let mut gone: Vec<_> = gone.iter().map(|one| generation_of(one)).collect();
        gone.sort_unstable();
        assert_eq!(gone, [1, 2, 4, 5, 6, 7, 8, 9]);
        let young = Timestamp::from_second(3 * 86_400).unwrap();
        let gone = surplus(&all, &BTreeSet::new(), young);
        assert_eq!(gone.len(), 1, "only what is older than two days");
        let many: Vec<_> = (1..=1_005).map(|n| made(n, "True", 2)).collect();
        let gone = surplus(&many, &BTreeSet::new(), young);
        assert_eq!(gone.len(), 5, "however young");
    }
}
