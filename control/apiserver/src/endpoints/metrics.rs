//! `/metrics`, in the Prometheus text format. The names are kube-apiserver's, so that existing dashboards and alerts
//! work.

use std::time::SystemTime;

use axum::response::Response;
use euston_model::error::{ApiError, Result, qualified};
use euston_model::kind::Kind;
use euston_model::request_metrics::{BOUNDS, RequestLabels, Series};
use http::StatusCode;
use prometheus::TextEncoder;
use prometheus::proto::{Bucket, LabelPair, Metric, MetricFamily, MetricType};

use super::Api;
use super::codec::respond;
use super::discovery::{GIT_VERSION, VERSION};
use super::request::ResourcePath;
use super::verbs::apply;
use crate::resources::table::ServedResources;

const MEDIA_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// The labels under which a request is counted.
pub fn request_labels(
    kind: &Kind,
    target: &ResourcePath,
    verb: &str,
    headers: &http::HeaderMap,
) -> RequestLabels {
    let below = target.subresource.as_deref();
    let subresource = below.and_then(|name| kind.subresources.iter().find(|s| s.name() == name));
    let subresource = subresource.map_or("", |s| s.name());
    RequestLabels {
        verb: match verb {
            _ if matches!(subresource, "exec" | "attach" | "portforward" | "proxy") => "CONNECT",
            "get" => "GET",
            "list" => "LIST",
            "watch" => "WATCH",
            "create" => "POST",
            "update" => "PUT",
            "patch" if apply::is_apply(headers) => "APPLY",
            "patch" => "PATCH",
            "delete" => "DELETE",
            "deletecollection" => "DELETECOLLECTION",
            _ => "other",
        },
        subresource,
        scope: match (&target.name, &target.namespace) {
            (Some(_), _) => "resource",
            (None, Some(_)) => "namespace",
            (None, None) => "cluster",
        },
    }
}

/// True for requests whose duration depends on the client.
pub fn is_long_running(labels: &RequestLabels) -> bool {
    matches!(labels.verb, "WATCH" | "CONNECT") || labels.subresource == "log"
}

/// The metrics of the API server, the store and the registered sources.
///
/// # Errors
/// 500 if they cannot be encoded.
pub fn respond(api: &Api) -> Result<Response> {
    let mut families = families(api);
    families.extend(api.fairness.iter().flat_map(|fairness| fairness.metrics()));
    families.extend(api.audit.iter().flat_map(|log| log.metrics()));
    // The encoder rejects a family without samples.
    families.retain(|family| !family.get_metric().is_empty());
    let text = TextEncoder::new().encode_to_string(&families);
    let mut text = text.map_err(ApiError::internal)?;
    text.push_str(&api.registry.storage().store_metrics());
    for source in api.metric_sources.lock().iter() {
        text.push_str(&source());
    }
    Ok(respond::typed(StatusCode::OK, MEDIA_TYPE, text))
}

fn families(api: &Api) -> Vec<MetricFamily> {
    let resources = api.registry.table().now();
    let (mut requests, mut durations) = (Vec::new(), Vec::new());
    for kind in resources.kinds() {
        for series in kind.metrics.read() {
            let labels = series_labels(kind, series.labels);
            for (code, count) in &series.codes {
                let code = code.to_string();
                let mut metric = labelled(&[&labels[..], &[("code", &code)]].concat());
                metric.mut_counter().set_value(*count as f64);
                requests.push(metric);
            }
            durations.extend(histogram(&labels, &series));
        }
    }
    let (major, minor) = VERSION;
    let version = [
        ("major", major),
        ("minor", minor),
        ("git_version", GIT_VERSION),
    ];
    let (reads, writes) = (api.reads.count() as f64, api.writes.count() as f64);
    let streams = api.streams.in_use() as f64;
    let started = api.started.duration_since(SystemTime::UNIX_EPOCH);
    vec![
        family(
            "kubernetes_build_info",
            MetricType::GAUGE,
            "The version of the served API.",
            vec![gauge(&version, 1.0)],
        ),
        family(
            "apiserver_request_total",
            MetricType::COUNTER,
            "Completed requests.",
            requests,
        ),
        family(
            "apiserver_request_duration_seconds",
            MetricType::HISTOGRAM,
            "Request latency, excluding long-running requests.",
            durations,
        ),
        family(
            "apiserver_current_inflight_requests",
            MetricType::GAUGE,
            "Requests in flight.",
            vec![
                gauge(&[("request_kind", "readOnly")], reads),
                gauge(&[("request_kind", "mutating")], writes),
            ],
        ),
        family(
            "apiserver_longrunning_requests",
            MetricType::GAUGE,
            "Open watches, log streams and connections to pods.",
            vec![gauge(&[], streams)],
        ),
        family(
            "apiserver_storage_objects",
            MetricType::GAUGE,
            "Stored objects, by resource.",
            stored_objects(&resources),
        ),
        family(
            "process_start_time_seconds",
            MetricType::GAUGE,
            "Start time of the process since unix epoch in seconds.",
            vec![gauge(&[], started.map_or(0.0, |since| since.as_secs_f64()))],
        ),
    ]
}

fn stored_objects(resources: &ServedResources) -> Vec<Metric> {
    // Objects that are served in two versions are counted in the stored one.
    resources
        .iter()
        .filter(|served| served.kind.is_stored() && served.kind.stored_as.is_none())
        .map(|served| {
            let names = &served.kind.names;
            let resource = qualified(&names.plural, &names.group);
            gauge(
                &[("resource", &resource)],
                served.cache.snapshot().len() as f64,
            )
        })
        .collect()
}

fn series_labels(kind: &Kind, request: RequestLabels) -> [(&str, &str); 7] {
    [
        ("component", "apiserver"),
        ("group", &kind.names.group),
        ("version", &kind.names.version),
        ("resource", &kind.names.plural),
        ("subresource", request.subresource),
        ("scope", request.scope),
        ("verb", request.verb),
    ]
}

/// `None` if no request of the series was timed.
pub(super) fn histogram(labels: &[(&str, &str)], series: &Series) -> Option<Metric> {
    let total: u64 = series.durations.iter().sum();
    if total == 0 {
        return None;
    }
    let mut metric = labelled(labels);
    let histogram = metric.mut_histogram();
    histogram.set_sample_count(total);
    histogram.set_sample_sum(series.seconds);
    let mut cumulative = 0;
    for (bound, count) in BOUNDS.iter().zip(&series.durations) {
        cumulative += count;
        let mut bucket = Bucket::new();
        bucket.set_upper_bound(*bound);
        bucket.set_cumulative_count(cumulative);
        histogram.mut_bucket().push(bucket);
    }
    Some(metric)
}

fn gauge(labels: &[(&str, &str)], value: f64) -> Metric {
    let mut metric = labelled(labels);
    metric.mut_gauge().set_value(value);
    metric
}

pub(super) fn labelled(labels: &[(&str, &str)]) -> Metric {
    let mut metric = Metric::new();
    for (name, value) in labels {
        let mut pair = LabelPair::new();
        pair.set_name((*name).to_owned());
        pair.set_value((*value).to_owned());
        metric.mut_label().push(pair);
    }
    metric
}

pub(super) fn family(
    name: &str,
    form: MetricType,
    help: &str,
    metrics: Vec<Metric>,
) -> MetricFamily {
    let mut family = MetricFamily::new();
    family.set_name(name.to_owned());
    family.set_field_type(form);
    family.set_help(help.to_owned());
    family.set_metric(metrics.into());
    family
}
