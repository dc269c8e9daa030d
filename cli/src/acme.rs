//! The flags that configure certificates for Ingresses.

use std::path::PathBuf;

use anyhow::Context;
use euston_acme::Issuer;

#[derive(Debug, Clone, clap::Args)]
pub(crate) struct AcmeArgs {
    /// Directory of an ACME server that issues certificates for Ingresses. Setting it accepts that CA's terms of service
    #[arg(long, value_name = "URL")]
    acme_directory: Option<String>,
    /// Contact address for the ACME account
    #[arg(long, value_name = "ADDRESS", requires = "acme_directory")]
    acme_email: Option<String>,
    /// PEM file with CAs to trust for the ACME server's own certificate, besides the system's
    #[arg(long, value_name = "FILE", requires = "acme_directory")]
    acme_ca_file: Option<PathBuf>,
}

impl AcmeArgs {
    pub(crate) fn issuer(&self) -> anyhow::Result<Option<Issuer>> {
        let Some(directory) = &self.acme_directory else {
            return Ok(None);
        };
        let read = |path: &PathBuf| {
            std::fs::read(path).with_context(|| format!("cannot read {}", path.display()))
        };
        let ca = self.acme_ca_file.as_ref().map(read).transpose()?;
        let issuer = Issuer::new(directory, self.acme_email.as_deref(), ca.as_deref());
        issuer.map(Some).context("invalid ACME settings")
    }
}
