//! `euston app list` and `euston app status`

use std::fmt::Write;

use euston_api::logs::Trap;
use euston_api::scaling::SCALE_TO_ZERO;
use euston_health::report::Problem;
use jiff::Timestamp;
use serde::Serialize;
use serde_json::{Value, json};

use super::args::Name;
use super::health::{self, Children};
use super::model::{App, age, id, name};
use super::releases::{images, releases};
use super::session::Session;
use super::{logs, lookup, queues, workers};
use crate::common::output::{self, Format};
use crate::developer::deploy::Target;
use crate::developer::deploy::cluster::json::{items, text};
use crate::developer::deploy::objects::url;
use crate::operator::status;

/// The text shows fewer traps than `-o json`.
const TRAPS_SHOWN: usize = 3;
/// The hexadecimal digits of a digest that the text shows.
const DIGEST_CHARS: usize = 12;

/// How requests reach the applications of a namespace, and how they fare.
struct Routes {
    services: Vec<Value>,
    ingresses: Vec<Value>,
    metrics: Vec<Value>,
    problems: Vec<Problem>,
    /// The address for node ports.
    host: String,
}

impl Routes {
    /// With `app`, only its problems.
    async fn load(target: &Target, app: Option<&App>) -> anyhow::Result<Self> {
        let workload = app.map(|app| format!("{}/{}", app.workload_kind(), app.name()));
        let problems = status::problems(&target.client, &target.namespace, workload.as_deref());
        let list = |kind| target.list_optional(kind);
        let (services, mut ingresses, metrics, nodes, problems) = tokio::try_join!(
            list("Service"),
            list("Ingress"),
            list("WorkloadMetrics"),
            list("Node"),
            async { Ok(problems.await) }
        )?;
        let unserved = Vec::from_iter(problems.iter().filter_map(|one| one.host.as_deref()));
        for rules in ingresses
            .iter_mut()
            .filter_map(|one| one["spec"]["rules"].as_array_mut())
        {
            rules.retain(|rule| !unserved.contains(&text(&rule["host"])));
        }
        let server: http::Uri = target.server.parse()?;
        let mut host = url::host(&nodes, server.host().unwrap_or_default());
        if nodes.is_empty() {
            let pods = target.list_optional("Pod").await?;
            host = url::confirmed_host(&host, &pods, &services)
                .await
                .unwrap_or(host);
        }
        Ok(Self {
            services,
            ingresses,
            metrics,
            problems,
            host,
        })
    }

    /// Those of Ingresses first, then those of node ports.
    fn urls(&self, app: &App) -> Vec<String> {
        let services = Vec::from_iter(self.services.iter().filter(|one| app.is_selected_by(one)));
        let leads_here = |ingress: &&Value| {
            let rules = items(&ingress["spec"]["rules"]).iter();
            let mut paths = rules.flat_map(|rule| items(&rule["http"]["paths"]));
            paths.any(|path| {
                let backend = &path["backend"]["service"]["name"];
                services.iter().any(|service| backend == name(service))
            })
        };
        let of_nodes = services.iter().flat_map(|service| {
            let is_tcp = app.is_deployed() && url::carries_bytes(app.template(), service);
            let scheme = if is_tcp { "tcp" } else { "http" };
            let ports = items(&service["spec"]["ports"]).iter();
            ports
                .filter(move |port| !euston_release::is_alias(service, port))
                .filter_map(|port| port["nodePort"].as_u64())
                .map(move |port| format!("{scheme}://{}:{port}", self.host))
        });
        let ingresses = self.ingresses.iter().filter(leads_here);
        let mut listed = std::collections::HashSet::new();
        (ingresses.flat_map(url::of_ingress))
            .filter(|url| listed.insert(url.clone()))
            .chain(of_nodes)
            .collect()
    }

    fn traffic(&self, app: &App) -> &Value {
        let workload = json!({"kind": app.workload_kind(), "name": app.name()});
        let found = self.metrics.iter().find(|one| one["workload"] == workload);
        found.unwrap_or(&Value::Null)
    }
}

/// An element of `list -o json`.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Summary<'a> {
    name: &'a str,
    namespace: &'a str,
    kind: &'a str,
    status: &'static str,
    reason: String,
    ready: i64,
    replicas: i64,
    created: &'a str,
    images: Vec<&'a str>,
    urls: Vec<String>,
    requests_per_second: f64,
    errors_per_second: f64,
}

impl<'a> Summary<'a> {
    fn of(app: &'a App, children: &Children, routes: &Routes) -> Self {
        let (traffic, metadata) = (routes.traffic(app), &app.object["metadata"]);
        let (status, reason) = health::health(app, health::progress(app, children, None), traffic);
        let of_worker = (routes.problems.iter()).find(|one| {
            one.reason == "WorkerFailing"
                && app.kind == one.subject.kind
                && app.name() == one.subject.name
        });
        let of_worker = of_worker.filter(|_| status != "Failing");
        let (status, reason) =
            of_worker.map_or((status, reason), |one| ("Failing", one.message.clone()));
        let (ready, replicas) = app.replicas();
        Self {
            name: app.name(),
            namespace: text(&metadata["namespace"]),
            kind: app.kind,
            status,
            reason,
            ready,
            replicas,
            created: text(&metadata["creationTimestamp"]),
            images: images(app.template()),
            urls: routes.urls(app),
            requests_per_second: traffic["requestsPerSecond"].as_f64().unwrap_or_default(),
            errors_per_second: traffic["errorsPerSecond"].as_f64().unwrap_or_default(),
        }
    }
}

pub(super) async fn list(session: &Session) -> anyhow::Result<()> {
    let target = &session.target;
    let (apps, children, routes) = tokio::try_join!(
        lookup::all(target),
        lookup::children(target, None),
        Routes::load(target, None)
    )?;
    let summaries = Vec::from_iter(apps.iter().map(|app| Summary::of(app, &children, &routes)));
    if session.format == Format::Json {
        return output::json(&summaries);
    }
    if summaries.is_empty() {
        eprintln!("No applications in {}", session.location);
        return Ok(());
    }
    let now = Timestamp::now();
    let rows = summaries.iter().map(|one| {
        vec![
            one.name.to_owned(),
            one.kind.to_owned(),
            one.status.to_owned(),
            format!("{}/{}", one.ready, one.replicas),
            age(one.created, now),
            one.urls.first().cloned().unwrap_or_default(),
        ]
    });
    let header = ["NAME", "KIND", "STATUS", "READY", "AGE", "URL"];
    output::text(&printable(&output::table(&header, &Vec::from_iter(rows))))
}

/// The output of `status -o json`.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Status<'a> {
    #[serde(flatten)]
    summary: Summary<'a>,
    scale_to_zero: Option<&'a str>,
    rollout_check: Option<&'a str>,
    /// Only their names.
    variables: Vec<&'a str>,
    releases: Vec<ReleaseSummary<'a>>,
    events: Vec<queues::Queue>,
    workers: Vec<workers::Summary>,
    traps: Vec<Trap>,
    /// As in `euston status`.
    problems: &'a [Problem],
}

#[derive(Serialize)]
struct ReleaseSummary<'a> {
    revision: u64,
    state: &'static str,
    created: &'a str,
    images: Vec<&'a str>,
}

pub(super) async fn show(session: &Session, argument: &Name) -> anyhow::Result<()> {
    let (target, app) = (&session.target, &lookup::selected(session, argument).await?);
    let (children, routes) = tokio::try_join!(
        lookup::children(target, Some(app)),
        Routes::load(target, Some(app))
    )?;
    let releases = releases(app, &children.sets).into_iter();
    let releases = releases.map(|release| ReleaseSummary {
        revision: release.revision,
        state: release.state.as_str(),
        created: text(&release.set["metadata"]["creationTimestamp"]),
        images: images(&release.set["spec"]["template"]),
    });
    let containers = items(&app.template()["spec"]["containers"]).iter();
    let variables = containers.flat_map(|container| items(&container["env"]));
    let status = Status {
        summary: Summary::of(app, &children, &routes),
        scale_to_zero: app.annotation(SCALE_TO_ZERO),
        rollout_check: health::rollout_check(app),
        variables: variables.map(|one| text(&one["name"])).collect(),
        releases: releases.collect(),
        events: queues::load(target, app, &routes.services).await?,
        workers: workers::summaries(target, app).await?,
        traps: traps(target, app).await,
        problems: &routes.problems,
    };
    match session.format {
        Format::Json => output::json(&status),
        Format::Text => output::text(&printable(
            &status.text(&session.location, Timestamp::now())?,
        )),
    }
}

/// The rest of the status is useful without them, so a failure is only a warning.
async fn traps(target: &Target, app: &App) -> Vec<Trap> {
    let request = logs::Request {
        app,
        is_access: false,
        since: None,
        tail: Some(0),
        cursor: None,
    };
    let (warning, traps) = match request.send(target).await {
        Ok(Ok(logs)) => (logs::unavailable(&logs), logs.traps),
        Ok(Err(error)) | Err(error) => (Some(output::sentence(&error)), Vec::new()),
    };
    if let Some(warning) = warning {
        eprintln!("warning: traps may be missing: {warning}");
    }
    traps
}

/// Guests choose the text of traps and termination messages, which must not control the terminal.
pub(super) fn printable(text: &str) -> String {
    text.replace(|c: char| c.is_control() && c != '\n', " ")
}

/// Images with shortened digests.
pub(super) fn short(images: &[&str]) -> String {
    let shorten = |image: &&str| match image.split_once("@sha256:") {
        Some((name, digest)) => format!("{name}@sha256:{digest:.DIGEST_CHARS$}"),
        None => (*image).to_owned(),
    };
    Vec::from_iter(images.iter().map(shorten)).join(", ")
}

impl Status<'_> {
    fn text(&self, location: &str, now: Timestamp) -> Result<String, std::fmt::Error> {
        let (one, mut out) = (&self.summary, String::new());
        writeln!(out, "{} in {location}", id(one.kind, one.name))?;
        let status = match one.reason.as_str() {
            "" if self.problems.iter().any(Problem::is_failure) => {
                format!("{}, with the failures below", one.status)
            }
            "" => one.status.to_owned(),
            reason => format!("{}: {reason}", one.status),
        };
        let done = if one.kind == "Job" {
            "succeeded"
        } else {
            "ready"
        };
        let mut pods = format!("{} of {} {done}", one.ready, one.replicas);
        if let Some(idle) = self.scale_to_zero {
            write!(pods, "; scales to zero after {idle}")?;
        }
        let (requests, errors) = (one.requests_per_second, one.errors_per_second);
        let traffic = (requests > 0.0).then(|| format!("{requests:.1}/s, {errors:.1}/s failed"));
        for (label, value) in [
            ("Status:", status),
            (
                "Rollout:",
                self.rollout_check.unwrap_or_default().to_owned(),
            ),
            ("Pods:", pods),
            ("Requests:", traffic.unwrap_or_default()),
            ("URL:", one.urls.join(", ")),
            ("Image:", short(&one.images)),
            ("Variables:", self.variables.join(", ")),
        ] {
            if !value.is_empty() {
                writeln!(out, "{label:<11}{value}")?;
            }
        }
        if !self.problems.is_empty() {
            write!(out, "\n{}", status::describe(self.problems, 0))?;
        }
        if !self.workers.is_empty() {
            write!(out, "\n{}", workers::table(&self.workers))?;
        }
        if !self.events.is_empty() {
            write!(out, "\n{}", queues::table(&self.events))?;
        }
        let rows = Vec::from_iter(self.releases.iter().map(|release| {
            vec![
                release.revision.to_string(),
                release.state.to_owned(),
                age(release.created, now),
                short(&release.images),
            ]
        }));
        if !rows.is_empty() {
            let table = output::table(&["REVISION", "STATE", "AGE", "IMAGE"], &rows);
            write!(out, "\n{table}")?;
        }
        for trap in &self.traps[self.traps.len().saturating_sub(TRAPS_SHOWN)..] {
            let source = logs::source(&trap.pod, trap.standby);
            let age = age(&trap.time.to_string(), now);
            writeln!(out, "\nTrap {age} ago in {source}:")?;
            for line in trap.output.iter().chain([&trap.message]) {
                writeln!(out, "  {line}")?;
            }
        }
        Ok(out)
    }
}
