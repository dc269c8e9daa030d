//! Helpers for PersistentVolumes and claims: their annotations, matching volumes to claims, and the
//! claims of a pod. Follows <https://kubernetes.io/docs/concepts/storage/persistent-volumes/>.

use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim, PodSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use crate::quantity::Quantity;
use crate::selector::LabelSelector;

/// The provisioner and CSI driver name for volumes that are directories on a node. Their
/// `volumeHandle` is the directory's name.
pub const LOCAL_PATH: &str = "local-path.euston.dev";
/// The volume attribute of [`LOCAL_PATH`] that names the node which has the data.
pub const LOCAL_PATH_NODE: &str = "node";
/// Finalizer: the node has not deleted the data yet.
pub const FINALIZER_LOCAL_PATH: &str = "local-path.euston.dev/data";
/// Finalizer: protects a claim that a pod uses.
pub const FINALIZER_CLAIM: &str = "kubernetes.io/pvc-protection";
/// Finalizer: protects a bound volume.
pub const FINALIZER_VOLUME: &str = "kubernetes.io/pv-protection";

/// Annotation on a claim: the node selected for its first pod.
pub const SELECTED_NODE: &str = "volume.kubernetes.io/selected-node";
/// Annotation on a claim: the provisioner that should create its volume.
pub const PROVISIONER: &str = "volume.kubernetes.io/storage-provisioner";
/// The same under its former name, which older provisioners look for.
pub const PROVISIONER_BETA: &str = "volume.beta.kubernetes.io/storage-provisioner";
/// Annotation on a volume: the provisioner that created it.
pub const PROVISIONED_BY: &str = "pv.kubernetes.io/provisioned-by";
/// Annotation on a claim: it has been bound.
pub const BIND_COMPLETED: &str = "pv.kubernetes.io/bind-completed";
/// Annotation on a claim or volume: a controller made the binding, not a user.
pub const BOUND_BY_CONTROLLER: &str = "pv.kubernetes.io/bound-by-controller";
/// The legacy annotation for the class of a claim or volume.
pub const CLASS_ANNOTATION: &str = "volume.beta.kubernetes.io/storage-class";

/// The provisioner of classes whose volumes are created manually.
pub const NO_PROVISIONER: &str = "kubernetes.io/no-provisioner";
/// `volumeBindingMode`: a claim gets its volume when its first pod gets its node.
pub const WAIT_FOR_FIRST_CONSUMER: &str = "WaitForFirstConsumer";

/// The value of an annotation, if present.
pub fn annotation<'a>(meta: &'a ObjectMeta, name: &str) -> Option<&'a str> {
    meta.annotations.as_ref()?.get(name).map(String::as_str)
}

fn class_of<'a>(meta: &'a ObjectMeta, field: Option<&'a String>) -> &'a str {
    annotation(meta, CLASS_ANNOTATION)
        .or(field.map(String::as_str))
        .unwrap_or_default()
}

/// The class that a claim names; empty for none.
pub fn claim_class(claim: &PersistentVolumeClaim) -> &str {
    let field = claim
        .spec
        .as_ref()
        .and_then(|s| s.storage_class_name.as_ref());
    class_of(&claim.metadata, field)
}

/// The class that a volume belongs to; empty for none.
pub fn volume_class(volume: &PersistentVolume) -> &str {
    let field = volume
        .spec
        .as_ref()
        .and_then(|s| s.storage_class_name.as_ref());
    class_of(&volume.metadata, field)
}

/// The class of an available, unclaimed volume, or `None` for any other volume. Empty if it has no
/// class.
pub fn free_class(volume: &PersistentVolume) -> Option<&str> {
    let phase = volume.status.as_ref().and_then(|s| s.phase.as_deref());
    let claimed = volume.spec.as_ref().is_some_and(|s| s.claim_ref.is_some());
    (phase == Some("Available") && !claimed).then(|| volume_class(volume))
}

/// A claim's storage request.
pub fn claim_size(claim: &PersistentVolumeClaim) -> Quantity {
    let resources = claim.spec.as_ref().and_then(|s| s.resources.as_ref());
    let wanted = resources.and_then(|r| r.requests.as_ref()?.get("storage"));
    wanted
        .and_then(|q| Quantity::from_api(q).ok())
        .unwrap_or(Quantity::ZERO)
}

/// A volume's capacity.
pub fn volume_size(volume: &PersistentVolume) -> Quantity {
    let capacity = volume.spec.as_ref().and_then(|s| s.capacity.as_ref());
    capacity
        .and_then(|c| Quantity::from_api(c.get("storage")?).ok())
        .unwrap_or(Quantity::ZERO)
}

/// Whether the volume's `claimRef` names this claim. A reference without a UID matches any claim of
/// that name.
pub fn is_for(volume: &PersistentVolume, claim: &PersistentVolumeClaim) -> bool {
    let Some(reference) = volume.spec.as_ref().and_then(|s| s.claim_ref.as_ref()) else {
        return false;
    };
    let uid = reference.uid.as_deref().unwrap_or_default();
    reference.name == claim.metadata.name
        && reference.namespace == claim.metadata.namespace
        && (uid.is_empty() || Some(uid) == claim.metadata.uid.as_deref())
}

/// The name of the node that has a volume's data, if that is a directory which [`LOCAL_PATH`] made.
pub fn local_path_node(volume: &PersistentVolume) -> Option<&str> {
    let csi = volume.spec.as_ref()?.csi.as_ref()?;
    if csi.driver != LOCAL_PATH {
        return None;
    }
    csi.volume_attributes
        .as_ref()?
        .get(LOCAL_PATH_NODE)
        .map(String::as_str)
}

/// Why a claim that names this volume cannot have it, in Kubernetes' words.
pub fn mismatch(volume: &PersistentVolume, claim: &PersistentVolumeClaim) -> Option<&'static str> {
    compare(volume, claim, true)
}

/// Compares classes only if `by_class`. A volume that was reserved for the claim by name may have
/// any class.
fn compare(
    volume: &PersistentVolume,
    claim: &PersistentVolumeClaim,
    by_class: bool,
) -> Option<&'static str> {
    let (Some(has), Some(wants)) = (&volume.spec, &claim.spec) else {
        return Some("it has no spec");
    };
    let attributes = |class: &Option<String>| class.clone().unwrap_or_default();
    let mode = |mode: &Option<String>| mode.clone().unwrap_or_else(|| "Filesystem".to_owned());
    let offered = has.access_modes.as_deref().unwrap_or_default();
    let mut wanted = wants.access_modes.iter().flatten();
    if volume_size(volume) < claim_size(claim) {
        Some("requested PV is too small")
    } else if by_class && volume_class(volume) != claim_class(claim) {
        Some("storageClassName does not match")
    } else if by_class
        && attributes(&has.volume_attributes_class_name)
            != attributes(&wants.volume_attributes_class_name)
    {
        Some("volumeAttributesClassName does not match")
    } else if mode(&has.volume_mode) != mode(&wants.volume_mode) {
        Some("incompatible volumeMode")
    } else if !wanted.all(|mode| offered.contains(mode)) {
        Some("incompatible accessMode")
    } else {
        None
    }
}

/// The best available volume for the claim: fewest access modes, then smallest, then first by name.
/// A volume that is [reserved for](is_for) the claim takes precedence.
pub fn best<'a, V>(
    claim: &PersistentVolumeClaim,
    volumes: impl IntoIterator<Item = &'a V>,
) -> Option<&'a V>
where
    V: AsRef<PersistentVolume> + 'a,
{
    let selector = claim.spec.as_ref().and_then(|s| s.selector.as_ref());
    // An absent selector matches any volume, and an invalid one none.
    let selector = match selector {
        Some(selector) => {
            LabelSelector::from_api(Some(selector)).unwrap_or(LabelSelector::nothing())
        }
        None => LabelSelector::everything(),
    };
    let suits = |volume: &PersistentVolume| {
        let phase = volume.status.as_ref().and_then(|s| s.phase.as_deref());
        let meant = is_for(volume, claim);
        let taken = volume.spec.as_ref().is_some_and(|s| s.claim_ref.is_some());
        volume.metadata.deletion_timestamp.is_none()
            && compare(volume, claim, !meant).is_none()
            && (meant
                || !taken
                    && phase == Some("Available")
                    && selector.matches_optional(volume.metadata.labels.as_ref()))
    };
    let rank = |volume: &PersistentVolume| {
        let modes = volume.spec.as_ref().and_then(|s| s.access_modes.as_ref());
        (
            !is_for(volume, claim),
            modes.map_or(0, Vec::len),
            volume_size(volume),
            volume.metadata.name.clone(),
        )
    };
    volumes
        .into_iter()
        .filter(|volume| suits((*volume).as_ref()))
        .min_by_key(|volume| rank((*volume).as_ref()))
}

/// A claim that a pod has.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PodClaim {
    /// The volume of the pod.
    pub volume: String,
    /// The claim in the pod's namespace.
    pub claim: String,
    /// Whether it is created for the pod and deleted with it.
    pub ephemeral: bool,
}

/// The name of an ephemeral volume's claim.
pub fn ephemeral_claim(pod: &str, volume: &str) -> String {
    format!("{pod}-{volume}")
}

/// The claims that the pod called `pod` has, in the order of its volumes.
pub fn pod_claims(pod: &str, spec: &PodSpec) -> Vec<PodClaim> {
    let claim_of = |volume: &k8s_openapi::api::core::v1::Volume| {
        let named = volume.persistent_volume_claim.as_ref();
        let claim = match named {
            Some(source) => source.claim_name.clone(),
            None => {
                volume.ephemeral.as_ref()?;
                ephemeral_claim(pod, &volume.name)
            }
        };
        Some(PodClaim {
            volume: volume.name.clone(),
            claim,
            ephemeral: named.is_none(),
        })
    };
    spec.volumes.iter().flatten().filter_map(claim_of).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};
    use std::sync::Arc;

    fn merge(into: &mut Value, from: &Value) {
        match (into, from) {
            (Value::Object(into), Value::Object(from)) => {
                for (key, value) in from {
                    merge(into.entry(key.clone()).or_insert(Value::Null), value);
                }
            }
            (into, from) => *into = from.clone(),
        }
    }

    fn volume(name: &str, change: Value) -> Arc<PersistentVolume> {
        let mut base = json!({
            "metadata": {"name": name},
            "spec": {"capacity": {"storage": "1Gi"}, "accessModes": ["ReadWriteOnce"], "storageClassName": "fast"},
            "status": {"phase": "Available"},
        });
        merge(&mut base, &change);
        Arc::new(serde_json::from_value(base).unwrap())
    }

    fn claim(change: Value) -> PersistentVolumeClaim {
        let mut base = json!({
            "metadata": {"name": "data", "namespace": "shop", "uid": "u1"},
            "spec": {"accessModes": ["ReadWriteOnce"], "storageClassName": "fast", "resources": {"requests": {"storage": "1Gi"}}},
        });
        merge(&mut base, &change);
        serde_json::from_value(base).unwrap()
    }

    #[test]
    fn the_volume_that_wastes_least_is_taken() {
        let size = |size: &str| json!({"spec": {"capacity": {"storage": size}}});
        let meant = |uid: &str| json!({"spec": {"capacity": {"storage": "9Gi"}, "claimRef": {"name": "data", "namespace": "shop", "uid": uid}}});
        let check =
            |case: &str, claimed: Value, volumes: &[(&str, Value)], expect: Option<&str>| {
                let volumes: Vec<_> = volumes.iter().map(|(n, v)| volume(n, v.clone())).collect();
                let found = best(&claim(claimed), &volumes);
                let name = found.and_then(|v| v.metadata.name.as_deref());
                assert_eq!(name, expect, "{case}");
            };
        let none = json!({});
        check(
            "the smallest that is large enough",
            none.clone(),
            &[("a", size("5Gi")), ("b", size("2Gi")), ("c", size("512Mi"))],
            Some("b"),
        );
        check(
            "the first of equals",
            none.clone(),
            &[("b", size("2Gi")), ("a", size("2Gi"))],
            Some("a"),
        );
        check(
            "fewer access modes before size",
            none.clone(),
            &[
                (
                    "a",
                    json!({"spec": {"accessModes": ["ReadWriteOnce", "ReadWriteMany"]}}),
                ),
                ("b", size("2Gi")),
            ],
            Some("b"),
        );
        check(
            "what is meant for it comes first",
            none.clone(),
            &[("a", size("1Gi")), ("b", meant(""))],
            Some("b"),
        );
        check(
            "also by uid",
            none.clone(),
            &[("a", size("1Gi")), ("b", meant("u1"))],
            Some("b"),
        );
        check(
            "what was an earlier claim's does not",
            none.clone(),
            &[("b", meant("u0"))],
            None,
        );
        check(
            "what is meant for it may be of any class",
            json!({"spec": {"storageClassName": ""}}),
            &[("a", none.clone()), ("b", meant(""))],
            Some("b"),
        );
        check("too small", none.clone(), &[("a", size("1023Mi"))], None);
        check(
            "another class",
            json!({"spec": {"storageClassName": ""}}),
            &[("a", none.clone())],
            None,
        );
        check(
            "the class by annotation",
            json!({"metadata": {"annotations": {(CLASS_ANNOTATION): "slow"}}}),
            &[
                ("a", none.clone()),
                ("b", json!({"spec": {"storageClassName": "slow"}})),
            ],
            Some("b"),
        );
        check(
            "another mode",
            json!({"spec": {"volumeMode": "Block"}}),
            &[("a", none.clone())],
            None,
        );
        check(
            "a mode that it does not have",
            json!({"spec": {"accessModes": ["ReadWriteMany"]}}),
            &[("a", none.clone())],
            None,
        );
        check(
            "on its way out",
            none.clone(),
            &[(
                "a",
                json!({"metadata": {"deletionTimestamp": "2026-01-01T00:00:00Z"}}),
            )],
            None,
        );
        check(
            "not free",
            none.clone(),
            &[("a", json!({"status": {"phase": "Released"}}))],
            None,
        );
        let ssd = json!({"spec": {"selector": {"matchLabels": {"disk": "ssd"}}}});
        check(
            "by selector",
            ssd.clone(),
            &[
                ("a", none.clone()),
                ("b", json!({"metadata": {"labels": {"disk": "ssd"}}})),
            ],
            Some("b"),
        );
        check("a selector that nothing matches", ssd, &[("a", none)], None);
    }

    #[test]
    fn a_volume_that_cannot_be_had_says_why() {
        let check = |claimed: Value, expect: Option<&str>| {
            assert_eq!(
                mismatch(&volume("pv", json!({})), &claim(claimed.clone())),
                expect,
                "{claimed}"
            );
        };
        check(json!({}), None);
        check(
            json!({"spec": {"resources": {"requests": {"storage": "2Gi"}}}}),
            Some("requested PV is too small"),
        );
        check(
            json!({"spec": {"storageClassName": "slow"}}),
            Some("storageClassName does not match"),
        );
        check(
            json!({"spec": {"volumeAttributesClassName": "gold"}}),
            Some("volumeAttributesClassName does not match"),
        );
        check(
            json!({"spec": {"volumeMode": "Block"}}),
            Some("incompatible volumeMode"),
        );
        check(
            json!({"spec": {"accessModes": ["ReadOnlyMany"]}}),
            Some("incompatible accessMode"),
        );
    }

    #[test]
    fn a_pods_claims_are_those_it_names_and_those_made_for_it() {
        let spec: PodSpec = serde_json::from_value(json!({"containers": [], "volumes": [
            {"name": "a", "emptyDir": {}},
            {"name": "b", "persistentVolumeClaim": {"claimName": "data"}},
            {"name": "c", "ephemeral": {"volumeClaimTemplate": {"spec": {}}}},
        ]}))
        .unwrap();
        let claims = pod_claims("web", &spec);
        let claims: Vec<_> = claims
            .iter()
            .map(|c| (c.volume.as_str(), c.claim.as_str(), c.ephemeral))
            .collect();
        assert_eq!(claims, [("b", "data", false), ("c", "web-c", true)]);
    }
}
