//! `/metrics`: what this server was asked and how that went, in Prometheus' text form and under kube-apiserver's names, so
//! that dashboards and alerts for Kubernetes work.

use std::fmt::Write;
use std::time::SystemTime;

use axum::response::Response;
use euston_model::kind::Kind;
use euston_model::request_metrics::{BOUNDS, RequestLabels, Series};
use http::StatusCode;

use super::codec::respond;
use super::discovery::{GIT_VERSION, VERSION};
use super::request::ResourcePath;
use super::verbs::apply;
use super::{Api, READS_MAX, STREAMS_MAX, WRITES_MAX};

const MEDIA_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// The question that a request is, as metrics call it.
pub fn question(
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

/// True for what goes on for as long as the client likes.
pub fn is_long(question: &RequestLabels) -> bool {
    matches!(question.verb, "WATCH" | "CONNECT") || question.subresource == "log"
}

/// The text of a family's head.
fn family(out: &mut String, name: &str, kind: &str, help: &str) {
    // Writing to a text cannot fail, here and below.
    let _ = writeln!(out, "# HELP {name} {help}\n# TYPE {name} {kind}");
}

/// All that there is to tell.
pub fn answer(api: &Api, started: SystemTime) -> Response {
    let mut out = String::new();
    let (major, minor) = VERSION;
    family(
        &mut out,
        "kubernetes_build_info",
        "gauge",
        "The version of the API that is served.",
    );
    let _ = writeln!(
        out,
        r#"kubernetes_build_info{{major="{major}",minor="{minor}",git_version="{GIT_VERSION}"}} 1"#
    );
    let rows = api.registry.table().now();
    let asked: Vec<(&Kind, Vec<Series>)> = rows
        .kinds()
        .map(|kind| (kind.as_ref(), kind.metrics.read()))
        .filter(|(_, series)| !series.is_empty())
        .collect();
    requests(&mut out, &asked);
    durations(&mut out, &asked);

    let gauge = "gauge";
    family(
        &mut out,
        "apiserver_current_inflight_requests",
        gauge,
        "Requests that are being answered.",
    );
    let busy = |max: usize, free: usize| max.saturating_sub(free);
    for (kind, count) in [
        ("readOnly", busy(READS_MAX, api.reads.available_permits())),
        ("mutating", busy(WRITES_MAX, api.writes.available_permits())),
    ] {
        let _ = writeln!(
            out,
            r#"apiserver_current_inflight_requests{{request_kind="{kind}"}} {count}"#
        );
    }
    let help = "Watches, logs and connections to pods that are open.";
    family(&mut out, "apiserver_longrunning_requests", gauge, help);
    let open = busy(STREAMS_MAX, api.streams.available_permits());
    let _ = writeln!(out, "apiserver_longrunning_requests {open}");
    let help = "Objects that are stored, by kind.";
    family(&mut out, "apiserver_storage_objects", gauge, help);
    for row in rows.iter().filter(|row| row.kind.is_stored()) {
        let names = &row.kind.names;
        // Objects that two rows show are of the one that stores them.
        if row.kind.stored_as.is_none() {
            let resource = euston_model::error::qualified(&names.plural, &names.group);
            let count = row.cache.snapshot().len();
            let _ = writeln!(
                out,
                r#"apiserver_storage_objects{{resource="{resource}"}} {count}"#
            );
        }
    }
    let started = started.duration_since(SystemTime::UNIX_EPOCH);
    let started = started.map_or(0.0, |since| since.as_secs_f64());
    let help = "Start time of the process since unix epoch in seconds.";
    family(&mut out, "process_start_time_seconds", gauge, help);
    let _ = writeln!(out, "process_start_time_seconds {started}");
    out.push_str(&api.registry.storage().store_metrics());
    for source in api.metric_sources.lock().iter() {
        out.push_str(&source());
    }
    respond::typed(StatusCode::OK, MEDIA_TYPE, out)
}

/// The labels that tell one question about a kind from another.
fn labels(kind: &Kind, question: &RequestLabels) -> String {
    let names = &kind.names;
    let RequestLabels {
        verb,
        subresource,
        scope,
    } = question;
    format!(
        r#"component="apiserver",group="{}",version="{}",resource="{}",subresource="{subresource}",scope="{scope}",verb="{verb}""#,
        names.group, names.version, names.plural
    )
}

fn requests(out: &mut String, asked: &[(&Kind, Vec<Series>)]) {
    let name = "apiserver_request_total";
    family(out, name, "counter", "Requests that were answered.");
    for (kind, series) in asked {
        for series in series {
            let labels = labels(kind, &series.question);
            for (code, count) in &series.codes {
                let _ = writeln!(out, r#"{name}{{{labels},code="{code}"}} {count}"#);
            }
        }
    }
}

fn durations(out: &mut String, asked: &[(&Kind, Vec<Series>)]) {
    let name = "apiserver_request_duration_seconds";
    let help = "How long answers took, but for those that go on for as long as a client likes.";
    family(out, name, "histogram", help);
    for (kind, series) in asked {
        for series in series {
            let total: u64 = series.durations.iter().sum();
            if total == 0 {
                continue;
            }
            let labels = labels(kind, &series.question);
            let mut below = 0;
            for (bound, count) in BOUNDS.iter().zip(&series.durations) {
                below += count;
                let _ = writeln!(out, r#"{name}_bucket{{{labels},le="{bound}"}} {below}"#);
            }
            let seconds = series.seconds;
            let _ = writeln!(out, r#"{name}_bucket{{{labels},le="+Inf"}} {total}"#);
            let _ = writeln!(out, "{name}_sum{{{labels}}} {seconds}");
            let _ = writeln!(out, "{name}_count{{{labels}}} {total}");
        }
    }
}
