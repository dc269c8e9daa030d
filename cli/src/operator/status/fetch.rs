//! Gets the report, during an upgrade from whichever server has it.

use std::time::Duration;

use anyhow::bail;
use euston_health::report::{
    PATH, Problem, Report, SERVERS_PATH, Server, Severity, Subject, Verdict,
};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use kube::Client;
use serde::de::DeserializeOwned;
use tokio::time::timeout;

use crate::common::cluster::{self, Connection};
use crate::common::global::Global;
use crate::common::output;
use crate::common::unreachable::{CERTIFICATE_REMEDY, without_remedy};

/// Longer than a server waits for the other machines.
const TIMEOUT: Duration = Duration::from_secs(15);
/// For that, the server may also query each image on a server of an earlier release.
const CAN_STOP_TIMEOUT: Duration = Duration::from_secs(40);

pub(super) const UNSUPPORTED: &str = "Unsupported";

enum Error {
    /// The server's release lacks the route.
    Outdated,
    Refused(String),
    NoResponse(String),
}

impl Error {
    fn of(error: impl Into<anyhow::Error>) -> Self {
        Self::NoResponse(output::sentence(&error.into()))
    }
}

async fn get<T: DeserializeOwned>(
    client: &Client,
    path: &str,
    limit: Duration,
) -> Result<T, Error> {
    let request = http::Request::get(path)
        .body(Vec::new())
        .map_err(Error::of)?;
    match timeout(limit, client.request_text(request)).await {
        Ok(Ok(text)) => serde_json::from_str(&text).map_err(Error::of),
        Ok(Err(kube::Error::Api(status))) => Err(match status.code {
            404 => Error::Outdated,
            400 | 401 | 403 => Error::Refused(status.message),
            _ => Error::NoResponse(status.message),
        }),
        Ok(Err(error)) => Err(Error::of(error)),
        Err(_) => Err(Error::NoResponse(format!("no response within {limit:?}"))),
    }
}

/// For commands that are useful without it. An earlier release refuses unknown paths to most users.
async fn get_optional<T: DeserializeOwned + Default>(client: &Client, path: &str) -> T {
    let result = get(client, path, TIMEOUT).await;
    if let Err(Error::NoResponse(why)) = &result {
        eprintln!("warning: problems may be missing: {why}");
    }
    result.unwrap_or_default()
}

/// The health of each server; none from an earlier release.
pub(crate) async fn servers(client: &Client) -> Vec<Server> {
    Box::pin(get_optional(client, SERVERS_PATH)).await
}

/// The problems of a namespace, or of its workload `KIND/NAME`; none from an earlier release.
pub(crate) async fn problems(
    client: &Client,
    namespace: &str,
    workload: Option<&str>,
) -> Vec<Problem> {
    let mut path = format!("{PATH}?namespace={namespace}");
    path.extend(workload.map(|workload| format!("&application={workload}")));
    Box::pin(get_optional::<Report>(client, &path))
        .await
        .problems
}

/// Both are valid names, which need no escaping.
pub(super) struct Query<'a> {
    pub(super) namespace: Option<&'a str>,
    pub(super) can_stop: Option<&'a str>,
}

impl Query<'_> {
    /// If no server provides a report, the result has that as its only problem.
    pub(super) async fn send(
        &self,
        connection: &Connection,
        global: &Global,
    ) -> anyhow::Result<Report> {
        let result = match self.ask(&connection.client).await {
            Err(Error::Outdated) => Box::pin(self.ask_others(connection, global)).await,
            result => result,
        };
        let (reason, message, remedy) = match result {
            Ok(report) => return Ok(report),
            Err(Error::Refused(why)) => bail!("cannot read the status of {connection}: {why}"),
            Err(Error::Outdated) => (
                UNSUPPORTED,
                "no server runs a release that reports health".to_owned(),
                "upgrade one server, once `euston member list` calls all healthy",
            ),
            Err(Error::NoResponse(why)) if why.ends_with(CERTIFICATE_REMEDY) => (
                "NoResponse",
                without_remedy(&why).to_owned(),
                CERTIFICATE_REMEDY,
            ),
            Err(Error::NoResponse(why)) => (
                "NoResponse",
                format!(
                    "no report from {}: {}",
                    connection.server,
                    without_remedy(&why)
                        .trim_start_matches(&format!("cannot reach {}: ", connection.server))
                ),
                "run `systemctl start euston-server` there, or ask another server with `euston status --kubeconfig FILE`, \
                 from its data directory. A server that has restarted responds once a majority runs",
            ),
        };
        let problems =
            vec![Subject::cluster().problem(Severity::Failure, reason, &message, remedy)];
        Ok(Report {
            can_stop: self.can_stop.map(|name| Verdict {
                name: name.to_owned(),
                allowed: false,
                reasons: problems.clone(),
            }),
            problems,
            ..Report::default()
        })
    }

    async fn ask(&self, client: &Client) -> Result<Report, Error> {
        let (path, limit) = match (self.can_stop, self.namespace) {
            (Some(name), _) => (format!("{PATH}?canStop={name}"), CAN_STOP_TIMEOUT),
            (_, Some(namespace)) => (format!("{PATH}?namespace={namespace}"), TIMEOUT),
            _ => (PATH.to_owned(), TIMEOUT),
        };
        get(client, &path, limit).await
    }

    async fn ask_others(&self, connection: &Connection, global: &Global) -> Result<Report, Error> {
        let list: euston_join::MemberList =
            get(&connection.client, "/euston/v1/members", TIMEOUT).await?;
        let urls = list.members.iter().flat_map(|member| &member.client_urls);
        let mut results = FuturesUnordered::from_iter(urls.map(|url| async move {
            let ask = async {
                self.ask(
                    &cluster::other_server(global, connection, url)
                        .await
                        .map_err(Error::of)?,
                )
                .await
            };
            (url, Box::pin(ask).await)
        }));
        let mut error = Error::Outdated;
        while let Some((url, result)) = results.next().await {
            match result {
                Ok(report) => return Ok(report),
                Err(Error::Outdated) => {}
                Err(Error::NoResponse(why)) => {
                    error = Error::NoResponse(format!(
                        "it runs an earlier release, and {url} fails: {why}"
                    ))
                }
                Err(refused) => return Err(refused),
            }
        }
        Err(error)
    }
}
