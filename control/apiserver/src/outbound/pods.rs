//! HTTPS to the pods behind one webhook or aggregated API server. The pod's node only relays the bytes.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use euston_tls::ClientBody;
use euston_tls::internal::{HandshakeError, PodClient, PodConnection, Usage, usage_of};
use http::{Request, Response};
use hyper::body::Incoming;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::agent::Agent;
use super::service::PodPort;

/// What is known of a port is dropped at the first call after this time without one to that port.
const IDLE_MAX: Duration = Duration::from_secs(90);
/// The connections that are kept for a port. Further ones close after their request.
const KEPT_MAX: usize = 8;
/// They close after this time without a call. A terminating pod without a handler for SIGTERM waits for that.
const KEPT_IDLE_MAX: Duration = Duration::from_secs(10);

/// The result of a call.
pub enum Sent {
    /// The pod serves TLS.
    Answered(Response<Incoming>),
    /// The pod serves plain HTTP, and has not got this request.
    Plain(Request<ClientBody>),
}

#[derive(Default)]
struct Port {
    /// Held during a handshake, so that concurrent calls share its result.
    connecting: tokio::sync::Mutex<()>,
    state: Mutex<PortState>,
}

#[derive(Default)]
struct PortState {
    is_plain: bool,
    kept: Vec<PodConnection>,
    /// When they close. It is set while a task waits for that time.
    expiry: Option<Instant>,
}

impl Port {
    fn keep(self: &Arc<Self>, connection: PodConnection) {
        let mut state = self.state.lock();
        if state.kept.len() < KEPT_MAX {
            state.kept.push(connection);
        }
        let expiry = Instant::now() + KEPT_IDLE_MAX;
        if state.expiry.replace(expiry).is_none() {
            tokio::spawn(Self::close_when_idle(Arc::downgrade(self), expiry));
        }
    }

    /// A connection stays open until its responses have ended.
    async fn close_when_idle(port: Weak<Self>, mut expiry: Instant) {
        loop {
            tokio::time::sleep_until(expiry).await;
            let Some(port) = port.upgrade() else { return };
            let mut state = port.state.lock();
            match state.expiry {
                Some(later) if later > expiry => expiry = later,
                _ => {
                    state.kept.clear();
                    state.expiry = None;
                    return;
                }
            }
        }
    }
}

impl PortState {
    fn take_ready(&mut self) -> Option<PodConnection> {
        self.kept.retain(|one| !one.is_closed());
        let at = self.kept.iter().position(PodConnection::is_ready)?;
        self.expiry = Some(Instant::now() + KEPT_IDLE_MAX);
        let shared = self.kept[at].share();
        Some(shared.unwrap_or_else(|| self.kept.swap_remove(at)))
    }
}

/// The trust settings and the connections.
pub struct Pods {
    client: PodClient,
    /// Why the CA bundle cannot be used. `client` then only finds out whether a port serves TLS.
    unusable: Option<String>,
    ports: Mutex<HashMap<PodPort, (Instant, Arc<Port>)>>,
}

impl Pods {
    /// With `unusable`, every call to a port that serves TLS fails with that message.
    pub fn new(client: PodClient, unusable: Option<String>) -> Self {
        Self {
            client,
            unusable,
            ports: Mutex::default(),
        }
    }

    fn port(&self, to: &PodPort) -> Arc<Port> {
        let (now, mut ports) = (Instant::now(), self.ports.lock());
        ports.retain(|_, (used, _)| now.duration_since(*used) < IDLE_MAX);
        let (used, port) = ports
            .entry(to.clone())
            .or_insert_with(|| (now, Arc::default()));
        *used = now;
        port.clone()
    }

    /// Makes the next call find out again whether the port serves TLS.
    pub fn forget(&self, to: &PodPort) {
        self.ports.lock().remove(to);
    }

    /// Sends a request whose URI is absolute. The caller applies the timeout.
    ///
    /// # Errors
    /// A message that describes the failure.
    pub async fn send(
        &self,
        agent: &Agent<'_>,
        namespace: &str,
        to: &PodPort,
        mut request: Request<ClientBody>,
    ) -> Result<Sent, String> {
        let (port, usage) = (self.port(to), usage_of(&request));
        let mut may_reuse = usage == Usage::Shared;
        loop {
            let ready = || may_reuse.then(|| port.state.lock().take_ready()).flatten();
            let (mut connection, is_reused) = match ready() {
                Some(connection) => (connection, true),
                None => {
                    let _connecting = port.connecting.lock().await;
                    if port.state.lock().is_plain {
                        return Ok(Sent::Plain(request));
                    } else if let Some(connection) = ready() {
                        (connection, true)
                    } else if let Some(connection) =
                        self.connect(agent, namespace, to, usage).await?
                    {
                        if let Some(shared) = connection.share() {
                            port.keep(shared);
                        }
                        (connection, false)
                    } else {
                        port.state.lock().is_plain = true;
                        return Ok(Sent::Plain(request));
                    }
                }
            };
            match connection.send(request).await {
                Ok(response) => {
                    if usage == Usage::Shared && connection.share().is_none() {
                        port.keep(connection);
                    }
                    return Ok(Sent::Answered(response));
                }
                Err(mut failure) => match failure.unsent.take().filter(|_| is_reused) {
                    Some(unsent) => (request, may_reuse) = (*unsent, false),
                    None => return Err(failure.to_string()),
                },
            }
        }
    }

    /// `None` if the port does not serve TLS.
    async fn connect(
        &self,
        agent: &Agent<'_>,
        namespace: &str,
        to: &PodPort,
        usage: Usage,
    ) -> Result<Option<PodConnection>, String> {
        let stream = agent.connect(namespace, &to.pod, to.port).await;
        let Some(stream) = stream.map_err(|error| error.message)? else {
            return Ok(None);
        };
        match (self.client.connect(stream, usage).await, &self.unusable) {
            (Err(HandshakeError::NotTls), _) => Ok(None),
            (_, Some(why)) => Err(why.clone()),
            (Ok(connection), None) => Ok(Some(connection)),
            (Err(error), None) => Err(error.to_string()),
        }
    }
}
