//! Validation of the annotations that name a pod's databases.

use euston_api::field::{ErrorList, Path};
use euston_data::names::{APPLICATION_ANNOTATION, Bindings, LOCAL_ANNOTATION, SHARED_ANNOTATION};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

/// Validates the metadata of a pod or a pod template. `path` is that of its annotations.
pub(crate) fn validate(meta: &ObjectMeta, path: &Path, errors: &mut ErrorList) {
    if let Some(Err(error)) = meta.annotations.as_ref().map(Bindings::of) {
        errors.broken(path.clone(), error.to_string());
    }
}

/// They grant the pod's node access to the databases, so they cannot change in a pod.
pub(crate) fn validate_update(new: &ObjectMeta, old: &ObjectMeta, errors: &mut ErrorList) {
    for key in [APPLICATION_ANNOTATION, SHARED_ANNOTATION, LOCAL_ANNOTATION] {
        let [new, old] = [new, old].map(|meta| meta.annotations.as_ref()?.get(key));
        if new != old {
            let path = Path::new("metadata").child("annotations").key(key);
            errors.forbidden(
                path,
                "cannot be added, changed or removed in an existing pod",
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use euston_model::strategy::Strategy;
    use k8s_openapi::api::core::v1::Pod;
    use serde_json::{Value, json};

    use super::*;
    use crate::core::pod::PodStrategy;

    fn pod(annotations: &Value) -> Pod {
        let spec = json!({"containers": [{"name": "a", "image": "a:v1"}]});
        let pod = json!({"metadata": {"annotations": annotations}, "spec": spec});
        euston_json::from_value(&pod).unwrap()
    }

    #[test]
    fn a_pods_annotations_are_valid_and_do_not_change() {
        let shop = pod(&json!({APPLICATION_ANNOTATION: "shop"}));
        assert!(PodStrategy.validate_create(&shop).is_empty());
        let invalid = pod(&json!({SHARED_ANNOTATION: "default=bank.default"}));
        assert_eq!(PodStrategy.validate_create(&invalid).len(), 1);
        for (annotations, errors) in [
            (json!({APPLICATION_ANNOTATION: "shop", "note": "a"}), 0),
            (json!({APPLICATION_ANNOTATION: "bank"}), 1),
            (json!({}), 1),
        ] {
            let new = pod(&annotations);
            assert_eq!(PodStrategy.validate_update(&new, &shop).len(), errors);
            let of_status = PodStrategy.validate_status_update(&new, &shop);
            assert_eq!(of_status.len(), errors);
        }
    }
}
