//! `euston agent`: a node of a cluster.

mod args;
mod identity;

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use euston_agent::Agent;
use serde::Serialize;
use tokio_util::sync::CancellationToken;

use crate::data_dir::DataDir;
use crate::output::Format;
use crate::registration::Provider;
use crate::signals::Signals;
use crate::{machine, node, output, plane};
pub(crate) use args::AgentArgs;

/// How long the node's pods may take to stop.
const STOP: Duration = Duration::from_secs(20);

const PARENT_POLL: Duration = Duration::from_millis(250);

/// What `-o json` prints when the node is Ready.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Started<'a> {
    name: &'a str,
    address: String,
    servers: Vec<String>,
    ready_seconds: f64,
}

/// Runs the node until a signal.
///
/// # Errors
/// When it cannot join the cluster or cannot start.
pub(crate) async fn run(args: AgentArgs, format: Format) -> anyhow::Result<()> {
    let begun = Instant::now();
    if let Some(Provider::Local | Provider::Exec) = args.pods.registration.cloud_provider {
        bail!(
            "an agent accepts only --cloud-provider external; the other providers run in the servers"
        );
    }
    args.images.providers()?;
    if let Some(parent) = args.parent_pid {
        tokio::spawn(exit_with(parent));
    }
    let mut signals = Signals::new()?;
    plane::raise_file_limit();
    let node = tokio::select! {
        node = Box::pin(Node::start(&args)) => node?,
        () = signals.next() => return Ok(()),
    };
    let shown = tokio::select! {
        shown = Box::pin(node.show(begun, format)) => shown,
        other = node.agent.duplicate() => bail!(
            "another agent runs as the node {} at {other}, probably from a copy of this data directory; stop that \
             one first, or start this one with an empty --data-dir and another --name",
            node.name
        ),
        () = signals.next() => Ok(()),
    };
    if shown.is_ok() && format == Format::Text {
        output::text("\nStopping.\n")?;
    }
    node.staying.cancel();
    let stop = async {
        node.agent.drain().await;
        node.agent.shutdown(STOP).await;
    };
    tokio::select! {
        () = Box::pin(stop) => {}
        () = signals.next() => bail!("forced exit on a second signal; pods were not drained"),
    }
    shown
}

/// Ends this process when it is no longer a child of `parent`.
async fn exit_with(parent: u32) {
    while std::os::unix::process::parent_id() == parent {
        tokio::time::sleep(PARENT_POLL).await;
    }
    std::process::exit(1);
}

struct Node {
    name: String,
    address: std::net::IpAddr,
    servers: Vec<String>,
    client: kube::Client,
    agent: Agent,
    /// Ends the renewal of certificates.
    staying: CancellationToken,
    /// Holds the lock on the data directory.
    _place: DataDir,
}

impl Node {
    async fn start(args: &AgentArgs) -> anyhow::Result<Self> {
        let name = machine::name(args.name.as_deref())?;
        let address = machine::address(args.address)?;
        let place = DataDir::open(Some(&args.data_dir), "")?.lock().await?;
        plane::until_free(&[SocketAddr::new(address, args.agent_port)]).await;
        let staying = CancellationToken::new();
        let (mut config, servers) = identity::join(args, &name, address, &place, &staying).await?;
        let client = config.client.clone();
        config.port = args.agent_port;
        config.exclusive = true;
        args.images.apply(&mut config)?;
        args.pods.settle(&mut config);
        args.gateway.settle(&mut config);
        config.runtime = Some(
            plane::make_runtime(
                &place.code_cache(),
                euston_sandbox::Runtime::for_untrusted_images,
            )
            .await?,
        );
        let agent = Box::pin(Agent::start(config))
            .await
            .with_context(|| format!("cannot start the node {name}"))?;
        Ok(Self {
            name,
            address,
            servers,
            client,
            agent,
            staying,
            _place: place,
        })
    }

    /// Reports when the node is Ready, and then waits forever.
    async fn show(&self, begun: Instant, format: Format) -> anyhow::Result<()> {
        self.agent.confirmed().await;
        node::ready_eventually(&self.client, &self.name).await;
        crate::systemd::ready();
        let ready = begun.elapsed().as_secs_f64();
        let servers = self.servers.join(", ");
        match format {
            Format::Json => {
                let started = Started {
                    name: &self.name,
                    address: self.address.to_string(),
                    servers: self.servers.clone(),
                    ready_seconds: ready,
                };
                output::text(&format!("{}\n", serde_json::to_string(&started)?))?;
            }
            Format::Text => output::text(&format!(
                "Euston {}: node {} ({}) Ready after {ready:.2} s, in the cluster of {servers}\n{}",
                env!("CARGO_PKG_VERSION"),
                self.name,
                self.address,
                crate::logging::stop_hint(),
            ))?,
        }
        std::future::pending().await
    }
}
