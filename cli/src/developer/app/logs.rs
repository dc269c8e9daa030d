//! `euston app logs`

use std::io::ErrorKind;
use std::time::Duration;

use anyhow::{anyhow, bail};
use euston_api::logs::{Line, Logs, PATH};
use euston_client::errors;
use euston_gateway::annotations::ACCESS_LOG;
use euston_gateway::model::ACCESS_LOG_KIND;
use futures::future::try_join_all;
use jiff::Timestamp;

use super::args::LogsArgs;
use super::model::App;
use super::session::{Session, bounded};
use super::{lookup, workers};
use crate::common::output::{self, Format};
use crate::developer::deploy::Target;
use crate::developer::deploy::cluster::json::text;

const POLL: Duration = Duration::from_millis(500);
/// The server responds within 20 s.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) struct Request<'a> {
    pub(super) app: &'a App,
    /// The gateway's log of the Service with the application's name, instead of its output.
    pub(super) is_access: bool,
    pub(super) since: Option<Timestamp>,
    pub(super) tail: Option<u32>,
    pub(super) cursor: Option<String>,
}

impl Request<'_> {
    fn url(&self, namespace: &str) -> String {
        let (kind, name) = (self.app.workload_kind(), self.app.name());
        let kind = if self.is_access {
            ACCESS_LOG_KIND
        } else {
            kind
        };
        // Nodes may still have the lines of a deleted application of this name.
        let created = text(&self.app.object["metadata"]["creationTimestamp"]);
        let since = self.since.max(
            created
                .parse()
                .ok()
                .filter(|time| *time <= Timestamp::now()),
        );
        let pairs = [
            ("sinceTime", since.map(|time| time.to_string())),
            ("tailLines", self.tail.map(|tail| tail.to_string())),
            ("cursor", self.cursor.clone()),
        ];
        let pairs = pairs.into_iter();
        let query = form_urlencoded::Serializer::new(String::new())
            .extend_pairs(pairs.filter_map(|(name, value)| Some((name, value?))))
            .finish();
        format!("{PATH}/{namespace}/{kind}/{name}?{query}")
    }

    /// The inner error is one that a later request may not have.
    pub(super) async fn send(&self, target: &Target) -> anyhow::Result<anyhow::Result<Logs>> {
        let request = http::Request::get(self.url(&target.namespace)).body(Vec::new())?;
        let response = Box::pin(target.client.request_text(request));
        let error = match tokio::time::timeout(REQUEST_TIMEOUT, response).await {
            Ok(Ok(json)) => return Ok(Ok(serde_json::from_str(&json)?)),
            Ok(Err(error)) => error,
            Err(_) => return Ok(Err(anyhow!("{} did not respond", target.server))),
        };
        let status = errors::status(&error).map(|status| (status.code, &status.message));
        match status {
            // A server without the route authorizes it as a path.
            Some((code, why)) if code == 404 || code == 403 && why.contains(PATH) => {
                bail!("the server keeps no recent logs; upgrade it, or use `kubectl logs`")
            }
            Some((400..=403, why)) => bail!("cannot read the logs: {why}"),
            _ => Ok(Err(anyhow!(error).context("cannot read the logs"))),
        }
    }
}

/// The pod, or the ReplicaSet of a standby.
pub(super) fn source(pod: &str, is_standby: bool) -> String {
    format!("{pod}{}", if is_standby { " standby" } else { "" })
}

pub(super) fn unavailable(logs: &Logs) -> Option<String> {
    let (first, others) = logs.unavailable.split_first()?;
    let others = match others.len() {
        0 => String::new(),
        count => format!(" and {count} more"),
    };
    Some(format!("no logs from the unavailable node {first}{others}"))
}

fn render(line: &Line, app: &App, args: &LogsArgs, format: Format) -> anyhow::Result<String> {
    if args.access {
        return Ok(format!("{}\n", line.text));
    }
    if format == Format::Json {
        return Ok(serde_json::to_string(line)? + "\n");
    }
    let time = match args.timestamps {
        true => format!("{:.3} ", line.time),
        false => String::new(),
    };
    let mut source = source(&line.pod, line.standby);
    if !app.template()["spec"]["containers"][1].is_null() {
        source = format!("{source} {}", line.container);
    }
    Ok(format!("{time}[{source}] {}\n", line.text))
}

/// Reads the log of one workload.
struct Reader<'a> {
    request: Request<'a>,
    /// The last warning.
    reported: Option<String>,
}

impl Reader<'_> {
    /// The lines since the last call.
    async fn next(&mut self, target: &Target) -> anyhow::Result<Vec<Line>> {
        let request = &mut self.request;
        let (lines, warning) = match request.send(target).await? {
            Err(error) if request.cursor.is_none() => return Err(error),
            Err(error) => (
                Vec::new(),
                Some(format!("{}; retrying", output::sentence(&error))),
            ),
            Ok(logs) => {
                if logs.gap && request.cursor.is_some() {
                    eprintln!("warning: lines were dropped before they could be read");
                } else if logs.gap {
                    let more = if request.is_access {
                        ""
                    } else {
                        "; `kubectl logs POD` has more"
                    };
                    eprintln!("warning: nodes keep only the most recent lines{more}");
                }
                if request.is_access
                    && logs.lines.is_empty()
                    && request.cursor.is_none()
                    && request.tail != Some(0)
                {
                    eprintln!(
                        "No request is logged. `gateway.access-log` or the annotation {ACCESS_LOG} turns the log on."
                    );
                }
                let warning = unavailable(&logs);
                (request.cursor, request.tail) = (Some(logs.cursor), None);
                (logs.lines, warning)
            }
        };
        if let Some(text) = warning.as_ref().filter(|_| warning != self.reported) {
            eprintln!("warning: {text}");
        }
        self.reported = warning;
        Ok(lines)
    }
}

pub(super) async fn run(session: &Session, args: &LogsArgs) -> anyhow::Result<()> {
    let (target, app) = (
        &session.target,
        &bounded(lookup::selected(session, &args.app)).await?,
    );
    let workers = bounded(workers::of(target, app)).await?;
    let all = [app]
        .into_iter()
        .chain(workers.iter().filter(|_| !args.access));
    let mut readers = Vec::from_iter(all.map(|app| Reader {
        request: Request {
            app,
            is_access: args.access,
            since: (args.since).and_then(|age| Timestamp::now().checked_sub(age).ok()),
            tail: args.tail,
            cursor: None,
        },
        reported: None,
    }));
    let mut tail = args.tail;
    loop {
        let batches = try_join_all(readers.iter_mut().map(|one| one.next(target))).await?;
        let mut lines = Vec::from_iter(batches.into_iter().flatten());
        if readers.len() > 1 {
            lines.sort_by_key(|line| line.time);
        }
        let excess = tail
            .take()
            .map_or(0, |tail| lines.len().saturating_sub(tail as usize));
        let lines = lines[excess..]
            .iter()
            .map(|line| render(line, app, args, session.format));
        match output::log(&lines.collect::<anyhow::Result<String>>()?) {
            Err(error) if is_broken_pipe(&error) => return Ok(()),
            written => written?,
        }
        if !args.follow {
            return Ok(());
        }
        tokio::time::sleep(POLL).await;
    }
}

/// As with `| head`.
fn is_broken_pipe(error: &anyhow::Error) -> bool {
    let error = error.downcast_ref::<std::io::Error>();
    error.is_some_and(|error| error.kind() == ErrorKind::BrokenPipe)
}
