//! The size limits that ResourceQuotas set for a namespace's databases and their events.

use std::sync::Arc;

use euston_api::quantity::parse_value;
use euston_data::names::QUOTA_BYTES;
use euston_knative::eventing;
use k8s_openapi::api::core::v1::ResourceQuota;

/// Scopes select pods and claims, so a quota with scopes does not apply.
fn hard_limit(quota: &ResourceQuota, resource: &str) -> Option<i64> {
    let spec = quota.spec.as_ref();
    let spec = spec.filter(|spec| spec.scopes.is_none() && spec.scope_selector.is_none())?;
    parse_value(spec.hard.as_ref()?.get(resource)?)
}

/// The lowest limit.
pub(crate) fn namespace_bytes_max(quotas: &[Arc<ResourceQuota>]) -> Option<u64> {
    let limits = quotas
        .iter()
        .filter_map(|quota| hard_limit(quota, QUOTA_BYTES));
    limits.min().map(|bytes| u64::try_from(bytes).unwrap_or(0))
}

/// What the namespace's backlogs leave of the lowest limit on events, as of the quotas' statuses.
pub(crate) fn event_bytes_left(quotas: &[Arc<ResourceQuota>]) -> u64 {
    let left = quotas.iter().filter_map(|quota| {
        let hard = hard_limit(quota, eventing::QUOTA_BYTES)?;
        let used = quota
            .status
            .as_ref()
            .and_then(|status| parse_value(status.used.as_ref()?.get(eventing::QUOTA_BYTES)?));
        Some(u64::try_from(hard.saturating_sub(used.unwrap_or(0))).unwrap_or(0))
    });
    left.min().unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn the_lowest_unscoped_quota_applies() {
        let quota = |spec: Value| Arc::new(serde_json::from_value(json!({"spec": spec})).unwrap());
        let quotas = [
            quota(json!({"hard": {"pods": "1"}})),
            quota(json!({"hard": {QUOTA_BYTES: "1"}, "scopes": ["BestEffort"]})),
            quota(json!({"hard": {QUOTA_BYTES: "2Mi"}})),
            quota(json!({"hard": {QUOTA_BYTES: "1Mi"}})),
        ];
        assert_eq!(namespace_bytes_max(&quotas[..2]), None);
        assert_eq!(namespace_bytes_max(&quotas), Some(1 << 20));
    }
}
