//! The server's part in compiling images once for the cluster.

use std::path::Path;

use anyhow::Context;
use euston_apiserver::routes::Routes;
use euston_code::{CodeService, Peers};
use euston_sandbox::CodeStore;
use euston_supervisor::sandbox_host;
use euston_tls::HttpsClient;

use crate::library_routes;
use crate::plane::Pki;

/// Compiled code takes at most this much disk, and at most this fraction of it, as a divisor.
const BYTES_MAX: u64 = 4 << 30;
const DISK_DIVISOR: u64 = 20;

/// The routes of the server at `url`, whose data directory is `data_dir`.
pub(super) fn routes(
    data_dir: &Path,
    pki: &Pki,
    url: String,
    others: impl Fn() -> Vec<String> + Send + Sync + 'static,
) -> anyhow::Result<Routes> {
    let disk = rustix::fs::statvfs(data_dir)
        .map_or(u64::MAX, |fs| fs.f_blocks.saturating_mul(fs.f_frsize));
    let bytes_max = BYTES_MAX.min(disk / DISK_DIVISOR);
    let store = CodeStore::open(
        &data_dir.join("shared-code"),
        bytes_max,
        Some(sandbox_host::compiler()),
    );
    let store = store.context("cannot open the store of compiled code")?;
    let peers = Peers {
        own: url,
        others: Box::new(others),
        client: HttpsClient::new(pki.authority.ca_pem(), Some(&pki.node_client))?,
    };
    let router = CodeService::router(store, pki.authority.clone(), peers);
    Ok(library_routes::code(&router))
}
