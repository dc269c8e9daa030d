//! The identity of a StatefulSet replica: its ordinal and everything derived from it. Does no I/O.
//!
//! See <https://kubernetes.io/docs/concepts/workloads/controllers/statefulset/#pod-identity>.

use std::collections::BTreeMap;

use euston_api::labels::{CONTROLLER_REVISION_HASH, POD_INDEX, STATEFUL_SET_POD_NAME};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{PersistentVolumeClaimVolumeSource, Pod, PodTemplateSpec, Volume};

use super::claims;
use crate::podcontrol;

fn name(set: &StatefulSet) -> &str {
    set.metadata.name.as_deref().unwrap_or_default()
}

/// The ordinals that the set wants to have.
pub(super) fn ordinals(set: &StatefulSet) -> std::ops::Range<i32> {
    let start = set.spec.ordinals.as_ref().and_then(|o| o.start);
    let start = start.unwrap_or_default().max(0);
    start..start.saturating_add(set.spec.replicas.unwrap_or(1).max(0))
}

pub(super) fn pod_name(set: &StatefulSet, ordinal: i32) -> String {
    format!("{}-{ordinal}", name(set))
}

/// The ordinal in a pod's name; `None` if the pod cannot be one of this set.
pub(super) fn ordinal(set: &StatefulSet, pod_name: &str) -> Option<i32> {
    let digits = pod_name.strip_prefix(name(set))?.strip_prefix('-')?;
    let ordinal: i32 = digits.parse().ok()?;
    // `+1` and `01` parse as numbers but are different names.
    (ordinal >= 0 && ordinal.to_string() == digits).then_some(ordinal)
}

/// The revision that a pod was made from.
pub(super) fn revision(pod: &Pod) -> Option<&str> {
    let labels = pod.metadata.labels.as_ref()?;
    labels.get(CONTROLLER_REVISION_HASH).map(String::as_str)
}

fn own_labels(set: &StatefulSet, ordinal: i32) -> [(String, String); 2] {
    [
        (STATEFUL_SET_POD_NAME.to_owned(), pod_name(set, ordinal)),
        (POD_INDEX.to_owned(), ordinal.to_string()),
    ]
}

/// The identity labels that a pod lacks because it was adopted or edited.
pub(super) fn missing_labels(
    set: &StatefulSet,
    ordinal: i32,
    pod: &Pod,
) -> BTreeMap<String, String> {
    let has = pod.metadata.labels.as_ref();
    let lacks = |name: &String, value: &String| has.and_then(|l| l.get(name)) != Some(value);
    own_labels(set, ordinal)
        .into_iter()
        .filter(|(name, value)| lacks(name, value))
        .collect()
}

/// The pod of that ordinal, made from the template of a revision.
pub(super) fn pod(
    set: &StatefulSet,
    ordinal: i32,
    revision: &str,
    template: PodTemplateSpec,
) -> Pod {
    let mut pod = podcontrol::pod(set, template);
    let name = pod_name(set, ordinal);
    let labels = pod.metadata.labels.get_or_insert_default();
    labels.extend(own_labels(set, ordinal));
    labels.insert(CONTROLLER_REVISION_HASH.to_owned(), revision.to_owned());
    let spec = pod.spec.get_or_insert_default();
    spec.hostname = Some(name.clone());
    spec.subdomain = set.spec.service_name.clone().filter(|s| !s.is_empty());
    let volumes = spec.volumes.get_or_insert_default();
    for claim in set.spec.volume_claim_templates.iter().flatten() {
        let volume = claim.metadata.name.clone().unwrap_or_default();
        // A claim takes the place of a volume of its name.
        volumes.retain(|other| other.name != volume);
        volumes.push(Volume {
            persistent_volume_claim: Some(PersistentVolumeClaimVolumeSource {
                claim_name: claims::name(claim, &name),
                read_only: None,
            }),
            name: volume,
            ..Volume::default()
        });
    }
    if volumes.is_empty() {
        spec.volumes = None;
    }
    pod.metadata.name = Some(name);
    pod
}

#[cfg(test)]
mod tests {
    use super::super::testing::set;
    use super::*;
    use serde_json::{Value, json};

    #[test]
    fn ordinals_are_read_from_names() {
        for (name, expect) in [
            ("db-0", Some(0)),
            ("db-12", Some(12)),
            ("db-01", None),
            ("db-+1", None),
            ("db--1", None),
            ("db-", None),
            ("db", None),
            ("db-x", None),
            ("db-1-2", None),
            ("other-1", None),
            ("db-99999999999", None),
        ] {
            assert_eq!(ordinal(&set(json!({})), name), expect, "{name}");
        }
    }

    #[test]
    fn the_wanted_ordinals_follow_start_and_replicas() {
        for (spec, expect) in [
            (json!({}), 0..3),
            (json!({"replicas": 0}), 0..0),
            (json!({"replicas": 2, "ordinals": {"start": 5}}), 5..7),
            (json!({"replicas": -1}), 0..0),
            (
                json!({"replicas": 5, "ordinals": {"start": i32::MAX}}),
                i32::MAX..i32::MAX,
            ),
        ] {
            assert_eq!(ordinals(&set(spec.clone())), expect, "{spec}");
        }
    }

    #[test]
    fn a_pod_has_its_name_host_labels_and_claims() {
        let set =
            set(json!({"volumeClaimTemplates": [{"metadata": {"name": "data"}, "spec": {}}]}));
        let mut template = set.spec.template.clone();
        template.spec.as_mut().unwrap().volumes = serde_json::from_value(json!([
            {"name": "data", "emptyDir": {}}, {"name": "tmp", "emptyDir": {}},
        ]))
        .unwrap();
        let pod = serde_json::to_value(pod(&set, 2, "db-abc", template)).unwrap();
        for (pointer, expect) in [
            ("/metadata/name", json!("db-2")),
            ("/metadata/generateName", json!("db-")),
            (
                "/metadata/labels",
                json!({
                    "app": "db", "statefulset.kubernetes.io/pod-name": "db-2",
                    "apps.kubernetes.io/pod-index": "2", "controller-revision-hash": "db-abc",
                }),
            ),
            ("/metadata/ownerReferences/0/kind", json!("StatefulSet")),
            ("/spec/hostname", json!("db-2")),
            ("/spec/subdomain", json!("db")),
            (
                "/spec/volumes",
                json!([
                    {"name": "tmp", "emptyDir": {}},
                    {"name": "data", "persistentVolumeClaim": {"claimName": "data-db-2"}},
                ]),
            ),
        ] {
            assert_eq!(
                pod.pointer(pointer).unwrap_or(&Value::Null),
                &expect,
                "{pointer}"
            );
        }
    }

    #[test]
    fn an_adopted_pod_gets_what_it_lacks() {
        let set = set(json!({}));
        let mut adopted = Pod::default();
        assert_eq!(missing_labels(&set, 1, &adopted).len(), 2);
        adopted.metadata.labels = Some(own_labels(&set, 1).into());
        assert!(missing_labels(&set, 1, &adopted).is_empty());
        assert_eq!(missing_labels(&set, 2, &adopted).len(), 2);
    }
}
