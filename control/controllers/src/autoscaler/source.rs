//! Reads the three metrics APIs: `metrics.k8s.io` (resource usage), `custom.metrics.k8s.io`
//! (metrics of cluster objects) and `external.metrics.k8s.io` (all others). `metrics.euston.dev`
//! supplies `requests_per_second` if no adapter does. See <https://github.com/kubernetes/metrics>.

use std::collections::{BTreeMap, HashMap};
use std::fmt::Write as _;
use std::time::Duration;

use euston_api::cron::duration;
use euston_api::quantity::parse_milli;
use euston_api::selector::format_label_selector;
use euston_client::errors;
use jiff::Timestamp;
use k8s_openapi::api::autoscaling::v2::{CrossVersionObjectReference, MetricIdentifier};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use kube::Client;
use kube::core::GroupVersionKind;
use kube::core::discovery::Scope;
use kube::discovery::pinned_kind;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::proposal::Sample;

/// Newest first. An adapter may serve either version or both.
const CUSTOM: [&str; 2] = [
    "custom.metrics.k8s.io/v1beta2",
    "custom.metrics.k8s.io/v1beta1",
];

/// The `Pods` metric that needs no adapter.
const REQUESTS_PER_SECOND: &str = "requests_per_second";

#[derive(Deserialize)]
struct List<T> {
    items: Vec<T>,
}

#[derive(Deserialize)]
struct PodMetrics {
    metadata: Named,
    timestamp: Timestamp,
    #[serde(default)]
    window: String,
    containers: Vec<ContainerMetrics>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct PodTraffic {
    metadata: Named,
    timestamp: Timestamp,
    requests_per_second: f64,
}

#[derive(Deserialize)]
struct Named {
    name: String,
}

#[derive(Deserialize)]
struct ContainerMetrics {
    name: String,
    usage: BTreeMap<String, Quantity>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct MetricValue {
    described_object: Option<Named>,
    timestamp: Timestamp,
    #[serde(default)]
    window_seconds: Option<u64>,
    value: Quantity,
}

/// Escapes a part of a path or query.
fn escaped(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for byte in text.bytes() {
        if byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) {
            escaped.push(char::from(byte));
        } else {
            // Writing to a String cannot fail.
            let _ = write!(escaped, "%{byte:02X}");
        }
    }
    escaped
}

async fn get<T: DeserializeOwned>(client: &Client, path: &str) -> Result<T, kube::Error> {
    let request = http::Request::get(path).body(Vec::new());
    let request = request.map_err(|error| {
        kube::Error::BuildRequest(kube::core::request::Error::BuildRequest(error))
    })?;
    client.request(request).await
}

/// The server's error message, if it sent one.
fn told(error: &kube::Error) -> String {
    errors::status(error).map_or_else(|| error.to_string(), |status| status.message.clone())
}

/// Each pod's usage of a resource, for one container or for all.
pub(super) async fn usage(
    client: &Client,
    namespace: &str,
    selector: &str,
    resource: &str,
    container: Option<&str>,
) -> Result<HashMap<String, Sample>, String> {
    let selector = escaped(selector);
    let path = format!(
        "/apis/metrics.k8s.io/v1beta1/namespaces/{namespace}/pods?labelSelector={selector}"
    );
    let list: List<PodMetrics> = get(client, &path).await.map_err(|error| {
        let why = told(&error);
        format!("unable to get metrics for resource {resource}: unable to fetch metrics from resource metrics API: {why}")
    })?;
    if list.items.is_empty() {
        return Err(format!(
            "unable to get metrics for resource {resource}: no metrics returned from resource metrics API"
        ));
    }
    Ok(list
        .items
        .into_iter()
        .filter_map(|pod| sample(pod, resource, container))
        .collect())
}

/// `None` if the pod or a relevant container has no value for the resource.
fn sample(pod: PodMetrics, resource: &str, container: Option<&str>) -> Option<(String, Sample)> {
    let counted = pod
        .containers
        .iter()
        .filter(|one| container.is_none_or(|name| one.name == name));
    let amounts = counted
        .map(|one| parse_milli(one.usage.get(resource)?))
        .collect::<Option<Vec<_>>>()?;
    if amounts.is_empty() {
        return None;
    }
    let window = duration(&pod.window)
        .ok()
        .and_then(|nanos| u64::try_from(nanos).ok());
    let sample = Sample {
        milli: amounts.into_iter().fold(0, i64::saturating_add),
        at: pod.timestamp,
        window: window.map(Duration::from_nanos).unwrap_or_default(),
    };
    Some((pod.metadata.name, sample))
}

fn metric_selector(metric: &MetricIdentifier) -> String {
    metric
        .selector
        .as_ref()
        .map(format_label_selector)
        .unwrap_or_default()
}

async fn custom(client: &Client, path: &str) -> Result<Vec<MetricValue>, kube::Error> {
    let [newer, older] = CUSTOM.map(|version| format!("/apis/{version}/{path}"));
    let list: List<MetricValue> = match get(client, &newer).await {
        Err(error) if errors::is_not_found(&error) => get(client, &older).await?,
        list => list?,
    };
    Ok(list.items)
}

/// Reads a per-pod custom metric.
pub(super) async fn of_pods(
    client: &Client,
    namespace: &str,
    selector: &str,
    metric: &MetricIdentifier,
) -> Result<HashMap<String, Sample>, String> {
    let name = &metric.name;
    let (selector, labels) = (escaped(selector), escaped(&metric_selector(metric)));
    let path = format!(
        "namespaces/{namespace}/pods/*/{}?labelSelector={selector}&metricLabelSelector={labels}",
        escaped(name)
    );
    let values = custom(client, &path).await;
    // An adapter that is registered but unavailable responds with 503, which remains an error.
    if name == REQUESTS_PER_SECOND && values.as_ref().is_err_and(errors::is_not_found) {
        let rates = match labels.is_empty() {
            true => request_rates(client, namespace, &selector).await,
            false => Err("a metric selector needs a custom metrics adapter".to_owned()),
        };
        return rates.map_err(|why| format!("unable to get metric {name}: {why}"));
    }
    let values = values.map_err(|error| {
        let why = told(&error);
        format!(
            "unable to get metric {name}: unable to fetch metrics from custom metrics API: {why}"
        )
    })?;
    if values.is_empty() {
        return Err(format!(
            "unable to get metric {name}: no metrics returned from custom metrics API"
        ));
    }
    let samples = values.into_iter().filter_map(|value| {
        let sample = Sample {
            milli: parse_milli(&value.value)?,
            at: value.timestamp,
            window: Duration::from_secs(value.window_seconds.unwrap_or(60)),
        };
        Some((value.described_object?.name, sample))
    });
    Ok(samples.collect())
}

/// The request rates of the pods that match an escaped selector. An idle pod has the rate zero. A pod whose node does
/// not report is absent, so that it cannot cause a scale-down.
async fn request_rates(
    client: &Client,
    namespace: &str,
    selector: &str,
) -> Result<HashMap<String, Sample>, String> {
    let path = format!(
        "/apis/metrics.euston.dev/v1/namespaces/{namespace}/podtraffic?labelSelector={selector}"
    );
    let list: List<PodTraffic> = get(client, &path).await.map_err(|error| told(&error))?;
    let samples = list.items.into_iter().map(|pod| {
        let sample = Sample {
            #[allow(clippy::cast_possible_truncation)] // a cast from a float saturates
            milli: (pod.requests_per_second * 1000.0).round() as i64,
            at: pod.timestamp,
            // Only CPU samples are judged by their window.
            window: Duration::ZERO,
        };
        (pod.metadata.name, sample)
    });
    Ok(samples.collect())
}

/// A metric about one object, in thousandths.
pub(super) async fn of_object(
    client: &Client,
    namespace: &str,
    object: &CrossVersionObjectReference,
    metric: &MetricIdentifier,
) -> Result<i64, String> {
    let (kind, name) = (&object.kind, &object.name);
    let failed = |why: String| {
        format!(
            "unable to get metric {}: {kind} on {namespace} {name}/{why}",
            metric.name
        )
    };
    let (group, version) = group_version(object.api_version.as_deref());
    let (resource, capabilities) =
        pinned_kind(client, &GroupVersionKind::gvk(group, version, kind))
            .await
            .map_err(|error| failed(told(&error)))?;
    let mut about = resource.plural;
    if !resource.group.is_empty() {
        about = format!("{about}.{}", resource.group);
    }
    let mut path = match (capabilities.scope, kind.as_str()) {
        (Scope::Cluster, "Namespace") => format!("namespaces/{}/metrics", escaped(name)),
        (Scope::Cluster, _) => format!("{about}/{}", escaped(name)),
        (Scope::Namespaced, _) => format!("namespaces/{namespace}/{about}/{}", escaped(name)),
    };
    let labels = escaped(&metric_selector(metric));
    path = format!(
        "{path}/{}?metricLabelSelector={labels}",
        escaped(&metric.name)
    );
    let values = custom(client, &path)
        .await
        .map_err(|error| failed(told(&error)))?;
    let first = values.first().and_then(|value| parse_milli(&value.value));
    first.ok_or_else(|| failed("no metrics returned from custom metrics API".to_owned()))
}

/// Splits `apps/v1` into group and version. The core group is the empty string.
pub(super) fn group_version(api_version: Option<&str>) -> (&str, &str) {
    let api_version = api_version.filter(|text| !text.is_empty()).unwrap_or("v1");
    api_version.split_once('/').unwrap_or(("", api_version))
}

/// The sum of all series of an external metric, in thousandths.
pub(super) async fn external(
    client: &Client,
    namespace: &str,
    metric: &MetricIdentifier,
) -> Result<i64, String> {
    let (name, labels) = (&metric.name, metric_selector(metric));
    let path = format!(
        "/apis/external.metrics.k8s.io/v1beta1/namespaces/{namespace}/{}?labelSelector={}",
        escaped(name),
        escaped(&labels)
    );
    let failed =
        |why: &str| format!("unable to get external metric {namespace}/{name}/{labels}: {why}");
    let list: List<MetricValue> = get(client, &path).await.map_err(|error| {
        let why = told(&error);
        failed(&format!(
            "unable to fetch metrics from external metrics API: {why}"
        ))
    })?;
    if list.items.is_empty() {
        return Err(failed("no metrics returned from external metrics API"));
    }
    let values = list
        .items
        .iter()
        .filter_map(|value| parse_milli(&value.value));
    Ok(values.fold(0, i64::saturating_add))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn what_pods_use_is_read_as_the_api_writes_it() {
        let pod = || -> PodMetrics {
            serde_json::from_value(json!({
                "metadata": { "name": "web-1", "namespace": "ns" }, "timestamp": "2026-01-01T00:00:00Z", "window": "17.5s",
                "containers": [
                    { "name": "a", "usage": { "cpu": "250m", "memory": "1Mi" } },
                    { "name": "b", "usage": { "cpu": "1500000n" } },
                ],
            }))
            .unwrap()
        };
        for (resource, container, expect) in [
            ("cpu", None, Some(252)),
            ("cpu", Some("a"), Some(250)),
            ("cpu", Some("none"), None),
            ("memory", None, None),
            ("memory", Some("a"), Some(1_048_576_000)),
        ] {
            let sample = sample(pod(), resource, container);
            assert_eq!(
                sample.map(|(_, sample)| sample.milli),
                expect,
                "{resource} {container:?}"
            );
        }
        let (name, sample) = sample(pod(), "cpu", None).unwrap();
        assert_eq!(
            (name.as_str(), sample.window),
            ("web-1", Duration::from_millis(17_500))
        );
    }

    #[test]
    fn selectors_survive_in_a_query() {
        assert_eq!(
            escaped("app=web,tier in (a, b)"),
            "app%3Dweb%2Ctier%20in%20%28a%2C%20b%29"
        );
        assert_eq!(group_version(Some("apps/v1")), ("apps", "v1"));
        assert_eq!(group_version(Some("")), ("", "v1"));
    }
}
