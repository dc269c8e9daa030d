//! The image flags of every command that runs a node.

use std::path::PathBuf;

use anyhow::{Context, anyhow};
use clap::Args;
use euston_agent::AgentConfig;
use euston_api::quantity::Quantity;
use euston_images::{CredentialProviders, Mirror, Reference, RegistryCa, RegistrySettings};
use euston_machine::text_file;

/// Room for some small images; with less, every pull would push out the last one.
const DISK_MIN: i64 = 64 << 20;

#[derive(Args, Debug, Clone, Default)]
pub(crate) struct NodeImages {
    /// Disk space for a node's images and compiled code, as in 20Gi. Unused images are removed above it [default: 10%
    /// of the disk]
    #[arg(long, value_name = "SIZE", value_parser = disk)]
    pub(crate) image_disk: Option<u64>,
    /// Pull from this registry without TLS, as is the default for loopback addresses; may be repeated
    #[arg(long, value_name = "HOST[:PORT]", value_parser = registry)]
    pub(crate) insecure_registry: Vec<String>,
    /// Try this mirror before the registry, as in docker.io=https://mirror.example.com; `*` is every registry; may
    /// be repeated
    #[arg(long, value_name = "REGISTRY=URL")]
    pub(crate) registry_mirror: Vec<Mirror>,
    /// PEM file of certificate authorities to trust for registries, in addition to the system's; may be repeated
    #[arg(long, value_name = "FILE", value_parser = authority)]
    pub(crate) registry_ca: Vec<RegistryCa>,
    /// A kubelet CredentialProviderConfig, which names programs that return registry passwords
    #[arg(
        long,
        value_name = "FILE",
        requires = "image_credential_provider_bin_dir"
    )]
    pub(crate) image_credential_provider_config: Option<PathBuf>,
    /// The directory of those programs
    #[arg(
        long,
        value_name = "DIR",
        requires = "image_credential_provider_config"
    )]
    pub(crate) image_credential_provider_bin_dir: Option<PathBuf>,
}

impl NodeImages {
    /// Loads the credential providers. Commands also call it first, to fail before they change anything.
    pub(crate) fn providers(&self) -> anyhow::Result<CredentialProviders> {
        let (Some(file), Some(bin_dir)) = (
            &self.image_credential_provider_config,
            &self.image_credential_provider_bin_dir,
        ) else {
            return Ok(CredentialProviders::default());
        };
        let load = || -> anyhow::Result<_> {
            let text = text_file::read(file).map_err(|e| e.cause)?;
            let json = euston_types::yaml::to_json(text.as_bytes()).map_err(|why| anyhow!(why))?;
            Ok(CredentialProviders::new(&json, bin_dir)?)
        };
        let flag = "--image-credential-provider-config";
        load().with_context(|| format!("cannot use {flag} {}", file.display()))
    }

    pub(crate) fn apply(&self, config: &mut AgentConfig) -> anyhow::Result<()> {
        config.credential_providers = self.providers()?;
        config.image_disk_bytes = self.image_disk;
        config
            .insecure_registries
            .clone_from(&self.insecure_registry);
        config.registries = RegistrySettings {
            mirrors: self.registry_mirror.clone(),
            authorities: self.registry_ca.clone(),
        };
        Ok(())
    }
}

fn authority(path: &str) -> Result<RegistryCa, String> {
    let pem = text_file::read(path.as_ref()).map_err(|e| e.cause.to_string())?;
    RegistryCa::from_pem(pem.as_bytes())
}

fn disk(text: &str) -> Result<u64, String> {
    let bytes = Quantity::parse(text)
        .map_err(|_| format!("invalid size {text:?}: expected a quantity, as in 20Gi or 500Mi"))?
        .value();
    match u64::try_from(bytes) {
        Ok(size) if bytes >= DISK_MIN => Ok(size),
        _ => Err(format!("{text} is too small: expected at least 64Mi")),
    }
}

fn registry(text: &str) -> Result<String, String> {
    match format!("{text}/x").parse::<Reference>() {
        Ok(Reference {
            host: Some(host),
            name,
            ..
        }) if name == "x" => Ok(host),
        _ => Err(format!(
            "invalid registry {text:?}: expected HOST[:PORT], as in registry.example.com:5000"
        )),
    }
}
