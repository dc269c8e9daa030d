//! The schedules that pods report, and the Lease of each.

use euston_spin::schedule::{CONDITION, Schedule};
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use super::turn;
use crate::informers::SCHEDULE;

/// The value of a Lease's annotation. It stands in for the pods while there are none.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Record {
    #[serde(flatten)]
    pub(super) schedule: Schedule,
    /// The Deployment's revision whose pod reported it; 0 for other workloads.
    pub(super) revision: u64,
}

impl Record {
    pub(super) fn of(lease: &Lease) -> Option<Self> {
        serde_json::from_str(lease.metadata.annotations.as_ref()?.get(SCHEDULE)?).ok()
    }
}

/// The text in which a pod's node lists its schedules.
pub(super) fn report(pod: &Pod) -> Option<&str> {
    let mut conditions = pod.status.as_ref()?.conditions.iter().flatten();
    conditions
        .find(|c| c.type_ == CONDITION)?
        .message
        .as_deref()
}

pub(super) fn schedules(pod: &Pod) -> Vec<Schedule> {
    let parsed = report(pod).and_then(|text| serde_json::from_str(text).ok());
    parsed.unwrap_or_default()
}

/// `application` is the name that all versions of a workload have in common.
pub(super) fn lease_name(kind: &str, application: &str, schedule: &Schedule) -> String {
    let Schedule {
        container, name, ..
    } = schedule;
    let hash = Sha256::digest(format!("{kind}/{application}/{container}/{name}"));
    let words = format!("cron-{application:.63}-{name:.63}").to_ascii_lowercase();
    let words = words.replace(|c: char| !c.is_ascii_alphanumeric(), "-");
    format!("{words}-{}", hex::encode(&hash[..5]))
}

/// The Lease for `record`, unless `existing` already is that. A run in progress keeps its hold.
pub(super) fn updated(
    existing: Option<&Lease>,
    name: &str,
    owner: OwnerReference,
    record: &Record,
    now: i64,
) -> Option<Lease> {
    let mut lease = existing.cloned().unwrap_or_else(|| Lease {
        metadata: ObjectMeta {
            name: Some(name.to_owned()),
            ..ObjectMeta::default()
        },
        spec: None,
    });
    let expression = Record::of(&lease).map(|old| old.schedule.expression);
    if expression.as_ref() != Some(&record.schedule.expression) {
        turn::restart(lease.spec.get_or_insert_default(), now);
    }
    lease.metadata.owner_references = Some(vec![owner]);
    let annotations = lease.metadata.annotations.get_or_insert_default();
    annotations.insert(SCHEDULE.to_owned(), serde_json::json!(record).to_string());
    (existing != Some(&lease)).then_some(lease)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(name: &str, expression: &str, revision: u64) -> Record {
        let schedule = Schedule {
            container: "main".into(),
            name: name.into(),
            expression: expression.into(),
            timeout_seconds: 1,
        };
        Record { schedule, revision }
    }

    #[test]
    fn names_are_valid_and_distinct() {
        let long = "a.".repeat(126);
        let names = ["a_b", "a-b", "A.b", &long]
            .map(|name| lease_name("Pod", &long, &record(name, "", 0).schedule));
        for (index, name) in names.iter().enumerate() {
            assert!(euston_api::names::dns1123_subdomain(name).is_empty());
            assert!(!names[..index].contains(name), "{name}");
        }
    }

    #[test]
    fn a_new_version_keeps_the_hold_and_only_a_new_expression_skips_times() {
        let update = |lease: Option<&Lease>, expression, revision, now| {
            let record = record("a", expression, revision);
            updated(lease, "a", OwnerReference::default(), &record, now)
        };
        let mut lease = update(None, "@daily", 1, 100).unwrap();
        turn::acquire(lease.spec.as_mut().unwrap(), "n/p".into(), 1, 110);
        assert_eq!(update(Some(&lease), "@daily", 1, 120), None);
        let redeployed = update(Some(&lease), "@daily", 2, 120).unwrap();
        assert_eq!(redeployed.spec, lease.spec);
        let changed = update(Some(&lease), "@hourly", 2, 120).unwrap();
        let spec = changed.spec.unwrap();
        assert_eq!(spec.holder_identity.as_deref(), Some("n/p"));
        assert_eq!(spec.renew_time.unwrap().0.as_second(), 120);
    }
}
