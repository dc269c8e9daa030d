//! Runs the agent as the parent process directs.

use std::future::pending;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use euston_agent::{Agent, HandoverStep, Predecessor, SocketKey, SocketStore, Supervision};
use euston_machine::{node, telemetry};
use euston_sandbox::Runtime;
use euston_tls::Renewable;
use tokio::runtime::Handle;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::confine::RESOLVER_FILES;
use super::{Setup, identity};
use crate::parent::protocol;
use crate::parent::protocol::{FromNode, ToNode};
use crate::parent::{ALIVE_EVERY, Channel, Sender};
use crate::sandbox_host;

/// How long the node's pods may take to stop.
const STOP: Duration = Duration::from_secs(20);
/// Messages that wait to be handled. Further ones wait in the socket.
const MESSAGES_MAX: usize = 64;
const RESOLVER_CHECK: Duration = Duration::from_secs(5);

#[derive(Debug, thiserror::Error)]
#[error(
    "another agent runs as the node {name} at {other}, probably from a copy of this data directory; stop that one \
     first, or start this one with an empty --data-dir and another --name"
)]
pub(super) struct Duplicate {
    name: String,
    other: SocketAddr,
}

/// The connection to the parent.
struct Parent {
    sender: Sender,
    messages: mpsc::Receiver<(ToNode, Option<OwnedFd>)>,
    /// Of a server's node.
    identity: Option<Renewable>,
    sockets: Vec<OwnedFd>,
    released: CancellationToken,
    exited: CancellationToken,
}

impl Parent {
    fn new(mut channel: Channel) -> Self {
        let (sender, (forward, messages)) = (channel.sender.clone(), mpsc::channel(MESSAGES_MAX));
        tokio::spawn(async move {
            while let Ok(message) = channel.receive().await {
                let socket = matches!(message, ToNode::Socket).then(|| channel.descriptor());
                let _ = forward.send((message, socket.flatten())).await;
            }
            // The parent is gone, and with it the lock on the data directory.
            std::process::exit(1);
        });
        Self {
            sender,
            messages,
            identity: None,
            sockets: Vec::new(),
            released: CancellationToken::new(),
            exited: CancellationToken::new(),
        }
    }

    /// The next message that does not only change this value. Cancel safe.
    async fn next(&mut self) -> anyhow::Result<ToNode> {
        loop {
            let message = self.messages.recv().await;
            match message.context("the parent process is gone")? {
                (ToNode::Socket, socket) => self.sockets.extend(socket),
                (ToNode::Credentials(new), _) => identity::renew(&mut self.identity, new)?,
                (ToNode::PredecessorReleased, _) => self.released.cancel(),
                (ToNode::PredecessorExited, _) => self.exited.cancel(),
                (message, _) => return Ok(message),
            }
        }
    }

    fn supervision(
        &mut self,
        predecessor: Option<protocol::Predecessor>,
        held_back: Vec<(u64, Duration)>,
    ) -> Supervision {
        Supervision {
            sockets: std::mem::take(&mut self.sockets),
            store: Box::new(ParentStore(self.sender.clone())),
            predecessor: predecessor.map(|predecessor| match predecessor {
                protocol::Predecessor::Crashed(how) => Predecessor::Crashed(how),
                protocol::Predecessor::Running(exclusive) => Predecessor::Running {
                    exclusive,
                    released: self.released.clone(),
                    exited: self.exited.clone(),
                },
            }),
            held_back,
        }
    }
}

struct ParentStore(Sender);

impl SocketStore for ParentStore {
    fn keep(&self, socket: OwnedFd) {
        self.0.send_with(&FromNode::Socket, Some(Arc::new(socket)));
    }

    fn close(&self, SocketKey { address, is_udp }: SocketKey) {
        self.0.send(&FromNode::Close { address, is_udp });
    }
}

pub(super) async fn run(setup: Setup, channel: Channel) -> anyhow::Result<()> {
    let Setup {
        node,
        place,
        is_of_server,
    } = setup;
    let name = node.name.clone();
    // A terminal and `pkill` signal this process too, but the parent decides.
    for kind in [
        SignalKind::interrupt(),
        SignalKind::terminate(),
        SignalKind::hangup(),
    ] {
        drop(signal(kind).context("cannot listen for signals")?);
    }
    let mut parent = Parent::new(channel);
    let sender = parent.sender.clone();
    let _telemetry = telemetry::start()?;
    let runtime =
        sandbox_host::make_runtime(&place.code_cache(), Runtime::for_untrusted_images).await?;
    let mut preloaded = Vec::new();
    let supervision = loop {
        match parent.next().await? {
            ToNode::Preload => {
                preloaded = euston_agent::preload(place.node(&name), runtime.clone()).await?;
                sender.send(&FromNode::Preloaded);
            }
            ToNode::Run {
                predecessor,
                held_back,
                alive_every,
            } => {
                // Also for a parent that does not ask: a reload may replace it with one that expects the reports.
                let interval = alive_every.unwrap_or(ALIVE_EVERY);
                tokio::spawn(report_alive(
                    sender.clone(),
                    interval,
                    runtime.threads().clone(),
                ));
                break parent.supervision(predecessor, held_back);
            }
            _ => {}
        }
    };

    let renewing = CancellationToken::new();
    let (mut config, servers) = match &parent.identity {
        Some(own) => (identity::of_server(&node, &place, own)?, Vec::new()),
        None => Box::pin(identity::join(&node, &place, &renewing)).await?,
    };
    let client = config.client.clone();
    config.exclusive = !is_of_server;
    config.runtime = Some(runtime);
    (node.configure)(&mut config)?;
    let agent = Box::pin(Agent::start_supervised(config, supervision)).await;
    let agent = agent.with_context(|| format!("cannot start the node {name}"))?;
    sender.send(&FromNode::Started);

    let last = {
        let mut progress = pin!(async {
            agent.resumed().await;
            drop(preloaded);
            sender.send(&FromNode::Resumed);
            if is_of_server {
                resolver_lost().await;
                sender.send(&FromNode::Outdated);
            } else {
                agent.confirmed().await;
                Box::pin(node::ready_eventually(&client, &name)).await;
                sender.send(&FromNode::Ready { servers });
            }
            pending::<()>().await;
        });
        loop {
            tokio::select! {
                () = &mut progress => {}
                other = agent.duplicate() => return Err(Duplicate { name: name.clone(), other }.into()),
                message = parent.next() => match message? {
                    ToNode::Wake { namespace, name } => agent.wake(&namespace, &name),
                    ToNode::PodReleased { uid } => agent.release_pod(&uid),
                    last @ (ToNode::HandOver | ToNode::Drain) => break last,
                    _ => {}
                },
            }
        }
    };
    renewing.cancel();
    if matches!(last, ToNode::HandOver) {
        let of_pods = sender.clone();
        let released = move |uid: &str| of_pods.send(&FromNode::PodReleased { uid: uid.into() });
        let report = move |step| sender.send(&message_of(step));
        agent
            .hand_over_pods(Box::new(report), Box::new(released))
            .await;
        return Ok(());
    }
    Box::pin(agent.drain()).await;
    sender.send(&FromNode::Drained);
    while !matches!(parent.next().await?, ToNode::Shutdown) {}
    Box::pin(agent.shutdown(STOP)).await;
    Ok(())
}

fn message_of(step: HandoverStep) -> FromNode {
    match step {
        HandoverStep::Yielded(exclusive) => FromNode::Yielded { exclusive },
        HandoverStep::Released => FromNode::Released,
        HandoverStep::Demand { namespace, name } => FromNode::Demand { namespace, name },
    }
}

/// Each report has passed through the agent's threads and the guests'.
async fn report_alive(sender: Sender, interval: Duration, guests: Handle) {
    loop {
        sleep(interval).await;
        let _ = guests.spawn(async {}).await;
        sender.send(&FromNode::Alive);
    }
}

/// Completes when a file of the resolver that was readable is denied. That happens when it is replaced in a directory that
/// also holds one of the server's secrets; see [`super::confine`].
async fn resolver_lost() {
    let is_denied = |file: &&str| {
        std::fs::File::open(file).is_err_and(|error| error.kind() == ErrorKind::PermissionDenied)
    };
    let readable: Vec<_> = RESOLVER_FILES
        .into_iter()
        .filter(|file| !is_denied(file))
        .collect();
    while !readable.iter().any(is_denied) {
        sleep(RESOLVER_CHECK).await;
    }
    tracing::warn!(
        "the resolver's files were replaced, so the node moves to a new process that may read them; to avoid this, keep the server's token and keys out of /etc"
    );
}
