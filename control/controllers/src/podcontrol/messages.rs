//! Event messages about created and deleted pods, in Kubernetes' wording.

use k8s_openapi::api::core::v1::ObjectReference;

/// A pod was created for `about`.
pub(super) fn created(about: &ObjectReference, pod: &str) -> String {
    of_replica(about, "create", pod).unwrap_or_else(|| format!("Created pod: {pod}"))
}

/// A pod of `about` was deleted.
pub(super) fn deleted(about: &ObjectReference, pod: &str) -> String {
    of_replica(about, "delete", pod).unwrap_or_else(|| format!("Deleted pod: {pod}"))
}

/// StatefulSets use a different wording.
fn of_replica(about: &ObjectReference, verb: &str, pod: &str) -> Option<String> {
    let owner = about.name.as_deref().unwrap_or_default();
    let has_names = about.kind.as_deref() == Some("StatefulSet");
    has_names.then(|| format!("{verb} Pod {pod} in StatefulSet {owner} successful"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_kind_speaks_as_in_kubernetes() {
        for (kind, expect) in [
            ("ReplicaSet", ["Created pod: a-0", "Deleted pod: a-0"]),
            (
                "StatefulSet",
                [
                    "create Pod a-0 in StatefulSet a successful",
                    "delete Pod a-0 in StatefulSet a successful",
                ],
            ),
        ] {
            let about = ObjectReference {
                kind: Some(kind.to_owned()),
                name: Some("a".to_owned()),
                ..ObjectReference::default()
            };
            assert_eq!([created(&about, "a-0"), deleted(&about, "a-0")], expect);
        }
    }
}
