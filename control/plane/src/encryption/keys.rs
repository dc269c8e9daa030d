//! The wrapping keys of a server.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use anyhow::{Context, anyhow};
use euston_apiserver::encryption::{Encryption, WrappingKey, parse_configuration};
use euston_machine::text_file;
use euston_tls::Authority;

/// The keys of `--encryption-provider-config`; none without it.
#[derive(Clone)]
pub struct ProviderKeys {
    keys: Arc<Mutex<Vec<WrappingKey>>>,
    /// The file, if it is to be read again.
    reloaded: Option<PathBuf>,
}

impl ProviderKeys {
    /// Reads and validates an EncryptionConfiguration. If it `is_reloaded`, each `euston encryption` command reads it again.
    pub fn load(path: Option<&Path>, is_reloaded: bool) -> anyhow::Result<Self> {
        let reloaded = path.filter(|_| is_reloaded);
        Ok(Self {
            keys: Arc::new(Mutex::new(path.map(read).transpose()?.unwrap_or_default())),
            reloaded: reloaded.map(Path::to_owned),
        })
    }

    /// Encryption with these keys, and after them those of the present and former CAs.
    pub fn encryption(&self, authority: Arc<Authority>) -> Encryption {
        let keys = self.keys.clone();
        Encryption::new(move || {
            let mut keys = keys.lock().unwrap_or_else(PoisonError::into_inner).clone();
            keys.extend(
                authority
                    .secrets()
                    .iter()
                    .map(|secret| WrappingKey::new(None, secret)),
            );
            keys
        })
    }

    /// Identifies the keys without revealing them.
    pub(crate) fn fingerprints(&self) -> Vec<String> {
        let keys = self
            .keys
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone();
        let ids = Encryption::new(move || keys.clone()).wrapping_keys();
        ids.into_iter().map(|id| id.fingerprint).collect()
    }

    /// Reads the file again if the flags ask for that. After an error, the previous keys stay in use.
    pub async fn reload(&self) -> anyhow::Result<()> {
        if let Some(path) = self.reloaded.clone() {
            let keys = tokio::task::spawn_blocking(move || read(&path)).await??;
            *self.keys.lock().unwrap_or_else(PoisonError::into_inner) = keys;
        }
        Ok(())
    }
}

fn read(path: &Path) -> anyhow::Result<Vec<WrappingKey>> {
    let read = || {
        let text = text_file::read(path).map_err(|e| e.cause)?;
        parse_configuration(text.as_bytes()).map_err(|why| anyhow!(why))
    };
    read().with_context(|| format!("cannot use --encryption-provider-config {}", path.display()))
}
