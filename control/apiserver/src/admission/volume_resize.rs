//! PersistentVolumeClaimResize: a claim can grow only if its class allows volume expansion. Follows
//! <https://kubernetes.io/docs/concepts/storage/persistent-volumes/#expanding-persistent-volumes-claims>.

use euston_api::volumes::{claim_class, claim_size};
use euston_model::error::Result;
use euston_model::kind::Part;
use euston_model::object::AnyObject;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use k8s_openapi::api::storage::v1::StorageClass;

use super::plugin::{Lookup, Plugin, Request};

/// Rejects the expansion of a claim whose class does not allow it.
pub struct VolumeResize {
    /// The classes.
    pub classes: Lookup<StorageClass>,
}

impl Plugin for VolumeResize {
    fn validate(&self, request: &Request<'_>, object: &dyn AnyObject) -> Result<()> {
        let claim = object.as_any().downcast_ref::<PersistentVolumeClaim>();
        let old = request.old.and_then(|old| old.as_any().downcast_ref());
        let (Some(claim), Some(old), Part::Main) = (claim, old, request.part) else {
            return Ok(());
        };
        if claim_size(claim) <= claim_size(old) {
            return Ok(());
        }
        let class = self.classes.get(claim_class(old));
        if class.is_some_and(|class| class.allow_volume_expansion == Some(true)) {
            return Ok(());
        }
        let why = "only dynamically provisioned pvc can be resized and the storageclass that provisions the pvc must support resize";
        Err(request.forbidden(object, why))
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{lookup, row};
    use super::*;
    use serde_json::json;

    #[test]
    fn a_claim_grows_if_its_class_lets_it() {
        let class = |name: &str, grows: bool| json!({"metadata": {"name": name}, "provisioner": "p", "allowVolumeExpansion": grows});
        let plugin = VolumeResize {
            classes: lookup(
                "storage.k8s.io",
                "storageclasses",
                &[class("soft", true), class("hard", false)],
            ),
        };
        let row = row("", "persistentvolumeclaims");
        let claim = |class: &str, size: &str| -> PersistentVolumeClaim {
            let spec =
                json!({"storageClassName": class, "resources": {"requests": {"storage": size}}});
            serde_json::from_value(json!({"metadata": {"name": "c"}, "spec": spec})).unwrap()
        };
        let check = |class: &str, size: &str, expect: bool| {
            let old = claim(class, "1Gi");
            let request = Request::update(row.resource(), Part::Main, &old);
            let done = plugin.validate(&request, &claim(class, size));
            assert_eq!(done.is_ok(), expect, "{class} {size}");
        };
        check("soft", "2Gi", true);
        check("hard", "2Gi", false);
        check("none", "2Gi", false);
        check("", "2Gi", false);
        check("hard", "1024Mi", true);
        check("hard", "1Mi", true);
    }
}
