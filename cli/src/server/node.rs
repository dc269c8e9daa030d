//! The node that runs in a server's process, and how the server judges the liveness of nodes.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::Context;
use clap::Args;
use euston_agent::{Agent, AgentConfig, Heartbeat};
use euston_heartbeat::HeartbeatConfig;
use euston_sandbox::Runtime;

use crate::args::{ServerArgs, duration};
use crate::data_dir::DataDir;
use crate::plane::Pki;

/// Flags for the detection of lost nodes.
#[derive(Args, Debug, Clone)]
pub(crate) struct LivenessOptions {
    /// How long a node may be silent before its replicated pods are replaced. From 2s to 1h, the same on every server
    /// [default: 1.25 s, longer on slow links and disks]
    #[arg(long, value_name = "DURATION", value_parser = node_loss_timeout)]
    node_loss_timeout: Option<Duration>,
}

fn node_loss_timeout(text: &str) -> Result<Duration, String> {
    let timeout = duration(text)?;
    match (2..=3600).contains(&timeout.as_secs()) {
        true => Ok(timeout),
        false => Err("expected a duration from 2s to 1h".to_owned()),
    }
}

impl LivenessOptions {
    pub(super) fn terms(&self) -> HeartbeatConfig {
        self.node_loss_timeout.map_or_else(
            HeartbeatConfig::default,
            HeartbeatConfig::with_node_loss_timeout,
        )
    }
}

/// Starts the node of this server.
pub(super) async fn start(
    args: &ServerArgs,
    name: &str,
    api: SocketAddr,
    place: &DataDir,
    pki: &Pki,
    runtime: Runtime,
) -> anyhow::Result<Agent> {
    let address = api.ip();
    let identity = pki.node(&place.pki(), "node", name, address)?;
    let ca_pem = pki.authority.ca_pem();
    // The node connects only to its own server, which runs whenever the node does.
    let (client, _) = euston_client::connect(vec![api.into()], ca_pem, Some(&identity))?;
    let data_dir = place.node(name);
    let heartbeat = Heartbeat::to(format!("https://{api}"), &identity);
    let mut config = AgentConfig::new(name, address, data_dir, client, ca_pem, identity);
    config.heartbeat = Some(heartbeat);
    config.port = args.agent_port;
    args.images.apply(&mut config);
    args.pods.settle(&mut config);
    args.gateway.settle(&mut config);
    config.runtime = Some(runtime);
    Box::pin(Agent::start(config))
        .await
        .with_context(|| format!("cannot start the node {name}"))
}
