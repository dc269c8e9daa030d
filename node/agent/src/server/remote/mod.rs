//! Remote access to this node's pods through the API server: exec, attach, port-forward, proxy and
//! copy.
//!
//! The API server passes upgraded connections through, so the node implements the client's protocol
//! (`euston_streams`). Paths and queries are the kubelet's.
//!
//! [`exec`] runs a command in a container, [`attach`] joins its main program, [`copy`] emulates
//! the commands of `kubectl cp`, [`forward`] connects to ports, and [`proxy`] forwards the API server's requests and connections.

// The errors here are the responses to send, made once per request that is refused.
#![allow(clippy::result_large_err)]

mod attach;
mod copy;
mod exec;
mod forward;
mod proxy;

use crate::server::{Api, MASTERS, refusal};
use crate::streams::live::LiveContainer;
use crate::streams::pipe::Pipe;
use crate::streams::tty;
use axum::Router;
use axum::body::Body;
use axum::extract::{Extension, Path, Request, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::{any, get};
use euston_sandbox::StdStream;
use euston_shares::{Permit, Pool, Tenant};
use euston_streams::{
    Channel, CommandSession, ForwardSession, NegotiatedProtocol, Purpose, StreamOptions, negotiate,
};
use euston_tls::PeerIdentity;
use futures::future::BoxFuture;
use hyper::upgrade::{OnUpgrade, Upgraded};
use hyper_util::rt::TokioIo;
use std::time::Duration;

/// Concurrent sessions per node, of which a namespace gets 256; further ones get 429. Each may hold a message of 4 MiB and a few
/// hundred KiB of buffers.
const SESSIONS_MAX: usize = 293;
/// How long the API server may take to complete an upgrade.
const UPGRADE_TIMEOUT: Duration = Duration::from_secs(30);

/// Limits concurrent sessions.
#[derive(Clone)]
pub(super) struct Sessions(Pool);

impl Default for Sessions {
    fn default() -> Self {
        Self(Pool::new(SESSIONS_MAX))
    }
}

impl Sessions {
    fn open(&self, namespace: &str) -> Result<Permit, Response> {
        let permit = self.0.try_acquire(&Tenant::namespace(namespace), 1);
        permit.ok_or_else(|| {
            let why =
                format!("the namespace has used its share of this node's {SESSIONS_MAX} sessions");
            (StatusCode::TOO_MANY_REQUESTS, why).into_response()
        })
    }
}

pub(super) fn routes() -> Router<Api> {
    Router::new()
        .route("/exec/{namespace}/{pod}/{container}", any(exec_in))
        .route("/attach/{namespace}/{pod}/{container}", any(attach_to))
        .route("/portForward/{namespace}/{pod}", any(forward_to))
        .route("/connect/{namespace}/{pod}/{port}", get(proxy::connect))
        .route("/proxy/{namespace}/{pod}/{port}/", any(proxy::pass_on))
        .route(
            "/proxy/{namespace}/{pod}/{port}/{*rest}",
            any(proxy::pass_on),
        )
}

/// What the query of exec and attach asks for.
#[derive(Debug, Default)]
struct StreamQuery {
    command: Vec<String>,
    input: bool,
    output: bool,
    error: bool,
    tty: bool,
    port: Vec<String>,
}

impl StreamQuery {
    fn of(request: &Request) -> Self {
        let mut query = Self::default();
        let text = request.uri().query().unwrap_or_default();
        for (name, value) in form_urlencoded::parse(text.as_bytes()) {
            let on = matches!(&*value, "1" | "true");
            match &*name {
                "command" => query.command.push(value.into_owned()),
                "input" => query.input = on,
                "output" => query.output = on,
                "error" => query.error = on,
                "tty" => query.tty = on,
                "port" => query.port.push(value.into_owned()),
                _ => {}
            }
        }
        query
    }

    fn options(&self) -> Result<StreamOptions, Response> {
        StreamOptions::new(self.input, self.output, self.error, self.tty).map_err(bad_request)
    }
}

fn bad_request(why: impl Into<String>) -> Response {
    (StatusCode::BAD_REQUEST, why.into()).into_response()
}

type Peer = Option<Extension<PeerIdentity>>;
type Target = Path<(String, String, String)>;

async fn exec_in(
    State(api): State<Api>,
    peer: Peer,
    Path((namespace, pod, container)): Target,
    request: Request,
) -> Response {
    let query = StreamQuery::of(&request);
    let begun = (|| {
        check(peer.as_ref())?;
        let options = query.options()?;
        let live = api.manager.live(&namespace, &pod, &container);
        let live = live.map_err(IntoResponse::into_response)?;
        if query.command.is_empty() {
            return Err(bad_request(
                "you must specify at least one command for the container",
            ));
        }
        let (upgrade, response) =
            PendingUpgrade::open(&api, &namespace, request, Purpose::Command)?;
        upgrade.command(&api, options, move |session| {
            match copy::parse(&query.command) {
                Some(task) => Box::pin(copy::run(session, live, task)),
                None => Box::pin(exec::run(session, live, query.command, options.tty)),
            }
        });
        Ok(response)
    })();
    begun.unwrap_or_else(|refused: Response| refused)
}

async fn attach_to(
    State(api): State<Api>,
    peer: Peer,
    Path((namespace, pod, container)): Target,
    request: Request,
) -> Response {
    let query = StreamQuery::of(&request);
    let begun = (|| {
        check(peer.as_ref())?;
        let options = query.options()?;
        let live = api.manager.live(&namespace, &pod, &container);
        let live: LiveContainer = live.map_err(IntoResponse::into_response)?;
        // Attach before responding, so that the client sees all later output.
        let tap = live.taps.join().ok_or_else(|| {
            let why = format!("too many clients are attached to container {container:?} already");
            (StatusCode::TOO_MANY_REQUESTS, why).into_response()
        })?;
        let (upgrade, response) =
            PendingUpgrade::open(&api, &namespace, request, Purpose::Command)?;
        upgrade.command(&api, options, move |session| {
            Box::pin(attach::run(session, live, tap, options.tty))
        });
        Ok(response)
    })();
    begun.unwrap_or_else(|refused: Response| refused)
}

async fn forward_to(
    State(api): State<Api>,
    peer: Peer,
    Path((namespace, pod)): Path<(String, String)>,
    request: Request,
) -> Response {
    let query = StreamQuery::of(&request);
    let begun = (|| {
        check(peer.as_ref())?;
        let ip = api
            .manager
            .address(&namespace, &pod)
            .map_err(IntoResponse::into_response)?;
        let ports = query.port.iter().map(String::as_str);
        let ports = euston_streams::ports(ports).map_err(bad_request)?;
        let (upgrade, response) =
            PendingUpgrade::open(&api, &namespace, request, Purpose::PortForward)?;
        if ports.is_empty() && ForwardSession::needs_ports(upgrade.protocol) {
            return Err(bad_request("query parameter \"port\" is required"));
        }
        let net = api.net.clone();
        upgrade.run(&api, move |io, protocol| async move {
            match ForwardSession::begin(io, protocol, &ports).await {
                Ok(session) => {
                    forward::run(session, net, ip, format!("{namespace}/{pod}")).await;
                }
                Err(error) => tracing::debug!(%error, "cannot start a port-forward session"),
            }
        });
        Ok(response)
    })();
    begun.unwrap_or_else(|refused: Response| refused)
}

/// Allows only the API server and administrators.
fn check(peer: Option<&Extension<PeerIdentity>>) -> Result<(), Response> {
    refusal(peer, MASTERS).map_or(Ok(()), Err)
}

/// A connection that is about to be upgraded.
struct PendingUpgrade {
    upgrade: OnUpgrade,
    protocol: NegotiatedProtocol,
    permit: Permit,
}

impl PendingUpgrade {
    /// Negotiates a protocol with the client, and builds the upgrade response.
    fn open(
        api: &Api,
        namespace: &str,
        mut request: Request,
        purpose: Purpose,
    ) -> Result<(Self, Response), Response> {
        let (protocol, headers) = negotiate(request.headers(), purpose).map_err(|refusal| {
            let mut response = (refusal.status, refusal.message).into_response();
            response.headers_mut().extend(refusal.headers);
            response
        })?;
        let upgrade = request.extensions_mut().remove::<OnUpgrade>();
        let upgrade =
            upgrade.ok_or_else(|| bad_request("unable to upgrade: this needs HTTP/1.1"))?;
        let permit = api.sessions.open(namespace)?;
        let mut response = Response::new(Body::empty());
        *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
        *response.headers_mut() = headers;
        let pending = Self {
            upgrade,
            protocol,
            permit,
        };
        Ok((pending, response))
    }

    /// Runs a session on the connection, until it ends or the agent shuts down.
    fn run<F>(
        self,
        api: &Api,
        session: impl FnOnce(TokioIo<Upgraded>, NegotiatedProtocol) -> F + Send + 'static,
    ) where
        F: Future<Output = ()> + Send,
    {
        let shutdown = api.shutdown.clone();
        let Self {
            upgrade,
            protocol,
            permit,
        } = self;
        tokio::spawn(shutdown.run_until_cancelled_owned(async move {
            match tokio::time::timeout(UPGRADE_TIMEOUT, upgrade).await {
                Ok(Ok(upgraded)) => session(TokioIo::new(upgraded), protocol).await,
                Ok(Err(error)) => tracing::debug!(%error, "a connection upgrade failed"),
                Err(_) => tracing::debug!("a connection upgrade timed out"),
            }
            drop(permit);
        }));
    }

    fn command(
        self,
        api: &Api,
        options: StreamOptions,
        run: impl FnOnce(CommandSession) -> BoxFuture<'static, ()> + Send + 'static,
    ) {
        self.run(api, move |io, protocol| async move {
            match CommandSession::begin(io, protocol, options).await {
                Ok(session) => run(session).await,
                Err(error) => tracing::debug!(%error, "cannot start a session"),
            }
        });
    }
}

/// Shows the client what comes out of a pipe, until that is closed or the client gone.
async fn show(session: &CommandSession, pipe: &Pipe, tty: bool) {
    while let Some((stream, bytes)) = pipe.next().await {
        let channel = match stream {
            StdStream::Stderr if !tty => Channel::Stderr,
            // A terminal has one screen.
            _ => Channel::Stdout,
        };
        let bytes = if tty { tty::on_screen(bytes) } else { bytes };
        if session.output(channel, bytes).await.is_err() {
            // The guest must not block on a client that has disconnected.
            pipe.close();
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_namespace_leaves_sessions_for_another() {
        let sessions = Sessions::default();
        let held: Vec<_> = std::iter::from_fn(|| sessions.open("greedy").ok()).collect();
        assert_eq!(held.len(), 256);
        assert!(sessions.open("quiet").is_ok());
    }
}
