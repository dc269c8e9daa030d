//! Quotas for a namespace's `wasi:keyvalue` buckets. A ResourceQuota sets the limit, and the bucket
//! writes enforce it exactly. The usage in the quota's status is recounted with the rest of the
//! status and may be a minute old.

use std::collections::BTreeMap;

use euston_api::keyvalue::{QUOTA_BYTES, QUOTA_KEYS};
use euston_api::quantity::{Format, Quantity, parse_value};
use euston_model::buckets::{NamespaceUsage, total};
use k8s_openapi::api::core::v1::ResourceQuota;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity as ApiQuantity;

use crate::storage::Limits;

/// The limits without a quota. Some are needed because every server holds the data in memory.
const UNLESS_TOLD: Limits = Limits {
    keys: 100_000,
    bytes: 64 << 20,
};

/// The lowest limits among these quotas.
pub(super) fn limits<'a>(quotas: impl Iterator<Item = &'a ResourceQuota> + Clone) -> Limits {
    let least = |name: &str| {
        let hard = quotas
            .clone()
            .filter_map(|quota| quota.spec.as_ref()?.hard.as_ref());
        let bounds = hard.filter_map(|hard| parse_value(hard.get(name)?));
        bounds.min().map(|bound| u64::try_from(bound).unwrap_or(0))
    };
    Limits {
        keys: least(QUOTA_KEYS).unwrap_or(UNLESS_TOLD.keys),
        bytes: least(QUOTA_BYTES).unwrap_or(UNLESS_TOLD.bytes),
    }
}

/// Whether the quota limits buckets.
pub(super) fn bounded(quota: &ResourceQuota) -> bool {
    let hard = quota.spec.as_ref().and_then(|spec| spec.hard.as_ref());
    hard.is_some_and(|hard| hard.contains_key(QUOTA_KEYS) || hard.contains_key(QUOTA_BYTES))
}

/// Writes the buckets' usage into the entries that the quota's status has for it.
pub(super) fn report(used: &mut BTreeMap<String, ApiQuantity>, ledger: &NamespaceUsage) {
    let all = total(ledger);
    for (name, amount, format) in [
        (QUOTA_KEYS, all.keys, Format::DecimalSi),
        (QUOTA_BYTES, all.bytes, Format::BinarySi),
    ] {
        if let Some(shown) = used.get_mut(name) {
            let amount = amount.try_into().unwrap_or(i64::MAX);
            *shown = Quantity::from_value(amount, format).to_api();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn the_least_of_the_quotas_counts() {
        let quota = |hard: serde_json::Value| -> ResourceQuota {
            serde_json::from_value(json!({ "spec": { "hard": hard } })).unwrap()
        };
        for (quotas, expect) in [
            (vec![], (100_000, 64 << 20)),
            (vec![quota(json!({ "pods": "1" }))], (100_000, 64 << 20)),
            (
                vec![
                    quota(json!({ QUOTA_BYTES: "1Gi" })),
                    quota(json!({ QUOTA_BYTES: "2Gi", QUOTA_KEYS: "5k" })),
                ],
                (5_000, 1 << 30),
            ),
        ] {
            let limits = limits(quotas.iter());
            assert_eq!((limits.keys, limits.bytes), expect);
        }
    }
}
