//! The agents of a `dev` cluster: each a client of the API over mTLS, as if it were far away.

use std::net::IpAddr;

use anyhow::Context;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use euston_agent::{Agent, AgentConfig, Heartbeat};
use euston_sandbox::Runtime;
use euston_tls::Identity;
use kube::Client;
use kube::config::{AuthInfo, Config};

use crate::args::DevArgs;
use crate::node;
use crate::place::Place;
use crate::plane::Pki;

/// When nodes evict pods, unless told otherwise.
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
    place: &Place,
    url: &str,
    pki: &Pki,
    runtime: &Runtime,
) -> anyhow::Result<Vec<Agent>> {
    let starts = (1..=args.nodes).map(|number| async move {
        let name = name(number);
        let mut config = config(number, place, url, pki, runtime)
            .with_context(|| format!("cannot prepare the node {name}"))?;
        config.port = args.agent_port;
        args.images.apply(&mut config);
        // A developer's disk is often nearly full, and nobody else's pods are at stake.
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
    place: &Place,
    url: &str,
    pki: &Pki,
    runtime: &Runtime,
) -> anyhow::Result<AgentConfig> {
    let name = name(number);
    let address = IpAddr::V4(DevArgs::node_address(number));
    let identity = pki.node(&place.pki(), &name, &name, address)?;
    let authority = &pki.authority;
    let client = client(url, authority.ca_pem(), &identity)?;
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
    Ok(config)
}

/// A client of the API server at `url` that shows `identity`.
fn client(url: &str, ca_pem: &str, identity: &Identity) -> anyhow::Result<Client> {
    let mut config = Config::new(url.parse()?);
    let ca = ca_pem
        .lines()
        .filter(|l| !l.starts_with("-----"))
        .collect::<String>();
    config.root_cert = Some(vec![STANDARD.decode(ca)?]);
    config.auth_info = AuthInfo {
        client_certificate_data: Some(STANDARD.encode(&identity.cert_pem)),
        client_key_data: Some(STANDARD.encode(&identity.key_pem).into()),
        ..AuthInfo::default()
    };
    Ok(Client::try_from(config)?)
}

/// Waits until each node is registered and Ready.
///
/// # Errors
/// When the watch of a node fails, or a node is deleted meanwhile.
pub(crate) async fn all_ready(client: &Client, nodes: u8) -> anyhow::Result<()> {
    let waits = (1..=nodes).map(|number| async move { node::ready(client, &name(number)).await });
    futures::future::try_join_all(waits).await.map(|_| ())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_is_made_from_certificates() {
        let dir = tempfile::tempdir().unwrap();
        let authority = euston_tls::Authority::load_or_create(dir.path()).unwrap();
        let identity = authority
            .issue_client("system:node:n", &["system:nodes"])
            .unwrap();
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .unwrap();
        runtime.block_on(async {
            client("https://127.0.0.1:6443", authority.ca_pem(), &identity).unwrap();
        });
    }
}
