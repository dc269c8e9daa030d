//! The flags that configure certificates for Ingresses, and the request that asks whether they are set.

use std::path::PathBuf;

use anyhow::Context;
use euston_acme::Issuer;
use euston_client::errors;
use euston_machine::text_file;
use euston_plane::acme::PATH;
use serde_json::Value;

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
        let ca = self.acme_ca_file.as_deref().map(text_file::read);
        let ca = ca.transpose()?.map(String::into_bytes);
        let issuer = Issuer::new(directory, self.acme_email.as_deref(), ca.as_deref());
        issuer.map(Some).context("invalid ACME settings")
    }
}

/// Whether the cluster obtains certificates; `None` if its server is too old to tell.
///
/// # Errors
/// If the server does not respond.
pub(crate) async fn is_configured(client: &kube::Client) -> anyhow::Result<Option<bool>> {
    let request = http::Request::get(PATH).body(Vec::new())?;
    match client.request::<Value>(request).await {
        Ok(response) => Ok(response["configured"].as_bool()),
        // An older server authorizes the unknown path before it looks for it.
        Err(error) if errors::status(&error).is_some_and(|one| matches!(one.code, 403 | 404)) => {
            Ok(None)
        }
        Err(error) => Err(error).context("cannot find out whether the cluster has ACME"),
    }
}
