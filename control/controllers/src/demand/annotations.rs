//! Annotations of a Deployment that tune the autoscaler. Those of Knative
//! (<https://knative.dev/docs/serving/autoscaling/kpa-specific/>) mean the same on any Deployment.

pub(crate) const PANIC_WINDOW: &str = "autoscaling.knative.dev/panic-window-percentage";
pub(crate) const PANIC_THRESHOLD: &str = "autoscaling.knative.dev/panic-threshold-percentage";
pub(crate) const DOWN_DELAY: &str = "autoscaling.knative.dev/scale-down-delay";
pub(crate) const RETENTION: &str = "autoscaling.knative.dev/scale-to-zero-pod-retention-period";
pub(crate) const ACTIVATION: &str = "autoscaling.knative.dev/activation-scale";
pub(crate) const METRIC: &str = "autoscaling.knative.dev/metric";
/// Knative has these two only as keys of `config-autoscaler`.
pub(crate) const UP_RATE: &str = "euston.dev/max-scale-up-rate";
pub(crate) const DOWN_RATE: &str = "euston.dev/max-scale-down-rate";
