//! The node that runs in a server's process, and how the server judges the liveness of nodes.

use std::net::SocketAddr;

use anyhow::Context;
use clap::Args;
use euston_agent::{Agent, AgentConfig, Heartbeat};
use euston_heartbeat::Terms;
use euston_sandbox::Runtime;

use crate::args::ServerArgs;
use crate::place::Place;
use crate::plane::Pki;

/// Flags for the detection of lost nodes.
#[derive(Args, Debug, Clone)]
pub(crate) struct LivenessOptions {}

impl LivenessOptions {
    pub(super) fn terms(&self) -> Terms {
        Terms::default()
    }
}

/// Starts the node of this server.
pub(super) async fn start(
    args: &ServerArgs,
    name: &str,
    api: SocketAddr,
    place: &Place,
    pki: &Pki,
    runtime: Runtime,
) -> anyhow::Result<Agent> {
    let address = api.ip();
    let identity = pki.node(&place.pki(), "node", name, address)?;
    let ca_pem = pki.authority.ca_pem();
    // Its own server is the one that is up whenever it is.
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
