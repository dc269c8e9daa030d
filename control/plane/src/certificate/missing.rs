//! A data directory that has a store but no CA.

use std::path::Path;

use anyhow::{Context, ensure};
use euston_apiserver::encryption::Encryption;
use euston_machine::data_dir::DataDir;
use euston_tls::Authority;
use raft_store::{Config, Store};

/// Warns if a sole server is about to make a new CA for existing data.
///
/// # Errors
/// For a member of a larger cluster, since the others would reject a new CA; and if the CA's key encrypts the store.
pub async fn check_ca(name: &str, data_dir: &Path) -> anyhow::Result<()> {
    if !data_dir.is_dir() {
        return Ok(());
    }
    let place = DataDir::open(Some(data_dir), "")?;
    let config = Config::new(name, place.store());
    if Authority::exists(&place.pki()) || !config.is_begun() {
        return Ok(());
    }
    let place = place.lock().await?;
    let store = Box::pin(Store::open(config))
        .await
        .with_context(|| format!("cannot open the store in {}", place.store().display()))?;
    let members = store.members().len();
    // A member of a larger cluster has no quorum here.
    let status = match members {
        1 => Some(Box::pin(Encryption::default().status(&store)).await),
        _ => None,
    };
    store.shutdown().await;
    let pki = place.pki();
    let pki = pki.display();
    ensure!(
        members == 1,
        "the cluster's CA (ca.crt and ca.key) is missing from {pki}, and the other servers would reject a new one; \
         copy pki/ca.* there from another server or from a backup, or run `euston member remove {name}` and join \
         again with an empty data directory"
    );
    let wrapped_by = status.transpose()?.and_then(|status| status.wrapped_by);
    ensure!(
        wrapped_by.is_none_or(|key| key.name.is_some()),
        "the cluster's CA (ca.crt and ca.key) is missing from {pki}, and the store's Secrets are encrypted with its \
         key; copy pki/ca.* there from another server or from a backup. If the key is lost for good, see \
         `euston encryption discard-secrets --help`"
    );
    tracing::warn!(
        "the cluster's CA (ca.crt and ca.key) is missing from {pki}; making a new one. Existing kubeconfigs, join \
         tokens and agents will be rejected. To keep them, stop this process and copy the old pki/ca.* there"
    );
    Ok(())
}
