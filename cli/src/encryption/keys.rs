//! The flags for encryption at rest, and the wrapping keys of a server.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use anyhow::{Context, anyhow};
use euston_apiserver::encryption::{Encryption, WrappingKey, parse_configuration};
use euston_tls::Authority;

use crate::text_file;

#[derive(Debug, Clone, clap::Args)]
pub(crate) struct EncryptionArgs {
    /// Kubernetes EncryptionConfiguration whose aesgcm keys protect Secrets at rest [default: a key derived from the
    /// CA's key]
    #[arg(long, value_name = "FILE")]
    encryption_provider_config: Option<PathBuf>,
    /// Read that file again on each `euston encryption` command, so that its keys can change without a restart
    #[arg(long, requires = "encryption_provider_config")]
    encryption_provider_config_automatic_reload: bool,
}

impl EncryptionArgs {
    /// Reads and validates the file that the flags name.
    pub(crate) fn load(&self) -> anyhow::Result<ProviderKeys> {
        let path = self.encryption_provider_config.as_deref();
        let reloaded = path.filter(|_| self.encryption_provider_config_automatic_reload);
        Ok(ProviderKeys {
            keys: Arc::new(Mutex::new(path.map(read).transpose()?.unwrap_or_default())),
            reloaded: reloaded.map(Path::to_owned),
        })
    }
}

/// The keys of `--encryption-provider-config`; none without it.
#[derive(Clone)]
pub(crate) struct ProviderKeys {
    keys: Arc<Mutex<Vec<WrappingKey>>>,
    /// The file, if it is to be read again.
    reloaded: Option<PathBuf>,
}

impl ProviderKeys {
    /// Encryption with these keys, and after them those of the present and former CAs.
    pub(crate) fn encryption(&self, authority: Arc<Authority>) -> Encryption {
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

    /// Reads the file again if the flags ask for that. After an error, the previous keys stay in use.
    pub(super) async fn reload(&self) -> anyhow::Result<()> {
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
