//! Checks a write against its namespace's quotas and computes their new usage. Does no I/O.

use std::collections::BTreeMap;

use euston_api::quantity::Quantity;
use euston_kinds::common::pod_totals::{Amounts, parsed};
use k8s_openapi::api::core::v1::ResourceQuota;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity as ApiQuantity;

use super::measure::ObjectUsage;

/// An object before and after a write. `old` is `None` on creation, and `new` on deletion.
pub(super) struct Step {
    pub(super) old: Option<ObjectUsage>,
    pub(super) new: Option<ObjectUsage>,
    /// False for a write that only reports existing state, which must not be rejected.
    pub(super) may_be_refused: bool,
}

/// The change in a quota's usage, by resource. Negative amounts are released.
fn difference(step: &Step, quota: &ResourceQuota) -> Amounts {
    let default = Default::default();
    let spec = quota.spec.as_ref().unwrap_or(&default);
    let counted = |measured: &Option<ObjectUsage>| match measured {
        Some(measured) if measured.is_within(spec) => measured.usage.clone(),
        _ => Amounts::new(),
    };
    let (old, mut new) = (counted(&step.old), counted(&step.new));
    for (name, amount) in old {
        let rest = new.remove(&name).unwrap_or(Quantity::ZERO).minus(amount);
        new.insert(name, rest);
    }
    let bounded = quota.status.as_ref().and_then(|s| s.hard.as_ref());
    new.retain(|name, amount| {
        !amount.is_zero() && bounded.is_some_and(|hard| hard.contains_key(name))
    });
    new
}

/// The new usage of each affected quota, by its index in `quotas`.
///
/// # Errors
/// Kubernetes' message if a quota rejects the write.
pub(super) fn charge<'a>(
    step: &Step,
    quotas: impl Iterator<Item = &'a ResourceQuota>,
) -> Result<BTreeMap<usize, BTreeMap<String, ApiQuantity>>, String> {
    let mut changed = BTreeMap::new();
    for (place, quota) in quotas.enumerate() {
        if let Some(used) = charge_one(step, quota)? {
            changed.insert(place, used);
        }
    }
    Ok(changed)
}

fn charge_one(
    step: &Step,
    quota: &ResourceQuota,
) -> Result<Option<BTreeMap<String, ApiQuantity>>, String> {
    let name = quota.metadata.name.as_deref().unwrap_or_default();
    let default = Default::default();
    let status = quota.status.as_ref().unwrap_or(&default);
    let hard = parsed(status.hard.as_ref());
    let used = parsed(status.used.as_ref());
    if let (None, Some(new), true) = (&step.old, &step.new, step.may_be_refused) {
        let spec = quota.spec.as_ref();
        let about = spec.is_some_and(|spec| new.is_within(spec));
        if about && let Some(missing) = new.missing(hard.keys()) {
            return Err(format!("failed quota: {name}: must specify {missing}"));
        }
    }
    let difference = difference(step, quota);
    if difference.is_empty() {
        return Ok(None);
    }
    let after = |name: &String, more: &Quantity| {
        used.get(name)
            .copied()
            .unwrap_or(Quantity::ZERO)
            .plus(*more)
    };
    let exceeded: Vec<&String> = difference
        .iter()
        .filter(|(name, more)| {
            let bound = hard.get(*name).copied().unwrap_or(Quantity::ZERO);
            !more.is_negative() && after(name, more) > bound
        })
        .map(|(name, _)| name)
        .collect();
    if step.may_be_refused && !exceeded.is_empty() {
        let shown = |amounts: &Amounts| {
            let each = exceeded.iter().map(|name| {
                let amount = amounts.get(*name).copied().unwrap_or(Quantity::ZERO);
                format!("{name}={amount}")
            });
            each.collect::<Vec<_>>().join(",")
        };
        return Err(format!(
            "exceeded quota: {name}, requested: {}, used: {}, limited: {}",
            shown(&difference),
            shown(&used),
            shown(&hard)
        ));
    }
    let mut total = status.used.clone().unwrap_or_default();
    for (name, more) in &difference {
        // Usage that was never counted must not make the total negative.
        let after = after(name, more);
        let after = if after.is_negative() {
            Quantity::ZERO
        } else {
            after
        };
        total.insert(name.clone(), after.to_api());
    }
    Ok(Some(total))
}

/// The entries of `usage` that `hard` limits, with zero for unused resources.
pub(super) fn masked(
    usage: &Amounts,
    hard: &BTreeMap<String, ApiQuantity>,
) -> BTreeMap<String, ApiQuantity> {
    hard.keys()
        .map(|name| {
            let amount = usage.get(name).copied().unwrap_or(Quantity::ZERO);
            (name.clone(), amount.to_api())
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::super::super::testing::row;
    use super::super::measure::measure;
    use super::*;
    use k8s_openapi::api::core::v1::Pod;
    use serde_json::{Value, json};

    fn pod(value: &Value) -> ObjectUsage {
        let row = row("", "pods");
        let pod: Pod = serde_json::from_value(value.clone()).unwrap();
        measure(&row.resource().kind.names, &pod)
    }

    fn quota(name: &str, hard: Value, used: Value) -> ResourceQuota {
        let quota = json!({
            "metadata": {"name": name}, "spec": {"hard": hard}, "status": {"hard": hard, "used": used},
        });
        serde_json::from_value(quota).unwrap()
    }

    fn asking(cpu: &str) -> Value {
        json!({"spec": {"containers": [{"name": "a", "resources": {"requests": {"cpu": cpu}}}]}})
    }

    fn check(step: &Step, quotas: &[ResourceQuota], expected: Result<Value, &str>) {
        let result = charge(step, quotas.iter());
        let found = result.map(|changed| json!(changed));
        assert_eq!(found, expected.map_err(str::to_owned));
    }

    fn creation(value: &Value) -> Step {
        Step {
            old: None,
            new: Some(pod(value)),
            may_be_refused: true,
        }
    }

    #[test]
    fn a_creation_is_charged_or_refused() {
        let q = |used: Value| [quota("q", json!({"pods": "2", "cpu": "1"}), used)];
        check(
            &creation(&asking("500m")),
            &q(json!({"pods": "1", "cpu": "250m"})),
            Ok(json!({"0": {"pods": "2", "cpu": "750m"}})),
        );
        check(
            &creation(&asking("500m")),
            &q(json!({})),
            Ok(json!({"0": {"pods": "1", "cpu": "500m"}})),
        );
        check(
            &creation(&asking("900m")),
            &q(json!({"pods": "1", "cpu": "250m"})),
            Err("exceeded quota: q, requested: cpu=900m, used: cpu=250m, limited: cpu=1"),
        );
        check(
            &creation(&asking("2")),
            &q(json!({"pods": "2", "cpu": "0"})),
            Err(
                "exceeded quota: q, requested: cpu=2,pods=1, used: cpu=0,pods=2, limited: cpu=1,pods=2",
            ),
        );
        check(
            &creation(&json!({"spec": {"containers": [{"name": "main"}]}})),
            &q(json!({})),
            Err("failed quota: q: must specify cpu for: main"),
        );
        check(
            &creation(&asking("1")),
            &[quota("q", json!({"secrets": "0"}), json!({}))],
            Ok(json!({})),
        );
    }

    #[test]
    fn every_quota_of_the_namespace_counts() {
        let quotas = [
            quota("a", json!({"pods": "9"}), json!({"pods": "1"})),
            quota("b", json!({"secrets": "9"}), json!({"secrets": "1"})),
            quota("c", json!({"count/pods": "9"}), json!({"count/pods": "4"})),
        ];
        check(
            &creation(&asking("1")),
            &quotas,
            Ok(json!({"0": {"pods": "2"}, "2": {"count/pods": "5"}})),
        );
    }

    #[test]
    fn what_ends_gives_back() {
        let quotas = [quota(
            "q",
            json!({"pods": "1", "cpu": "1", "count/pods": "9"}),
            json!({"pods": "1", "cpu": "2", "count/pods": "1"}),
        )];
        let mut ended = asking("1500m");
        ended["status"] = json!({"phase": "Succeeded"});
        let step = |old: &Value, new: Option<&Value>| Step {
            old: Some(pod(old)),
            new: new.map(pod),
            may_be_refused: false,
        };
        check(
            &step(&asking("1500m"), Some(&ended)),
            &quotas,
            Ok(json!({"0": {"pods": "0", "cpu": "500m", "count/pods": "1"}})),
        );
        check(
            &step(&asking("1500m"), None),
            &quotas,
            Ok(json!({"0": {"pods": "0", "cpu": "500m", "count/pods": "0"}})),
        );
        check(
            &step(&ended, None),
            &quotas,
            Ok(json!({"0": {"pods": "1", "cpu": "2", "count/pods": "0"}})),
        );
        // Usage never goes below zero, and a release is never rejected.
        check(
            &step(&asking("3"), None),
            &quotas,
            Ok(json!({"0": {"pods": "0", "cpu": "0", "count/pods": "0"}})),
        );
        check(
            &step(&asking("1"), Some(&asking("2"))),
            &quotas,
            Ok(json!({"0": {"pods": "1", "cpu": "3", "count/pods": "1"}})),
        );
        check(
            &step(&asking("1"), Some(&asking("1"))),
            &quotas,
            Ok(json!({})),
        );
    }

    #[test]
    fn a_count_shows_what_is_bounded() {
        let usage = pod(&asking("1")).usage;
        let hard = quota("q", json!({"pods": "1", "secrets": "2"}), json!({}));
        let hard = hard.spec.unwrap().hard.unwrap();
        assert_eq!(
            json!(masked(&usage, &hard)),
            json!({"pods": "1", "secrets": "0"})
        );
    }
}
