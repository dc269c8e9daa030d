//! The node that runs in a server's process.

use std::net::SocketAddr;

use anyhow::Context;
use euston_agent::{Agent, AgentConfig, Heartbeat};
use euston_sandbox::Runtime;

use super::args::ServerArgs;
use crate::data_dir::DataDir;
use crate::plane::Pki;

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
    args.images.apply(&mut config)?;
    args.pods.settle(&mut config);
    args.gateway.settle(&mut config);
    config.runtime = Some(runtime);
    Box::pin(Agent::start(config))
        .await
        .with_context(|| format!("cannot start the node {name}"))
}
