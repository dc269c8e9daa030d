//! The image flags of every command that runs a node.

use clap::Args;
use euston_agent::AgentConfig;
use euston_api::quantity::Quantity;
use euston_images::{Mirror, Reference, RegistryCa, RegistrySettings};

use crate::text_file;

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
}

impl NodeImages {
    pub(crate) fn apply(&self, config: &mut AgentConfig) {
        config.image_disk_bytes = self.image_disk;
        config
            .insecure_registries
            .clone_from(&self.insecure_registry);
        config.registries = RegistrySettings {
            mirrors: self.registry_mirror.clone(),
            authorities: self.registry_ca.clone(),
        };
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
