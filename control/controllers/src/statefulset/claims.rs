//! The volume claims of a StatefulSet's replicas. Their owner references make the garbage collector
//! delete exactly those that `persistentVolumeClaimRetentionPolicy` does not retain. Does no I/O.
//!
//! See <https://kubernetes.io/docs/concepts/workloads/controllers/statefulset/#persistentvolumeclaim-retention>.

use euston_api::owners;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};

use super::identity;
use crate::claim::controller_reference;

/// The name of a replica's claim.
pub(super) fn name(template: &PersistentVolumeClaim, pod_name: &str) -> String {
    let template = template.metadata.name.as_deref().unwrap_or_default();
    format!("{template}-{pod_name}")
}

/// Whether a claim of that name would be one of the set's.
pub(super) fn is_of(set: &StatefulSet, claim_name: &str) -> bool {
    let mut templates = set.spec.volume_claim_templates.iter().flatten();
    templates.any(|template| {
        let template = template.metadata.name.as_deref().unwrap_or_default();
        claim_name
            .strip_prefix(template)
            .and_then(|rest| rest.strip_prefix('-'))
            .is_some_and(|pod_name| identity::ordinal(set, pod_name).is_some())
    })
}

/// Whether claims are deleted when their replicas are scaled down.
pub(super) fn are_given_up(set: &StatefulSet) -> bool {
    let policy = set.spec.persistent_volume_claim_retention_policy.as_ref();
    policy.and_then(|p| p.when_scaled.as_deref()) == Some("Delete")
}

/// The claims that the replica of that ordinal needs.
pub(super) fn wanted(set: &StatefulSet, ordinal: i32) -> Vec<PersistentVolumeClaim> {
    let pod_name = identity::pod_name(set, ordinal);
    let templates = set.spec.volume_claim_templates.iter().flatten();
    templates
        .map(|template| {
            let mut labels = template.metadata.labels.clone().unwrap_or_default();
            labels.extend(set.spec.selector.match_labels.clone().unwrap_or_default());
            let mut claim = PersistentVolumeClaim {
                metadata: ObjectMeta {
                    name: Some(name(template, &pod_name)),
                    namespace: set.metadata.namespace.clone(),
                    labels: (!labels.is_empty()).then_some(labels),
                    annotations: template.metadata.annotations.clone(),
                    ..ObjectMeta::default()
                },
                spec: template.spec.clone(),
                status: None,
            };
            // Set the owner references at creation.
            if let Some(owners) = owners_of(set, ordinal, &claim, None) {
                claim.metadata.owner_references = Some(owners);
            }
            claim
        })
        .collect()
}

/// The owner references that a replica's claim should have, or `None` if they are correct. `pod` is
/// the replica. On scale-down it becomes the owner, so that the claim is deleted with it.
pub(super) fn owners_of(
    set: &StatefulSet,
    ordinal: i32,
    claim: &PersistentVolumeClaim,
    pod: Option<&Pod>,
) -> Option<Vec<OwnerReference>> {
    let policy = set.spec.persistent_volume_claim_retention_policy.as_ref();
    let when_deleted = policy.and_then(|p| p.when_deleted.as_deref()) == Some("Delete");
    let is_leaving = !identity::ordinals(set).contains(&ordinal);
    let owner = match pod {
        Some(pod) if is_leaving && are_given_up(set) => Some(controller_reference(pod)),
        _ if when_deleted => Some(controller_reference(set)),
        _ => None,
    };
    let before = claim.metadata.owner_references.clone().unwrap_or_default();
    let pod_name = identity::pod_name(set, ordinal);
    let is_ours = |reference: &OwnerReference| {
        Some(&reference.uid) == set.metadata.uid.as_ref()
            || (reference.kind == "Pod" && reference.name == pod_name)
    };
    if owners::controller_of(&claim.metadata).is_some_and(|other| !is_ours(other)) {
        // Another controller manages the claim.
        return None;
    }
    let mut after = before.clone();
    after.retain(|reference| !is_ours(reference));
    after.extend(owner);
    (after != before).then_some(after)
}

/// Whether the claim is terminating, or is owned by an earlier pod of this name and awaits garbage
/// collection. A new replica must wait, or it would lose the claim later.
pub(super) fn is_going(claim: &PersistentVolumeClaim, pod_name: &str) -> bool {
    claim.metadata.deletion_timestamp.is_some()
        || claim
            .metadata
            .owner_references
            .iter()
            .flatten()
            .any(|owner| owner.kind == "Pod" && owner.name == pod_name)
}

#[cfg(test)]
mod tests {
    use super::super::testing::set;
    use super::*;
    use serde_json::{Value, json};

    fn policy(deleted: &str, scaled: &str) -> StatefulSet {
        set(json!({
            "volumeClaimTemplates": [{"metadata": {"name": "data", "labels": {"a": "b"}}, "spec": {"storageClassName": "fast"}}],
            "persistentVolumeClaimRetentionPolicy": {"whenDeleted": deleted, "whenScaled": scaled},
        }))
    }

    #[test]
    fn claims_follow_their_templates() {
        let claims = wanted(&policy("Retain", "Delete"), 1);
        assert_eq!(
            serde_json::to_value(&claims[0]).unwrap(),
            json!({
                "apiVersion": "v1", "kind": "PersistentVolumeClaim",
                "metadata": {"name": "data-db-1", "namespace": "ns", "labels": {"a": "b", "app": "db"}},
                "spec": {"storageClassName": "fast"},
            })
        );
        let owners = wanted(&policy("Delete", "Delete"), 1)[0]
            .metadata
            .owner_references
            .clone();
        assert_eq!(owners.unwrap()[0].kind, "StatefulSet");
    }

    #[test]
    fn the_policy_decides_who_owns_a_claim() {
        let owner = |kind: &str, name: &str, uid: &str, controller: bool| {
            let mut owner = json!({"apiVersion": "v1", "kind": kind, "name": name, "uid": uid});
            if controller {
                owner["controller"] = true.into();
                owner["blockOwnerDeletion"] = true.into();
            }
            if kind == "StatefulSet" {
                owner["apiVersion"] = "apps/v1".into();
            }
            owner
        };
        let by_set = || owner("StatefulSet", "db", "set", true);
        let by_pod = |n: i32| owner("Pod", &format!("db-{n}"), &format!("uid-db-{n}"), true);
        let other = || owner("ConfigMap", "x", "x", false);
        let operator = || owner("Operator", "x", "x", true);
        // (whenDeleted, whenScaled, ordinal of 0..3, owners before, and after if they change)
        type Case<'a> = (&'a str, &'a str, i32, Vec<Value>, Option<Vec<Value>>);
        let cases: Vec<Case<'_>> = vec![
            ("Retain", "Retain", 0, vec![], None),
            ("Retain", "Retain", 5, vec![], None),
            ("Retain", "Retain", 0, vec![by_set()], Some(vec![])),
            ("Retain", "Retain", 5, vec![by_pod(5)], Some(vec![])),
            ("Retain", "Retain", 0, vec![other()], None),
            ("Delete", "Retain", 0, vec![], Some(vec![by_set()])),
            ("Delete", "Retain", 0, vec![by_set()], None),
            ("Delete", "Retain", 5, vec![by_set()], None),
            (
                "Delete",
                "Retain",
                0,
                vec![other()],
                Some(vec![other(), by_set()]),
            ),
            ("Retain", "Delete", 0, vec![], None),
            ("Retain", "Delete", 5, vec![], Some(vec![by_pod(5)])),
            ("Retain", "Delete", 5, vec![by_pod(5)], None),
            // Scaled up again before the pod was removed.
            ("Retain", "Delete", 2, vec![by_pod(2)], Some(vec![])),
            ("Delete", "Delete", 0, vec![], Some(vec![by_set()])),
            ("Delete", "Delete", 5, vec![by_set()], Some(vec![by_pod(5)])),
            ("Delete", "Delete", 2, vec![by_pod(2)], Some(vec![by_set()])),
            ("Delete", "Delete", 0, vec![operator()], None),
        ];
        for (deleted, scaled, ordinal, before, after) in cases {
            let set = policy(deleted, scaled);
            let claim: PersistentVolumeClaim = serde_json::from_value(
                json!({"metadata": {"name": "data", "ownerReferences": before}}),
            )
            .unwrap();
            let pod = crate::pods::tests::pod(&format!("db-{ordinal}"), true);
            let got = owners_of(&set, ordinal, &claim, Some(&pod));
            let got = got.map(|owners| serde_json::to_value(owners).unwrap());
            assert_eq!(
                got,
                after.clone().map(Value::from),
                "{deleted} {scaled} {ordinal} {before:?}"
            );
        }
    }

    #[test]
    fn a_claim_of_an_earlier_pod_is_not_relied_on() {
        for (meta, expect) in [
            (json!({}), false),
            (json!({"deletionTimestamp": "2026-01-01T00:00:00Z"}), true),
            (
                json!({"ownerReferences": [{"apiVersion": "v1", "kind": "Pod", "name": "db-1", "uid": "x"}]}),
                true,
            ),
            (
                json!({"ownerReferences": [{"apiVersion": "v1", "kind": "Pod", "name": "db-2", "uid": "x"}]}),
                false,
            ),
            (
                json!({"ownerReferences": [{"apiVersion": "apps/v1", "kind": "StatefulSet", "name": "db", "uid": "x"}]}),
                false,
            ),
        ] {
            let claim = serde_json::from_value(json!({"metadata": meta})).unwrap();
            assert_eq!(is_going(&claim, "db-1"), expect, "{meta}");
        }
    }
}
