//! The updates that continue while the store exceeds its quota.

use euston_model::kind::Part;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

/// What such an update may add to an object: a final status with termination messages, and its field manager.
const GROWTH_BYTES_MAX: usize = 16 << 10;

/// Whether a deletion may be waiting for this update: it removes a finalizer or an owner, or writes a subresource of a
/// terminating object.
pub(super) fn advances_deletion(
    old: &ObjectMeta,
    new: &ObjectMeta,
    part: Part,
    growth_bytes: usize,
) -> bool {
    let finalizers = |meta: &ObjectMeta| meta.finalizers.as_ref().map_or(0, Vec::len);
    let owners = |meta: &ObjectMeta| meta.owner_references.as_ref().map_or(0, Vec::len);
    let releases = finalizers(new) < finalizers(old) || owners(new) < owners(old);
    let reports = old.deletion_timestamp.is_some() && part != Part::Main;
    (releases || reports) && growth_bytes <= GROWTH_BYTES_MAX
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    #[test]
    fn only_small_steps_of_a_deletion_are_exempt() {
        let check = |old: &Value, new: &Value, part, growth, expect| {
            let meta = |value: &Value| serde_json::from_value(value.clone()).unwrap();
            let found = advances_deletion(&meta(old), &meta(new), part, growth);
            assert_eq!(found, expect, "{old} {new} {growth}");
        };
        let plain = &json!({});
        let held = &json!({"finalizers": ["a/b"]});
        let owner = json!({"apiVersion": "v1", "kind": "Pod", "name": "a", "uid": "1"});
        let owned = &json!({"ownerReferences": [owner]});
        let terminating = &json!({"deletionTimestamp": "2026-01-01T00:00:00Z"});
        check(held, plain, Part::Main, 0, true);
        check(owned, plain, Part::Main, 0, true);
        check(terminating, terminating, Part::Status, 500, true);
        check(held, plain, Part::Main, GROWTH_BYTES_MAX + 1, false);
        check(plain, held, Part::Main, 0, false);
        check(plain, plain, Part::Status, 0, false);
        check(terminating, terminating, Part::Main, 0, false);
    }
}
