//! A data directory that has a store but no CA.

use std::path::Path;

use anyhow::{Context, ensure};
use euston_tls::Authority;
use raft_store::{Config, Store};

use crate::place::Place;

/// Warns if a sole server is about to make a new CA for existing data.
///
/// # Errors
/// For a member of a larger cluster: the others would reject a new CA.
pub(crate) async fn check_ca(name: &str, data_dir: &Path) -> anyhow::Result<()> {
    if !data_dir.is_dir() {
        return Ok(());
    }
    let place = Place::open(Some(data_dir), "")?;
    let config = Config::new(name, place.store());
    if Authority::exists(&place.pki()) || !config.is_begun() {
        return Ok(());
    }
    let place = place.lock().await?;
    let store = Box::pin(Store::open(config))
        .await
        .with_context(|| format!("cannot open the store in {}", place.store().display()))?;
    let members = store.members().len();
    store.shutdown().await;
    let pki = place.pki();
    let pki = pki.display();
    ensure!(
        members == 1,
        "the cluster's CA (ca.crt and ca.key) is missing from {pki}, and the other servers would reject a new one; \
         copy pki/ca.* there from another server or from a backup, or run `euston member remove {name}` and join \
         again with an empty data directory"
    );
    tracing::warn!(
        "the cluster's CA (ca.crt and ca.key) is missing from {pki}; making a new one. Existing kubeconfigs, join \
         tokens and agents will be rejected. To keep them, stop this process and copy the old pki/ca.* there"
    );
    Ok(())
}
