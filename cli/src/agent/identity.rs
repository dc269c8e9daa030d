//! Joining an agent to its cluster, and renewing its certificate.

use std::net::IpAddr;
use std::sync::Arc;

use euston_agent::{AgentConfig, Heartbeat};
use euston_join::client::{AgentJoin, JOIN_PATIENCE, Renewal, join_agent, keep_joined};
use euston_tls::{Renewable, Trust};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::args::AgentArgs;
use crate::data_dir::DataDir;
use crate::machine;

/// Joins the cluster, or loads the stored identity, and renews it until `stop`. Returns a configuration that
/// authenticates as the node, and the known servers.
pub(super) async fn join(
    args: &AgentArgs,
    name: &str,
    address: IpAddr,
    place: &DataDir,
    stop: &CancellationToken,
) -> anyhow::Result<(AgentConfig, Vec<String>)> {
    let join = AgentJoin {
        servers: machine::servers(&args.server)?,
        token: machine::token(args.token.as_deref())?,
        name: name.to_owned(),
        addresses: vec![address],
        dir: place.pki(),
        patience: JOIN_PATIENCE,
    };
    let joined = join_agent(&join).await?;
    // Before any TLS configuration is built from it. The configurations keep it alive.
    let _renewable = Renewable::new(&joined.identity, Trust::new(&joined.ca_pem)?)?;
    let (client, servers) = euston_client::connect(
        joined.servers.clone(),
        &joined.ca_pem,
        Some(&joined.identity),
    )?;
    let mut config = AgentConfig::new(
        name,
        address,
        place.node(name),
        client.clone(),
        joined.ca_pem,
        joined.identity.clone(),
    );
    let identity = watch::Sender::new(joined.identity);
    let known = servers.clone();
    config.heartbeat = Some(Heartbeat {
        servers: Arc::new(move || {
            let servers = known.list().into_iter();
            servers.map(|server| format!("https://{server}")).collect()
        }),
        identity: identity.subscribe(),
    });
    let renewal = Renewal {
        client,
        servers,
        dir: join.dir.clone(),
        identity,
    };
    tokio::spawn(keep_joined(renewal, join, stop.clone()));
    let servers = joined.servers.iter().map(ToString::to_string).collect();
    Ok((config, servers))
}
