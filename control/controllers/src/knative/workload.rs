//! The Deployment, Service and HorizontalPodAutoscaler of a revision. Pure.

use std::collections::BTreeMap;
use std::time::Duration;

use euston_api::quantity::{Format, Quantity};
use euston_api::scaling::{
    REPLICAS_MAX, REPLICAS_MIN, REQUESTS_AT_ONCE, REQUESTS_PER_POD, SCALE_TO_ZERO, SCALED_BY,
    SUBSCRIPTIONS,
};
use euston_knative::scaling::{Metric, Scaling};
use euston_knative::settings::Settings;
use euston_knative::template::{PORT_NAME, REQUEST_TIMEOUT, progress_deadline};
use k8s_openapi::api::apps::v1::{Deployment, DeploymentSpec};
use k8s_openapi::api::autoscaling::v2::{
    CrossVersionObjectReference, HPAScalingRules, HorizontalPodAutoscaler,
    HorizontalPodAutoscalerBehavior, HorizontalPodAutoscalerSpec, MetricIdentifier, MetricSpec,
    MetricTarget, PodsMetricSource, ResourceMetricSource,
};
use k8s_openapi::api::core::v1::{PodTemplateSpec, Service, ServicePort, ServiceSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, ObjectMeta};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

use super::digests;
use super::kinds::{Revision, labels};
use crate::claim::controller_reference;
use crate::demand::annotations::{
    ACTIVATION, DOWN_DELAY, DOWN_RATE, METRIC, PANIC_THRESHOLD, PANIC_WINDOW, RETENTION, UP_RATE,
};

/// The replica limit of a revision that sets none.
const REPLICAS_UNLIMITED: u32 = 10_000;
const START_TIMEOUT: &str = "euston.dev/response-start-timeout-seconds";
const IDLE_TIMEOUT: &str = "euston.dev/idle-timeout-seconds";
/// The prefix of [`SCALED_BY`] for a revision with a HorizontalPodAutoscaler.
pub(super) const BY_HPA: &str = "horizontalpodautoscaler/";
/// The annotations of a Deployment that configure its autoscaler.
pub(super) const SCALING_KEYS: [&str; 12] = [
    SCALE_TO_ZERO,
    REPLICAS_MIN,
    REPLICAS_MAX,
    REQUESTS_PER_POD,
    METRIC,
    ACTIVATION,
    PANIC_WINDOW,
    PANIC_THRESHOLD,
    DOWN_DELAY,
    RETENTION,
    UP_RATE,
    DOWN_RATE,
];

/// A revision with its effective settings.
pub(super) struct Workload<'a> {
    revision: &'a Revision,
    pub(super) scaling: Scaling,
    pub(super) progress_deadline: Duration,
}

/// The name of a revision's Deployment.
pub(super) fn deployment_name(revision: &str) -> String {
    format!("{revision}-deployment")
}

fn to_i32(number: impl TryInto<i32>) -> i32 {
    number.try_into().unwrap_or(i32::MAX)
}

impl<'a> Workload<'a> {
    /// A revision that no Route reaches scales to zero by its requests, whatever its metric and minimum.
    pub(super) fn new(revision: &'a Revision, settings: &Settings, is_reached: bool) -> Self {
        let annotations = revision.metadata.annotations.as_ref();
        let concurrency = revision.spec.container_concurrency;
        let (mut scaling, _) =
            Scaling::read(annotations, concurrency, settings, Default::default());
        if annotations.is_some_and(|all| all.contains_key(SUBSCRIPTIONS)) {
            scaling.min = scaling.min.max(1);
        }
        if !is_reached {
            scaling.min = 0;
            if scaling.metric.needs_hpa() {
                let Scaling { metric, target, .. } = Scaling::default();
                (scaling.metric, scaling.target) = (metric, target);
            }
        }
        Self {
            revision,
            scaling,
            progress_deadline: progress_deadline(annotations, settings),
        }
    }

    fn replicas_max(&self) -> u32 {
        match self.scaling.max {
            0 => REPLICAS_UNLIMITED.max(self.scaling.min),
            max => max,
        }
    }

    /// Without [`SCALE_TO_ZERO`], the request-based autoscaler leaves the Deployment to the HorizontalPodAutoscaler.
    fn scaling_annotations(&self) -> Vec<(&'static str, String)> {
        let scaling = &self.scaling;
        let mut all = vec![(REPLICAS_MIN, scaling.min.to_string())];
        let metric = match scaling.metric {
            Metric::Concurrency => "concurrency",
            Metric::Rps => "rps",
            _ => return all,
        };
        let seconds = |time: Duration| format!("{}s", time.as_secs_f64());
        all.extend([
            (SCALE_TO_ZERO, seconds(scaling.window)),
            (REPLICAS_MAX, self.replicas_max().to_string()),
            (
                REQUESTS_PER_POD,
                scaling.target.round().max(1.0).to_string(),
            ),
            (METRIC, metric.to_owned()),
            (ACTIVATION, scaling.activation.to_string()),
            (PANIC_WINDOW, scaling.panic_window.to_string()),
            (PANIC_THRESHOLD, scaling.panic_threshold.to_string()),
            (DOWN_DELAY, seconds(scaling.down_delay)),
            (RETENTION, seconds(scaling.retention)),
            (UP_RATE, scaling.up_rate.to_string()),
            (DOWN_RATE, scaling.down_rate.to_string()),
        ]);
        all
    }

    fn selector(&self) -> BTreeMap<String, String> {
        let uid = self.revision.metadata.uid.clone().unwrap_or_default();
        [(labels::REVISION_UID.to_owned(), uid)].into()
    }

    /// The metadata of an object that the revision owns.
    pub(super) fn meta(&self, name: String) -> ObjectMeta {
        let revision = self.revision;
        let mut labels = revision.metadata.labels.clone().unwrap_or_default();
        labels
            .entry("app".to_owned())
            .or_insert_with(|| revision.name().to_owned());
        labels.insert(labels::REVISION.to_owned(), revision.name().to_owned());
        labels.extend(self.selector());
        ObjectMeta {
            name: Some(name),
            namespace: revision.metadata.namespace.clone(),
            labels: Some(labels),
            annotations: revision.metadata.annotations.clone(),
            owner_references: Some(vec![controller_reference(revision)]),
            ..ObjectMeta::default()
        }
    }

    fn pod_annotations(&self) -> BTreeMap<String, String> {
        let spec = &self.revision.spec;
        let mut all = self
            .revision
            .metadata
            .annotations
            .clone()
            .unwrap_or_default();
        for (name, value) in [
            (REQUEST_TIMEOUT, Some(spec.timeout())),
            (START_TIMEOUT, spec.response_start_timeout_seconds),
            (IDLE_TIMEOUT, spec.idle_timeout_seconds),
            (REQUESTS_AT_ONCE, spec.container_concurrency),
        ] {
            all.extend(
                value
                    .filter(|n| *n > 0)
                    .map(|n| (name.to_owned(), n.to_string())),
            );
        }
        all
    }

    /// The Deployment, with its initial replicas and the digests in the revision's status.
    pub(super) fn deployment(&self) -> Deployment {
        let revision = self.revision;
        let mut metadata = self.meta(deployment_name(revision.name()));
        let annotations = metadata.annotations.get_or_insert_default();
        annotations.retain(|name, _| !SCALING_KEYS.contains(&name.as_str()));
        let scaling = self.scaling_annotations().into_iter();
        annotations.extend(scaling.map(|(name, value)| (name.to_owned(), value)));
        let mut pod = revision.spec.pod_spec(&revision.metadata);
        if let Some(status) = &revision.status {
            digests::pin(&mut pod, &status.images);
        }
        Deployment {
            spec: DeploymentSpec {
                replicas: Some(to_i32(self.scaling.initial)),
                progress_deadline_seconds: Some(to_i32(self.progress_deadline.as_secs())),
                selector: LabelSelector {
                    match_labels: Some(self.selector()),
                    match_expressions: None,
                },
                template: PodTemplateSpec {
                    metadata: Some(ObjectMeta {
                        labels: metadata.labels.clone(),
                        annotations: Some(self.pod_annotations()),
                        ..ObjectMeta::default()
                    }),
                    spec: Some(pod),
                },
                ..DeploymentSpec::default()
            },
            metadata,
            status: None,
        }
    }

    /// The Service of the revision's pods.
    pub(super) fn service(&self) -> Service {
        let name = self.revision.name();
        let mut metadata = self.meta(name.to_owned());
        if self.scaling.metric.needs_hpa() {
            // Nodes then hold requests while there is no pod, and enforce the concurrency limit.
            let annotations = metadata.annotations.get_or_insert_default();
            annotations.insert(SCALED_BY.to_owned(), format!("{BY_HPA}{name}"));
            annotations.extend(self.pod_annotations().remove_entry(REQUESTS_AT_ONCE));
            annotations.extend(self.pod_annotations().remove_entry(REQUEST_TIMEOUT));
        }
        Service {
            metadata,
            spec: Some(ServiceSpec {
                type_: Some("ClusterIP".to_owned()),
                selector: Some(self.selector()),
                ports: Some(vec![ServicePort {
                    name: Some("http".to_owned()),
                    port: 80,
                    target_port: Some(IntOrString::String(PORT_NAME.to_owned())),
                    app_protocol: self.revision.spec.app_protocol().map(str::to_owned),
                    ..ServicePort::default()
                }]),
                ..ServiceSpec::default()
            }),
            status: None,
        }
    }

    fn metric(&self) -> Option<MetricSpec> {
        let target = self.scaling.target;
        let average = |amount: Quantity| MetricTarget {
            type_: "AverageValue".to_owned(),
            average_value: Some(amount.to_api()),
            ..MetricTarget::default()
        };
        let milli =
            |milli: f64| average(Quantity::from_milli(milli.ceil() as i64, Format::DecimalSi));
        let resource = |name: &str, target| MetricSpec {
            type_: "Resource".to_owned(),
            resource: Some(ResourceMetricSource {
                name: name.to_owned(),
                target,
            }),
            ..MetricSpec::default()
        };
        Some(match &self.scaling.metric {
            Metric::Concurrency | Metric::Rps => return None,
            Metric::Cpu if self.revision.spec.requests_cpu() => {
                let utilization = MetricTarget {
                    type_: "Utilization".to_owned(),
                    average_utilization: Some(target.ceil() as i32),
                    ..MetricTarget::default()
                };
                resource("cpu", utilization)
            }
            // A percentage of one core.
            Metric::Cpu => resource("cpu", milli(target * 10.0)),
            Metric::Memory => {
                let bytes = (target * f64::from(1 << 20)).ceil() as i64;
                resource(
                    "memory",
                    average(Quantity::from_value(bytes, Format::BinarySi)),
                )
            }
            Metric::Custom(name) => MetricSpec {
                type_: "Pods".to_owned(),
                pods: Some(PodsMetricSource {
                    metric: MetricIdentifier {
                        name: name.clone(),
                        selector: None,
                    },
                    target: milli(target * 1000.0),
                }),
                ..MetricSpec::default()
            },
        })
    }

    /// `None` if the revision scales by its requests.
    pub(super) fn autoscaler(&self) -> Option<HorizontalPodAutoscaler> {
        let name = self.revision.name();
        let metric = self.metric()?;
        let behavior = self.scaling.hpa_window.map(|window| {
            let rules = Some(HPAScalingRules {
                stabilization_window_seconds: Some(to_i32(window.as_secs())),
                ..HPAScalingRules::default()
            });
            HorizontalPodAutoscalerBehavior {
                scale_down: rules.clone(),
                scale_up: rules,
            }
        });
        Some(HorizontalPodAutoscaler {
            metadata: self.meta(name.to_owned()),
            spec: HorizontalPodAutoscalerSpec {
                scale_target_ref: CrossVersionObjectReference {
                    api_version: Some("apps/v1".to_owned()),
                    kind: "Deployment".to_owned(),
                    name: deployment_name(name),
                },
                min_replicas: Some(to_i32(self.scaling.min)),
                max_replicas: to_i32(self.replicas_max()),
                metrics: Some(vec![metric]),
                behavior,
            },
            status: None,
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::super::write::MergeDesired;
    use super::*;

    fn revision(annotations: Value, container: Value) -> Revision {
        let meta = json!({"name": "shop-00001", "uid": "u1", "labels": {"app": "shop"}, "annotations": annotations});
        let spec = json!({"timeoutSeconds": 45, "idleTimeoutSeconds": 10, "containerConcurrency": 1, "containers": [container]});
        serde_json::from_value(json!({"metadata": meta, "spec": spec})).unwrap()
    }

    fn annotation<'a>(meta: &'a ObjectMeta, name: &str) -> Option<&'a str> {
        meta.annotations.as_ref()?.get(name).map(String::as_str)
    }

    #[test]
    fn pods_have_the_labels_and_limits_of_the_revision() {
        let old_name = json!({"autoscaling.knative.dev/scaleDownDelay": "1m"});
        let given = revision(old_name, json!({"ports": [{"name": "h2c"}]}));
        let workload = Workload::new(&given, &Settings::default(), true);
        let deployment = workload.deployment();
        assert_eq!(annotation(&deployment.metadata, DOWN_DELAY), Some("60s"));
        let pod = deployment.spec.template.metadata.unwrap();
        assert_eq!(pod.labels.as_ref().unwrap()["app"], "shop");
        let limits = [
            REQUEST_TIMEOUT,
            START_TIMEOUT,
            IDLE_TIMEOUT,
            REQUESTS_AT_ONCE,
        ];
        let limits = limits.map(|name| annotation(&pod, name));
        assert_eq!(limits, [Some("45"), None, Some("10"), Some("1")]);
        let service = json!(workload.service().spec);
        assert_eq!(service["selector"], json!({(labels::REVISION_UID): "u1"}));
        assert_eq!(service["ports"][0]["appProtocol"], "kubernetes.io/h2c");
    }

    #[test]
    fn resource_metrics_become_targets_of_a_horizontal_pod_autoscaler() {
        let requests = json!({"resources": {"requests": {"cpu": "100m"}}});
        for (metric, container, expect) in [
            (
                "cpu",
                requests,
                json!({"type": "Utilization", "averageUtilization": 50}),
            ),
            (
                "cpu",
                json!({}),
                json!({"type": "AverageValue", "averageValue": "500m"}),
            ),
            (
                "memory",
                json!({}),
                json!({"type": "AverageValue", "averageValue": "50Mi"}),
            ),
        ] {
            let given = revision(
                json!({METRIC: metric, "autoscaling.knative.dev/target": "50"}),
                container,
            );
            let autoscaler = json!(Workload::new(&given, &Settings::default(), true).autoscaler());
            let resource = &autoscaler["spec"]["metrics"][0]["resource"];
            assert_eq!(*resource, json!({"name": metric, "target": expect}));
        }
    }

    #[test]
    fn a_revision_has_its_minimum_and_its_autoscaler_only_while_it_is_reached() {
        let given = revision(
            json!({METRIC: "cpu", "autoscaling.knative.dev/min-scale": "2"}),
            json!({}),
        );
        let [reached, idle] =
            [true, false].map(|is| Workload::new(&given, &Settings::default(), is));
        assert!(reached.autoscaler().is_some() && idle.autoscaler().is_none());

        let mut stopped = idle.deployment().onto(&reached.deployment());
        assert_eq!(annotation(&stopped.metadata, REPLICAS_MIN), Some("0"));
        assert_eq!(annotation(&stopped.metadata, SCALE_TO_ZERO), Some("60s"));
        assert_eq!(annotation(&stopped.metadata, METRIC), Some("concurrency"));
        let service = idle.service().onto(&reached.service());
        assert_eq!(annotation(&service.metadata, SCALED_BY), None);

        stopped.spec.replicas = Some(0);
        let restarted = reached.deployment().onto(&stopped);
        assert_eq!(restarted.spec.replicas, Some(2));
        assert_eq!(annotation(&restarted.metadata, SCALE_TO_ZERO), None);
        assert_eq!(reached.service().onto(&service), reached.service());
    }
}
