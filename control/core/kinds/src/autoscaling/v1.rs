//! HorizontalPodAutoscalers in autoscaling/v1, which has fields only for CPU. Everything else is
//! kept in annotations, so that an update through v1 loses nothing. Follows
//! `pkg/apis/autoscaling/v1/conversion.go`.

use euston_model::version::{Aliases, Version};
use k8s_openapi::api::autoscaling::v1::{
    CrossVersionObjectReference, HorizontalPodAutoscaler, HorizontalPodAutoscalerSpec,
    HorizontalPodAutoscalerStatus,
};
use k8s_openapi::api::autoscaling::v2::{
    CrossVersionObjectReference as StoredReference, HorizontalPodAutoscaler as Stored,
    HorizontalPodAutoscalerSpec as StoredSpec, HorizontalPodAutoscalerStatus as StoredStatus,
    MetricSpec,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::annotations::{Behavior, Metric};
use super::cpu_utilization;

const METRICS: &str = "autoscaling.alpha.kubernetes.io/metrics";
const CURRENT_METRICS: &str = "autoscaling.alpha.kubernetes.io/current-metrics";
const CONDITIONS: &str = "autoscaling.alpha.kubernetes.io/conditions";
const BEHAVIOR: &str = "autoscaling.alpha.kubernetes.io/behavior";

/// Converts between autoscaling/v1 and the stored autoscaling/v2.
pub(super) struct V1;

impl Version for V1 {
    type Object = HorizontalPodAutoscaler;
    type Stored = Stored;

    fn to_stored(&self, scaler: HorizontalPodAutoscaler) -> Stored {
        let mut metadata = scaler.metadata;
        let spec = scaler.spec;
        let others: Option<Vec<Metric>> = take(&mut metadata, METRICS);
        let others = others.into_iter().flatten().map(MetricSpec::from);
        let mut metrics: Vec<MetricSpec> = others.collect();
        metrics.extend(spec.target_cpu_utilization_percentage.map(cpu_utilization));
        let behavior: Option<Behavior> = take(&mut metadata, BEHAVIOR);
        let behavior = behavior
            .filter(|b| *b != Behavior::default())
            .map(Into::into);
        let current_metrics: Option<Vec<Metric>> = take(&mut metadata, CURRENT_METRICS);
        let current_metrics = current_metrics.map(|m| m.into_iter().map(Into::into).collect());
        let conditions = take(&mut metadata, CONDITIONS);
        let target = spec.scale_target_ref;
        Stored {
            metadata,
            spec: StoredSpec {
                behavior,
                max_replicas: spec.max_replicas,
                metrics: Some(metrics).filter(|m| !m.is_empty()),
                min_replicas: spec.min_replicas,
                scale_target_ref: StoredReference {
                    api_version: target.api_version,
                    kind: target.kind,
                    name: target.name,
                },
            },
            status: scaler.status.map(|status| StoredStatus {
                conditions,
                current_metrics,
                current_replicas: Some(status.current_replicas),
                desired_replicas: status.desired_replicas,
                last_scale_time: status.last_scale_time,
                observed_generation: status.observed_generation,
            }),
        }
    }

    fn show_stored(&self, scaler: Stored) -> HorizontalPodAutoscaler {
        let mut metadata = scaler.metadata;
        for key in [METRICS, CURRENT_METRICS, CONDITIONS, BEHAVIOR] {
            let _: Option<serde::de::IgnoredAny> = take(&mut metadata, key);
        }
        let spec = scaler.spec;
        let metrics = spec.metrics.unwrap_or_default();
        let cpu = metrics.iter().find_map(cpu_percentage);
        let others = metrics.into_iter().filter(|m| cpu_percentage(m).is_none());
        let others: Vec<Metric> = others.map(Metric::from).collect();
        put(
            &mut metadata,
            METRICS,
            Some(others).filter(|m| !m.is_empty()),
        );
        put(&mut metadata, BEHAVIOR, spec.behavior.map(Behavior::from));
        let target = spec.scale_target_ref;
        let status = scaler.status.map(|status| {
            let current = status.current_metrics.unwrap_or_default();
            let cpu = (current.iter().filter_map(|m| m.resource.as_ref()))
                .filter(|r| r.name == "cpu")
                .find_map(|r| r.current.average_utilization);
            let current: Vec<Metric> = current.into_iter().map(Metric::from).collect();
            put(
                &mut metadata,
                CURRENT_METRICS,
                Some(current).filter(|m| !m.is_empty()),
            );
            put(&mut metadata, CONDITIONS, status.conditions);
            HorizontalPodAutoscalerStatus {
                current_cpu_utilization_percentage: cpu,
                current_replicas: status.current_replicas.unwrap_or_default(),
                desired_replicas: status.desired_replicas,
                last_scale_time: status.last_scale_time,
                observed_generation: status.observed_generation,
            }
        });
        HorizontalPodAutoscaler {
            metadata,
            spec: HorizontalPodAutoscalerSpec {
                max_replicas: spec.max_replicas,
                min_replicas: spec.min_replicas,
                scale_target_ref: CrossVersionObjectReference {
                    api_version: target.api_version,
                    kind: target.kind,
                    name: target.name,
                },
                target_cpu_utilization_percentage: cpu,
            },
            status,
        }
    }

    fn aliases(&self) -> Aliases {
        &[("spec.targetCPUUtilizationPercentage", "spec.metrics")]
    }
}

/// The percentage of the one metric that v1 has a field for.
fn cpu_percentage(metric: &MetricSpec) -> Option<i32> {
    let source = metric.resource.as_ref().filter(|r| r.name == "cpu")?;
    source.target.average_utilization
}

/// Removes and decodes an annotation. An invalid one counts as absent, because any client can write
/// annotations.
fn take<T: DeserializeOwned>(meta: &mut ObjectMeta, key: &str) -> Option<T> {
    let annotations = meta.annotations.as_mut()?;
    let text = annotations.remove(key);
    if annotations.is_empty() {
        meta.annotations = None;
    }
    serde_json::from_str(&text?).ok()
}

fn put<T: Serialize>(meta: &mut ObjectMeta, key: &str, value: Option<T>) {
    // A decoded value always has a JSON form.
    if let Some(Ok(text)) = value.map(|value| serde_json::to_string(&value)) {
        let annotations = meta.annotations.get_or_insert_default();
        annotations.insert(key.to_owned(), text);
    }
}
