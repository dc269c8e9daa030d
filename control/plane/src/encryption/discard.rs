//! `euston encryption discard-secrets`: makes a store usable again whose key is lost.

use std::path::Path;

use anyhow::{Context, anyhow, ensure};
use euston_apiserver::encryption;
use euston_machine::data_dir::DataDir;
use raft_store::{Config, Store};

/// Returns the number of deleted values.
pub async fn run(name: &str, data_dir: &Path) -> anyhow::Result<usize> {
    let config = Config::new(name, data_dir.join("store"));
    ensure!(config.is_begun(), "{} holds no store", data_dir.display());
    let _locked = DataDir::open(Some(data_dir), "")?.lock().await?;
    let store = Box::pin(Store::open(config)).await;
    let store =
        store.with_context(|| format!("cannot open the store in {}", data_dir.display()))?;
    let discarded = match store.members().len() {
        1 => encryption::discard(&store)
            .await
            .map_err(|error| anyhow!(error.message)),
        _ => Err(anyhow!(
            "this cluster has other servers; copy the key from one of them, or run `euston snapshot force-new` first"
        )),
    };
    store.shutdown().await;
    discarded
}
