//! The flags for encryption at rest.

use std::path::{Path, PathBuf};

use euston_plane::encryption::ProviderKeys;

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
    pub(crate) fn file(&self) -> Option<&Path> {
        self.encryption_provider_config.as_deref()
    }

    /// Reads and validates the file that the flags name.
    pub(crate) fn load(&self) -> anyhow::Result<ProviderKeys> {
        ProviderKeys::load(
            self.file(),
            self.encryption_provider_config_automatic_reload,
        )
    }
}
