//! Transport to pods on other nodes: HTTP/2 over mutual TLS to their agent.

use ahash::AHashMap;
use arc_swap::ArcSwap;
use async_trait::async_trait;
use euston_network::sockets::{LINK_PATH, LINK_PROTOCOL, Wire};
use euston_network::tunnel::{self, WireError};
use euston_network::{Body, RemoteTransport, Undelivered};
use euston_tls::HttpsClient;
use http::{HeaderValue, Request, Response, StatusCode, Uri, header};
use http_body_util::BodyExt;
use hyper_util::rt::TokioIo;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// Knows where the agents of other nodes listen.
pub(crate) struct Transport {
    client: HttpsClient,
    agents: ArcSwap<AHashMap<String, Agent>>,
}

/// The agent of another node.
#[derive(Clone)]
struct Agent {
    /// `ADDRESS:PORT`.
    address: Arc<str>,
    /// Cancels pending requests when the node is lost.
    dead: CancellationToken,
}

impl Transport {
    pub(crate) fn new(client: HttpsClient) -> Self {
        Self {
            client,
            agents: ArcSwap::default(),
        }
    }

    /// Sets or removes the address of a node's agent.
    pub(crate) fn set(&self, node: &str, agent: Option<String>) {
        let agent = agent.map(|address| Agent {
            address: address.into(),
            dead: CancellationToken::new(),
        });
        let before = self.agents.rcu(|agents| {
            let mut agents = AHashMap::clone(agents);
            match &agent {
                Some(agent) => agents.insert(node.to_owned(), agent.clone()),
                None => agents.remove(node),
            };
            agents
        });
        if let Some(before) = before.get(node) {
            before.dead.cancel();
        }
    }

    /// Fails the pending requests to a lost node. A machine that is switched off sends nothing, and
    /// TCP would wait for half a minute.
    pub(crate) fn lost(&self, node: &str) {
        let agent = self.agents.load().get(node).map(|a| a.address.to_string());
        self.set(node, agent);
    }
}

#[async_trait]
impl RemoteTransport for Transport {
    async fn send(
        &self,
        node: &str,
        to: SocketAddr,
        request: Request<Body>,
    ) -> Result<Response<Body>, Undelivered> {
        let agent = self.agents.load().get(node).cloned();
        let Some(agent) = agent else {
            return Err(Undelivered::Refused {
                request: Box::new(request),
                why: "its node is not known",
            });
        };
        let client = self.client.clone();
        let sending = |wire| async move {
            tokio::select! {
                sent = post(client, agent.address, wire) => sent,
                () = agent.dead.cancelled() => Err(WireError::Broken("the node is lost".into())),
            }
        };
        tunnel::exchange(to, request, sending).await
    }

    async fn dial(&self, node: &str) -> io::Result<Box<dyn Wire>> {
        let unreachable = |why: String| {
            let why = format!("cannot connect to the node {node}: {why}");
            io::Error::new(ErrorKind::HostUnreachable, why)
        };
        let agent = self.agents.load().get(node).cloned();
        let agent = agent.ok_or_else(|| unreachable("its address is not known".into()))?;
        let mut request = Request::new(euston_network::empty());
        *request.uri_mut() =
            uri(&agent.address, LINK_PATH).map_err(|error| unreachable(error.to_string()))?;
        let headers = request.headers_mut();
        headers.insert(header::CONNECTION, HeaderValue::from_static("upgrade"));
        headers.insert(header::UPGRADE, HeaderValue::from_static(LINK_PROTOCOL));
        let answer = self.client.upgrade(request).await;
        let answer = answer.map_err(|error| unreachable(error.to_string()))?;
        if answer.status() != StatusCode::SWITCHING_PROTOCOLS {
            return Err(unreachable(format!(
                "it responded with {}",
                answer.status()
            )));
        }
        let upgraded = hyper::upgrade::on(answer).await;
        let upgraded = upgraded.map_err(|error| unreachable(error.to_string()))?;
        Ok(Box::new(TokioIo::new(upgraded)))
    }
}

fn uri(agent: &str, path: &str) -> http::Result<Uri> {
    Uri::builder()
        .scheme("https")
        .authority(agent)
        .path_and_query(path)
        .build()
}

async fn post(
    client: HttpsClient,
    agent: Arc<str>,
    mut wire: Request<Body>,
) -> Result<Response<Body>, WireError> {
    *wire.uri_mut() =
        uri(&agent, tunnel::PATH).map_err(|error| WireError::NotConnected(error.to_string()))?;
    match client.send(wire).await {
        Ok(response) => Ok(response.map(|body| body.map_err(Into::into).boxed_unsync())),
        Err(error) if error.is_connect() => Err(WireError::NotConnected(error.to_string())),
        Err(error) => Err(WireError::Broken(error.to_string())),
    }
}
