//! Refuses a copy of a running server's data directory.

use std::net::SocketAddr;
use std::path::Path;

use anyhow::ensure;
use euston_tls::{Identity, files, identify};

/// Fails if the data directory was last used at another IP address, and the server that it belongs to still runs there.
/// Two Raft members with one ID could lose acknowledged writes.
pub(super) async fn check(pki: &Path, peer: SocketAddr) -> anyhow::Result<()> {
    // Files that are missing or damaged are reported or replaced later.
    let Some((ca_pem, name, former)) = former_identity(pki, peer) else {
        return Ok(());
    };
    let found = identify(former, &ca_pem).await;
    ensure!(
        found.is_none_or(|found| found.common_name != name),
        "this data directory is a copy of that of the server which runs at {}; stop that server first, or start this \
         one with an empty --data-dir and another --name",
        former.ip()
    );
    Ok(())
}

/// The CA, and the name and address in the stored peer certificate if that address is not `peer`.
fn former_identity(pki: &Path, peer: SocketAddr) -> Option<(String, String, SocketAddr)> {
    let identity = Identity::load(pki, "peer").ok()??;
    let names = identity.names().ok()?;
    let ip = names.iter().find_map(|name| name.parse().ok())?;
    let former = Some(SocketAddr::new(ip, peer.port())).filter(|former| *former != peer)?;
    let ca_pem = files::read(&pki.join("ca.crt")).ok()??;
    Some((ca_pem, identity.subject().ok()?.common_name, former))
}
