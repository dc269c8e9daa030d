//! Pushing to the cluster's registry through a `kube::Client`, and pulling from there and elsewhere.
//!
//! ```text
//! puller -> found (index, layout) -> read (manifests, blobs) -> arriving (verified) -> a file or bundle
//! ```

mod call;
mod capabilities;
mod chunk_reader;
mod cluster_hosts;
mod error;
mod found;
mod manage;
mod providers;
mod puller;
mod push;
mod read;
mod remote_registries;
mod settings;
mod throttle;

use bytes::Bytes;
use serde::Serialize;

use crate::contents::Contents;
use crate::layout::Layout;
use crate::{Digest, Reference};
use call::Call;
pub use cluster_hosts::names_server;
use error::ErrorContext;
pub use error::ImageError;
pub use found::{Found, FoundFiles};
pub use manage::Listed;
pub use providers::{CredentialProviders, ProviderConfigError};
pub use puller::{Opened, Puller};
use read::{Reader, Via};
pub(crate) use remote_registries::is_docker_hub;
pub use settings::{Mirror, RegistryCa, RegistrySettings};

/// A pushed image.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Pushed {
    /// Its name and tag.
    pub reference: String,
    /// The manifest's digest: what a tag points to, and what `NAME@DIGEST` names.
    pub digest: Digest,
    /// Bytes of the program.
    pub size: u64,
}

/// A program taken out of an image.
#[derive(Clone, Debug)]
pub struct Pulled {
    /// The manifest's digest (pod status shows it as `imageID`).
    pub digest: Digest,
    /// The Wasm binary; its digest was checked.
    pub wasm: Bytes,
}

/// Everything about one image.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Inspected {
    /// Its name and tag.
    pub reference: String,
    /// The manifest's digest.
    pub digest: Digest,
    /// How it is laid out.
    pub layout: Layout,
    /// Bytes of the program.
    pub size: u64,
    /// When it was pushed, RFC 3339, where the manifest says so.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub created: Option<String>,
    /// Its imports and exports.
    #[serde(flatten)]
    pub contents: Contents,
}

/// A client of the cluster's built-in registry. Cheap to clone.
#[derive(Clone)]
pub struct ImageClient {
    client: kube::Client,
}

impl std::fmt::Debug for ImageClient {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ImageClient").finish_non_exhaustive()
    }
}

impl ImageClient {
    /// Uses the API server that `client` talks to, with its credentials.
    pub fn new(client: kube::Client) -> Self {
        Self { client }
    }

    fn call(&self, action: &'static str, reference: &Reference) -> Call<'_> {
        Call {
            client: &self.client,
            about: about(action, reference.to_string()),
        }
    }

    /// The image that `reference` names, before its program is fetched.
    ///
    /// # Errors
    /// As [`ImageClient::pull`]. `action` is for the message, as in "pull image".
    pub async fn find(&self, action: &'static str, reference: &str) -> Result<Found, ImageError> {
        let reference = built_in(reference)?;
        let reader = Reader {
            via: Via::Cluster(self.client.clone()),
            about: about(action, reference.to_string()),
            name: reference.name.clone(),
        };
        let top = reader.manifest(&reference.version).await?;
        Found::select(reader, top).await
    }

    /// Fetches the program that `reference` names.
    ///
    /// # Errors
    /// When the reference is malformed or another registry's, the image is not there, it holds no
    /// program for this runtime, or the registry cannot be reached.
    pub async fn pull(&self, reference: &str) -> Result<Pulled, ImageError> {
        let found = self.find("pull image", reference).await?;
        let (wasm, _) = found.fetch(Vec::new()).await?;
        Ok(Pulled {
            digest: found.digest(),
            wasm: wasm.into(),
        })
    }

    /// Fetches an image and reads what it imports and exports.
    ///
    /// # Errors
    /// As [`ImageClient::pull`], and when the program is not Wasm.
    pub async fn inspect(&self, reference: &str) -> Result<Inspected, ImageError> {
        self.find("inspect image", reference).await?.inspect().await
    }
}

fn about(action: &'static str, reference: String) -> ErrorContext {
    ErrorContext {
        action,
        reference,
        host: None,
        known: false,
    }
}

fn built_in(text: &str) -> Result<Reference, ImageError> {
    let reference: Reference = text.parse()?;
    match reference.host {
        None => Ok(reference),
        Some(ref host) => Err(ImageError::OtherRegistry {
            reference: reference.to_string(),
            host: host.clone(),
            name: Reference {
                host: None,
                ..reference.clone()
            }
            .to_string(),
        }),
    }
}
