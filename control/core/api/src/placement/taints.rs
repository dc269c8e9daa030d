//! Taints and tolerations:
//! <https://kubernetes.io/docs/concepts/scheduling-eviction/taint-and-toleration/>.

use k8s_openapi::api::core::v1::{Taint, Toleration};

/// Whether one of `tolerations` tolerates `taint`.
pub fn is_tolerated(taint: &Taint, tolerations: &[Toleration]) -> bool {
    tolerations.iter().any(|t| tolerates(t, taint))
}

/// Whether `toleration` matches `taint`, regardless of `tolerationSeconds`.
pub fn tolerates(toleration: &Toleration, taint: &Taint) -> bool {
    let effect = toleration.effect.as_deref().unwrap_or_default();
    if !effect.is_empty() && effect != taint.effect {
        return false;
    }
    let key = toleration.key.as_deref().unwrap_or_default();
    if !key.is_empty() && key != taint.key {
        return false;
    }
    let number = |s: &str| s.parse::<i64>().ok();
    let value = taint.value.as_deref().unwrap_or_default();
    let wanted = toleration.value.as_deref().unwrap_or_default();
    match toleration.operator.as_deref() {
        Some("Exists") => true,
        // An empty key with Equal matches nothing; validation refuses it too.
        None | Some("" | "Equal") => !key.is_empty() && wanted == value,
        Some("Gt") => number(value)
            .zip(number(wanted))
            .is_some_and(|(a, b)| a > b),
        Some("Lt") => number(value)
            .zip(number(wanted))
            .is_some_and(|(a, b)| a < b),
        Some(_) => false,
    }
}
