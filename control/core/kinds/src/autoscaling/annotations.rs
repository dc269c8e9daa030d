//! The annotations in which autoscaling/v1 holds the data that it has no fields for.
//!
//! Metrics have the form of `k8s.io/api/autoscaling/v1`, with the target value next to the metric's
//! name instead of in a nested object. The behaviour uses Go's untagged field names, because
//! Kubernetes serializes its internal type. As in Go, those names are read case-insensitively.

use k8s_openapi::api::autoscaling::v2::{
    ContainerResourceMetricSource, ContainerResourceMetricStatus, CrossVersionObjectReference,
    ExternalMetricSource, ExternalMetricStatus, HPAScalingPolicy, HPAScalingRules,
    HorizontalPodAutoscalerBehavior, MetricIdentifier, MetricSpec, MetricStatus, MetricTarget,
    MetricValueStatus, ObjectMetricSource, ObjectMetricStatus, PodsMetricSource, PodsMetricStatus,
    ResourceMetricSource, ResourceMetricStatus,
};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use serde::{Deserialize, Serialize};

/// A metric's spec or status.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Metric {
    #[serde(rename = "type")]
    kind: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    object: Option<Source>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pods: Option<Source>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    resource: Option<Source>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    container_resource: Option<Source>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    external: Option<Source>,
}

/// The fields of all sources; each has some of them.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Source {
    #[serde(skip_serializing_if = "Option::is_none")]
    target: Option<CrossVersionObjectReference>,
    #[serde(skip_serializing_if = "Option::is_none")]
    name: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    metric_name: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    container: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    selector: Option<LabelSelector>,
    #[serde(skip_serializing_if = "Option::is_none")]
    metric_selector: Option<LabelSelector>,
    #[serde(skip_serializing_if = "Option::is_none")]
    target_value: Option<Quantity>,
    #[serde(skip_serializing_if = "Option::is_none")]
    target_average_value: Option<Quantity>,
    #[serde(skip_serializing_if = "Option::is_none")]
    target_average_utilization: Option<i32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    average_value: Option<Quantity>,
    #[serde(skip_serializing_if = "Option::is_none")]
    current_value: Option<Quantity>,
    #[serde(skip_serializing_if = "Option::is_none")]
    current_average_value: Option<Quantity>,
    #[serde(skip_serializing_if = "Option::is_none")]
    current_average_utilization: Option<i32>,
}

/// Defaults a field that Go always serializes to zero.
fn or_zero(value: Option<Quantity>) -> Option<Quantity> {
    value.or_else(|| Some(Quantity("0".to_owned())))
}

/// Drops a zero value if there is an average value.
fn beside(value: Option<Quantity>, average: Option<&Quantity>) -> Option<Quantity> {
    value.filter(|value| average.is_none() || value.0 != "0")
}

fn target(
    value: Option<Quantity>,
    average: Option<Quantity>,
    percent: Option<i32>,
) -> MetricTarget {
    let kind = match (&average, percent) {
        (_, Some(_)) => "Utilization",
        (Some(_), None) => "AverageValue",
        (None, None) => "Value",
    };
    MetricTarget {
        type_: kind.to_owned(),
        value: beside(value, average.as_ref()),
        average_value: average,
        average_utilization: percent,
    }
}

fn metric(name: Option<String>, selector: Option<LabelSelector>) -> MetricIdentifier {
    MetricIdentifier {
        name: name.unwrap_or_default(),
        selector,
    }
}

impl From<MetricSpec> for Metric {
    fn from(spec: MetricSpec) -> Self {
        Metric {
            kind: spec.type_,
            object: spec.object.map(|of| Source {
                target: Some(of.described_object),
                metric_name: Some(of.metric.name),
                selector: of.metric.selector,
                target_value: or_zero(of.target.value),
                average_value: of.target.average_value,
                ..Source::default()
            }),
            pods: spec.pods.map(|of| Source {
                metric_name: Some(of.metric.name),
                selector: of.metric.selector,
                target_average_value: or_zero(of.target.average_value),
                ..Source::default()
            }),
            resource: spec.resource.map(|of| Source {
                name: Some(of.name),
                target_average_value: of.target.average_value,
                target_average_utilization: of.target.average_utilization,
                ..Source::default()
            }),
            container_resource: spec.container_resource.map(|of| Source {
                name: Some(of.name),
                container: Some(of.container),
                target_average_value: of.target.average_value,
                target_average_utilization: of.target.average_utilization,
                ..Source::default()
            }),
            external: spec.external.map(|of| Source {
                metric_name: Some(of.metric.name),
                metric_selector: of.metric.selector,
                target_value: of.target.value,
                target_average_value: of.target.average_value,
                ..Source::default()
            }),
        }
    }
}

impl From<Metric> for MetricSpec {
    fn from(given: Metric) -> Self {
        MetricSpec {
            type_: given.kind,
            object: given.object.map(|of| ObjectMetricSource {
                described_object: of.target.unwrap_or_default(),
                metric: metric(of.metric_name, of.selector),
                target: target(of.target_value, of.average_value, None),
            }),
            pods: given.pods.map(|of| PodsMetricSource {
                metric: metric(of.metric_name, of.selector),
                target: target(None, or_zero(of.target_average_value), None),
            }),
            resource: given.resource.map(|of| ResourceMetricSource {
                name: of.name.unwrap_or_default(),
                target: target(None, of.target_average_value, of.target_average_utilization),
            }),
            container_resource: (given.container_resource).map(|of| {
                ContainerResourceMetricSource {
                    name: of.name.unwrap_or_default(),
                    container: of.container.unwrap_or_default(),
                    target: target(None, of.target_average_value, of.target_average_utilization),
                }
            }),
            external: given.external.map(|of| ExternalMetricSource {
                metric: metric(of.metric_name, of.metric_selector),
                target: target(of.target_value, of.target_average_value, None),
            }),
        }
    }
}

fn current(
    value: Option<Quantity>,
    average: Option<Quantity>,
    percent: Option<i32>,
) -> MetricValueStatus {
    MetricValueStatus {
        value: beside(value, average.as_ref()),
        average_value: average.filter(|average| percent.is_none() || average.0 != "0"),
        average_utilization: percent,
    }
}

impl From<MetricStatus> for Metric {
    fn from(status: MetricStatus) -> Self {
        Metric {
            kind: status.type_,
            object: status.object.map(|of| Source {
                target: Some(of.described_object),
                metric_name: Some(of.metric.name),
                selector: of.metric.selector,
                current_value: or_zero(of.current.value),
                average_value: of.current.average_value,
                ..Source::default()
            }),
            pods: status.pods.map(|of| Source {
                metric_name: Some(of.metric.name),
                selector: of.metric.selector,
                current_average_value: or_zero(of.current.average_value),
                ..Source::default()
            }),
            resource: status.resource.map(|of| Source {
                name: Some(of.name),
                current_average_value: or_zero(of.current.average_value),
                current_average_utilization: of.current.average_utilization,
                ..Source::default()
            }),
            container_resource: status.container_resource.map(|of| Source {
                name: Some(of.name),
                container: Some(of.container),
                current_average_value: or_zero(of.current.average_value),
                current_average_utilization: of.current.average_utilization,
                ..Source::default()
            }),
            external: status.external.map(|of| Source {
                metric_name: Some(of.metric.name),
                metric_selector: of.metric.selector,
                current_value: or_zero(of.current.value),
                current_average_value: of.current.average_value,
                ..Source::default()
            }),
        }
    }
}

impl From<Metric> for MetricStatus {
    fn from(given: Metric) -> Self {
        MetricStatus {
            type_: given.kind,
            object: given.object.map(|of| ObjectMetricStatus {
                described_object: of.target.unwrap_or_default(),
                metric: metric(of.metric_name, of.selector),
                current: current(of.current_value, of.average_value, None),
            }),
            pods: given.pods.map(|of| PodsMetricStatus {
                metric: metric(of.metric_name, of.selector),
                current: current(None, of.current_average_value, None),
            }),
            resource: given.resource.map(|of| ResourceMetricStatus {
                name: of.name.unwrap_or_default(),
                current: current(
                    None,
                    of.current_average_value,
                    of.current_average_utilization,
                ),
            }),
            container_resource: (given.container_resource).map(|of| {
                ContainerResourceMetricStatus {
                    name: of.name.unwrap_or_default(),
                    container: of.container.unwrap_or_default(),
                    current: current(
                        None,
                        of.current_average_value,
                        of.current_average_utilization,
                    ),
                }
            }),
            external: given.external.map(|of| ExternalMetricStatus {
                metric: metric(of.metric_name, of.metric_selector),
                current: current(of.current_value, of.current_average_value, None),
            }),
        }
    }
}

/// The scaling behaviour.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct Behavior {
    #[serde(alias = "scaleUp")]
    scale_up: Option<Rules>,
    #[serde(alias = "scaleDown")]
    scale_down: Option<Rules>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Rules {
    #[serde(alias = "stabilizationWindowSeconds")]
    stabilization_window_seconds: Option<i32>,
    #[serde(alias = "selectPolicy")]
    select_policy: Option<String>,
    #[serde(alias = "policies")]
    policies: Option<Vec<Policy>>,
    #[serde(alias = "tolerance")]
    tolerance: Option<Quantity>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Policy {
    #[serde(rename = "Type", alias = "type")]
    kind: String,
    #[serde(alias = "value")]
    value: i32,
    #[serde(alias = "periodSeconds")]
    period_seconds: i32,
}

impl From<HPAScalingRules> for Rules {
    fn from(rules: HPAScalingRules) -> Self {
        let policy = |policy: HPAScalingPolicy| Policy {
            kind: policy.type_,
            value: policy.value,
            period_seconds: policy.period_seconds,
        };
        Rules {
            stabilization_window_seconds: rules.stabilization_window_seconds,
            select_policy: rules.select_policy,
            policies: rules
                .policies
                .map(|all| all.into_iter().map(policy).collect()),
            tolerance: rules.tolerance,
        }
    }
}

impl From<Rules> for HPAScalingRules {
    fn from(rules: Rules) -> Self {
        let policy = |policy: Policy| HPAScalingPolicy {
            type_: policy.kind,
            value: policy.value,
            period_seconds: policy.period_seconds,
        };
        HPAScalingRules {
            stabilization_window_seconds: rules.stabilization_window_seconds,
            select_policy: rules.select_policy,
            policies: rules
                .policies
                .map(|all| all.into_iter().map(policy).collect()),
            tolerance: rules.tolerance,
        }
    }
}

impl From<HorizontalPodAutoscalerBehavior> for Behavior {
    fn from(behavior: HorizontalPodAutoscalerBehavior) -> Self {
        Behavior {
            scale_up: behavior.scale_up.map(Rules::from),
            scale_down: behavior.scale_down.map(Rules::from),
        }
    }
}

impl From<Behavior> for HorizontalPodAutoscalerBehavior {
    fn from(behavior: Behavior) -> Self {
        HorizontalPodAutoscalerBehavior {
            scale_up: behavior.scale_up.map(HPAScalingRules::from),
            scale_down: behavior.scale_down.map(HPAScalingRules::from),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde::de::DeserializeOwned;
    use serde_json::{Value, json};

    /// `there` is the v2 form, and `here` the annotation's.
    fn check<T, A>(there: Value, here: Value)
    where
        T: DeserializeOwned + Clone + PartialEq + std::fmt::Debug + From<A>,
        A: Serialize + DeserializeOwned + From<T>,
    {
        let stored: T = serde_json::from_value(there).unwrap();
        let written = A::from(stored.clone());
        assert_eq!(serde_json::to_value(&written).unwrap(), here);
        let read: A = serde_json::from_value(here).unwrap();
        assert_eq!(T::from(read), stored);
    }

    #[test]
    fn metrics_are_as_other_clients_of_v1_know_them() {
        let check = check::<MetricSpec, Metric>;
        check(
            json!({"type": "Resource", "resource": {"name": "memory", "target": {"type": "AverageValue", "averageValue": "1Gi"}}}),
            json!({"type": "Resource", "resource": {"name": "memory", "targetAverageValue": "1Gi"}}),
        );
        check(
            json!({"type": "ContainerResource", "containerResource": {"name": "cpu", "container": "web",
                "target": {"type": "Utilization", "averageUtilization": 60}}}),
            json!({"type": "ContainerResource", "containerResource": {"name": "cpu", "container": "web", "targetAverageUtilization": 60}}),
        );
        check(
            json!({"type": "Pods", "pods": {"metric": {"name": "rps"}, "target": {"type": "AverageValue", "averageValue": "30"}}}),
            json!({"type": "Pods", "pods": {"metricName": "rps", "targetAverageValue": "30"}}),
        );
        let web = json!({"kind": "Ingress", "name": "web", "apiVersion": "networking.k8s.io/v1"});
        check(
            json!({"type": "Object", "object": {"describedObject": web, "metric": {"name": "rps", "selector": {"matchLabels": {"a": "b"}}},
                "target": {"type": "Value", "value": "2k"}}}),
            json!({"type": "Object", "object": {"target": web, "metricName": "rps", "selector": {"matchLabels": {"a": "b"}}, "targetValue": "2k"}}),
        );
        check(
            json!({"type": "Object", "object": {"describedObject": web, "metric": {"name": "rps"},
                "target": {"type": "AverageValue", "averageValue": "5"}}}),
            json!({"type": "Object", "object": {"target": web, "metricName": "rps", "targetValue": "0", "averageValue": "5"}}),
        );
        check(
            json!({"type": "External", "external": {"metric": {"name": "q", "selector": {"matchLabels": {"q": "1"}}},
                "target": {"type": "AverageValue", "averageValue": "30"}}}),
            json!({"type": "External", "external": {"metricName": "q", "metricSelector": {"matchLabels": {"q": "1"}}, "targetAverageValue": "30"}}),
        );
    }

    #[test]
    fn what_they_are_now_too() {
        check::<MetricStatus, Metric>(
            json!({"type": "Resource", "resource": {"name": "cpu", "current": {"averageUtilization": 40, "averageValue": "20m"}}}),
            json!({"type": "Resource", "resource": {"name": "cpu", "currentAverageUtilization": 40, "currentAverageValue": "20m"}}),
        );
        check::<MetricStatus, Metric>(
            json!({"type": "External", "external": {"metric": {"name": "q"}, "current": {"averageValue": "7"}}}),
            json!({"type": "External", "external": {"metricName": "q", "currentValue": "0", "currentAverageValue": "7"}}),
        );
    }

    #[test]
    fn the_behaviour_is_written_as_go_writes_it_and_read_in_any_case() {
        let stored = json!({"scaleDown": {"stabilizationWindowSeconds": 60, "selectPolicy": "Max",
            "policies": [{"type": "Pods", "value": 4, "periodSeconds": 15}]}});
        check::<HorizontalPodAutoscalerBehavior, Behavior>(
            stored.clone(),
            json!({"ScaleUp": null, "ScaleDown": {"StabilizationWindowSeconds": 60, "SelectPolicy": "Max",
                "Policies": [{"Type": "Pods", "Value": 4, "PeriodSeconds": 15}], "Tolerance": null}}),
        );
        let read: Behavior = serde_json::from_value(stored.clone()).unwrap();
        let read = HorizontalPodAutoscalerBehavior::from(read);
        assert_eq!(serde_json::to_value(read).unwrap(), stored);
    }
}
