//! How a node authenticates: an agent's joins and renews its certificate, and a server's gets one from its parent.

use std::sync::Arc;

use euston_agent::{AgentConfig, Heartbeat};
use euston_join::client::{AgentJoin, JOIN_PATIENCE, Renewal, join_agent, keep_joined};
use euston_machine::data_dir::DataDir;
use euston_machine::machine;
use euston_tls::{Identity, Renewable, Trust};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::NodeConfig;
use crate::parent::protocol::Credentials;

/// Uses the server's latest credentials for all new connections.
pub(super) fn renew(own: &mut Option<Renewable>, new: Credentials) -> anyhow::Result<()> {
    let identity = Identity {
        cert_pem: new.cert_pem,
        key_pem: new.key_pem,
    };
    match own {
        Some(own) => {
            own.trust().replace(&new.ca_pem)?;
            own.replace(&identity)?;
        }
        None => *own = Some(Renewable::new(&identity, Trust::new(&new.ca_pem)?)?),
    }
    Ok(())
}

/// The configuration of a server's node. It connects only to its own server, which runs whenever the node does.
pub(super) fn of_server(
    node: &NodeConfig,
    place: &DataDir,
    own: &Renewable,
) -> anyhow::Result<AgentConfig> {
    let (name, address) = (node.name.as_str(), node.address);
    let (identity, ca_pem) = (own.current(), own.trust().pem());
    let (client, _) =
        euston_client::connect(machine::servers(&node.servers)?, &ca_pem, Some(&identity))?;
    let heartbeat = node
        .servers
        .first()
        .map(|url| Heartbeat::to(url.clone(), &identity));
    let mut config = AgentConfig::new(name, address, place.node(name), client, ca_pem, identity);
    config.heartbeat = heartbeat;
    Ok(config)
}

/// Joins the cluster, or loads the stored identity, and renews it until `stop`. Returns a configuration that
/// authenticates as the node, and the known servers.
pub(super) async fn join(
    node: &NodeConfig,
    place: &DataDir,
    stop: &CancellationToken,
) -> anyhow::Result<(AgentConfig, Vec<String>)> {
    let (name, address) = (node.name.as_str(), node.address);
    let join = AgentJoin {
        servers: machine::servers(&node.servers)?,
        token: machine::token(node.token.as_deref())?,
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
