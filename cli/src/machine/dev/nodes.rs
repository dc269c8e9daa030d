//! The agents of a `dev` cluster. Each connects to the API over mTLS, as a remote agent does.

use std::net::IpAddr;

use anyhow::Context;
use euston_agent::{Agent, AgentConfig, Heartbeat};
use euston_machine::data_dir::DataDir;
use euston_machine::node;
use euston_plane::Pki;
use euston_sandbox::Runtime;
use kube::Client;

use super::args::DevArgs;

/// The default eviction thresholds.
const DEV_EVICTION: &str = "memory.available<100Mi,nodefs.available<100Mi";

/// `node-1`, `node-2`, ...
pub(crate) fn name(number: u8) -> String {
    format!("node-{number}")
}

/// Starts all agents at the same time.
///
/// # Errors
/// When one cannot start.
pub(crate) async fn start(
    args: &DevArgs,
    place: &DataDir,
    url: &str,
    pki: &Pki,
    runtime: &Runtime,
) -> anyhow::Result<Vec<Agent>> {
    let starts = (1..=args.nodes).map(|number| async move {
        let name = name(number);
        let mut config = config(number, place, url, pki, runtime)
            .with_context(|| format!("cannot prepare the node {name}"))?;
        config.port = args.agent_port;
        args.images.apply(&mut config)?;
        // A developer's disk is often nearly full, and only that developer's pods run here.
        config.eviction = DEV_EVICTION.parse()?;
        args.pods.settle(&mut config);
        args.gateway.settle(&mut config);
        // Two nodes cannot have one address.
        if number > 1 {
            config.more_addresses.clear();
        }
        Box::pin(Agent::start(config))
            .await
            .with_context(|| format!("cannot start the node {name}"))
    });
    futures::future::try_join_all(starts).await
}

fn config(
    number: u8,
    place: &DataDir,
    url: &str,
    pki: &Pki,
    runtime: &Runtime,
) -> anyhow::Result<AgentConfig> {
    let name = name(number);
    let address = IpAddr::V4(DevArgs::node_address(number));
    let identity = pki.node(&place.pki(), &name, &name, address)?;
    let authority = &pki.authority;
    let (client, _) =
        euston_client::connect(vec![url.parse()?], authority.ca_pem(), Some(&identity))?;
    let data_dir = place.node(&name);
    let heartbeat = Heartbeat::to(url.to_owned(), &identity);
    let mut config = AgentConfig::new(
        name,
        address,
        data_dir,
        client,
        authority.ca_pem(),
        identity,
    );
    config.runtime = Some(runtime.clone());
    config.heartbeat = Some(heartbeat);
    // The node never runs without its server.
    config.checkpoint = false;
    // All nodes share one runtime.
    config.shared_code = false;
    config.expose_loopback = true;
    Ok(config)
}

/// Waits until each node is registered and Ready.
///
/// # Errors
/// When the watch of a node fails, or a node is deleted meanwhile.
pub(crate) async fn all_ready(client: &Client, nodes: u8) -> anyhow::Result<()> {
    let waits = (1..=nodes).map(|number| async move { node::ready(client, &name(number)).await });
    futures::future::try_join_all(waits).await.map(|_| ())
}
