//! Transport to pods and databases on other nodes: connections to their agent, over mutual TLS.

use ahash::AHashMap;
use arc_swap::ArcSwap;
use async_trait::async_trait;
use euston_data_node::Dialer;
use euston_link::dial;
use euston_network::sockets::{LINK_PATH, LINK_PROTOCOL, Wire};
use euston_network::tunnel::{self, Connector, Tunnel, WireError};
use euston_network::{Body, RemoteTransport, Undelivered};
use euston_tls::HttpsClient;
use http::{Request, Response, Uri};
use http_body_util::BodyExt;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::runtime::Handle;

/// The query with which a node asks another to serve a link on its overflow runtime. Earlier releases ignore it.
pub(crate) const OVERFLOW_QUERY: &str = "overflow";

/// Knows where the agents of other nodes listen.
pub(crate) struct Transport {
    client: HttpsClient,
    /// The guests' threads, on which requests are sent.
    runtime: Handle,
    /// Those for floods.
    overflow: Handle,
    nodes: ArcSwap<AHashMap<String, Arc<RemoteNode>>>,
}

struct RemoteNode {
    agent: Arc<Agent>,
    tunnel: Tunnel,
}

/// The agent of another node.
struct Agent {
    client: HttpsClient,
    /// `ADDRESS:PORT`.
    address: String,
    /// The path and query that open a link for requests.
    link_path: String,
}

impl Transport {
    pub(crate) fn new(client: HttpsClient, runtime: Handle, overflow: Handle) -> Self {
        Self {
            client,
            runtime,
            overflow,
            nodes: ArcSwap::default(),
        }
    }

    /// Sets or removes the address of a node's agent. Pending requests to the node fail.
    pub(crate) fn set(&self, node: &str, agent: Option<String>) {
        let new = agent.map(|address| {
            let connector = |link_path| {
                Arc::new(Agent {
                    client: self.client.clone(),
                    address: address.clone(),
                    link_path,
                })
            };
            let agent = connector(tunnel::PATH.to_owned());
            let overflow = connector(format!("{}?{OVERFLOW_QUERY}", tunnel::PATH));
            let tunnel = Tunnel::new(agent.clone(), self.runtime.clone())
                .with_overflow(overflow, self.overflow.clone());
            Arc::new(RemoteNode { agent, tunnel })
        });
        let before = self.nodes.rcu(|nodes| {
            let mut nodes = AHashMap::clone(nodes);
            match &new {
                Some(new) => nodes.insert(node.to_owned(), new.clone()),
                None => nodes.remove(node),
            };
            nodes
        });
        if let Some(before) = before.get(node) {
            before.tunnel.close();
        }
    }

    /// Fails the pending requests to a lost node. A machine that is switched off sends nothing, and
    /// TCP would wait for half a minute.
    pub(crate) fn lost(&self, node: &str) {
        self.set(node, self.get(node).map(|node| node.agent.address.clone()));
    }

    fn get(&self, node: &str) -> Option<Arc<RemoteNode>> {
        self.nodes.load().get(node).cloned()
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
        match self.get(node) {
            Some(node) => node.tunnel.send(to, request).await,
            None => Err(Undelivered::Refused {
                request: Box::new(request),
                why: "its node is not known",
            }),
        }
    }

    async fn dial(&self, node: &str) -> io::Result<Box<dyn Wire>> {
        let unreachable = |why: String| {
            let why = format!("cannot connect to the node {node}: {why}");
            io::Error::new(ErrorKind::HostUnreachable, why)
        };
        let known = self.get(node);
        let known = known.ok_or_else(|| unreachable("its address is not known".into()))?;
        let url = format!("https://{}{LINK_PATH}", known.agent.address);
        match dial(&self.client, url, LINK_PROTOCOL).await {
            Ok(Ok(wire)) => Ok(Box::new(wire)),
            Ok(Err(status)) => Err(unreachable(format!("it responded with {status}"))),
            Err(error) => Err(unreachable(error.to_string())),
        }
    }
}

#[async_trait]
impl Dialer for Transport {
    async fn dial(&self, address: &str) -> io::Result<Box<dyn euston_data_node::Wire>> {
        let url = format!("https://{address}{}", euston_data_node::LINK_PATH);
        match dial(&self.client, url, euston_data_node::LINK_PROTOCOL).await? {
            Ok(wire) => Ok(Box::new(wire)),
            Err(status) => Err(io::Error::other(format!("it responded with {status}"))),
        }
    }
}

#[async_trait]
impl Connector for Agent {
    async fn upgrade(&self) -> io::Result<Option<Box<dyn Wire>>> {
        let url = format!("https://{}{}", self.address, self.link_path);
        let dialed = dial(&self.client, url, tunnel::PROTOCOL).await?;
        Ok(dialed.ok().map(|wire| Box::new(wire) as _))
    }

    async fn post(&self, mut request: Request<Body>) -> Result<Response<Body>, WireError> {
        let uri = Uri::try_from(format!("https://{}{}", self.address, tunnel::PATH));
        *request.uri_mut() = uri.map_err(|error| WireError::NotConnected(error.to_string()))?;
        match self.client.send(request).await {
            Ok(response) => Ok(response.map(|body| body.map_err(Into::into).boxed_unsync())),
            Err(error) if error.is_connect() => Err(WireError::NotConnected(error.to_string())),
            Err(error) => Err(WireError::Broken(error.to_string())),
        }
    }
}
