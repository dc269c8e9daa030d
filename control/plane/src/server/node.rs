//! The credentials of a server's node, which runs in a child process.

use std::net::IpAddr;

use anyhow::Context;
use euston_machine::data_dir::DataDir;
use euston_supervisor::Node;
use euston_supervisor::protocol::Credentials;
use euston_tls::Renewable;

use crate::plane::Pki;

/// Starts the node's process with a node's certificate, and sends it each renewal.
pub(super) fn prepare(
    node: &Node,
    name: &str,
    address: IpAddr,
    place: &DataDir,
    pki: &Pki,
) -> anyhow::Result<()> {
    let identity = pki.node(&place.pki(), "node", name, address)?;
    let identity = Renewable::find(&identity).context("the node's certificate is not renewable")?;
    let (node, mut refreshed) = (node.clone(), pki.renewer.refreshed());
    let send = move || {
        let current = identity.current();
        node.prepare(Some(Credentials {
            ca_pem: identity.trust().pem(),
            cert_pem: current.cert_pem,
            key_pem: current.key_pem,
        }));
    };
    send();
    tokio::spawn(async move {
        while refreshed.changed().await.is_ok() {
            send();
        }
    });
    Ok(())
}
