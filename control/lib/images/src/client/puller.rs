//! Finds images in the registries that their references name.

use std::sync::Arc;

use http::StatusCode;

use super::cluster_hosts::ClusterHosts;
use super::error::ErrorContext;
use super::read::{Reader, Via};
use super::remote_registries::{RemoteRegistries, repository};
use super::{CredentialProviders, Found, FoundFiles, ImageError, RegistrySettings};
use crate::credentials::{Credential, Keyring};
use crate::layout::Manifest;
use crate::{Digest, Reference};

/// Credentials that are tried for one image; a pod that names more has the wrong ones.
const TRIES_MAX: usize = 8;

/// Reads images from the cluster's registry and from all others. Clones share connections.
#[derive(Clone)]
pub struct Puller {
    cluster: Option<kube::Client>,
    cluster_hosts: Option<ClusterHosts>,
    elsewhere: RemoteRegistries,
    providers: CredentialProviders,
}

impl std::fmt::Debug for Puller {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Puller").finish_non_exhaustive()
    }
}

/// An image that was found, and the credential that was accepted.
#[derive(Debug)]
pub struct Opened {
    /// The image.
    pub found: Found,
    /// `None` if the keyring was not needed: the image is public or in the cluster's registry, or a provider's credential
    /// was accepted.
    pub credential: Option<Credential>,
}

impl Puller {
    /// Uses `cluster` for names without a host; without it they cannot be read. Registries on this machine, and
    /// those in `plain_http` (`HOST[:PORT]`), are spoken to without TLS. Proxies are taken from the environment
    /// (`HTTPS_PROXY`, `NO_PROXY`), certificates that are trusted from the machine (or `SSL_CERT_FILE`).
    pub fn new(cluster: Option<kube::Client>, plain_http: Vec<String>) -> Self {
        Self {
            cluster,
            cluster_hosts: None,
            elsewhere: RemoteRegistries::new(plain_http),
            providers: CredentialProviders::default(),
        }
    }

    /// Also uses the cluster's registry for names whose host is one of `server_urls` (see
    /// [`names_server`](crate::names_server)) or has a certificate from the CA in `ca_pem`.
    #[must_use]
    pub fn with_cluster_hosts(
        self,
        server_urls: Arc<dyn Fn() -> Vec<String> + Send + Sync>,
        ca_pem: &str,
    ) -> Self {
        let ca_pem = ca_pem.to_owned();
        self.with_changing_cluster_hosts(server_urls, Arc::new(move || ca_pem.clone()))
    }

    /// As [`with_cluster_hosts`](Self::with_cluster_hosts), for a CA that may be rotated.
    #[must_use]
    pub fn with_changing_cluster_hosts(
        self,
        server_urls: Arc<dyn Fn() -> Vec<String> + Send + Sync>,
        ca_pem: Arc<dyn Fn() -> String + Send + Sync>,
    ) -> Self {
        let cluster_hosts = Some(ClusterHosts {
            server_urls,
            ca_pem,
        });
        Self {
            cluster_hosts,
            ..self
        }
    }

    /// Uses these mirrors and certificate authorities for external registries.
    #[must_use]
    pub fn with_registries(self, settings: RegistrySettings) -> Self {
        Self {
            elsewhere: self.elsewhere.with_settings(settings),
            ..self
        }
    }

    /// Tries these providers' credentials after those of the keyring.
    #[must_use]
    pub fn with_credential_providers(self, providers: CredentialProviders) -> Self {
        Self { providers, ..self }
    }

    /// The digest that a name points to, and the credential that was accepted. This is a HEAD
    /// request, which does not count against pull quotas. `None` means that [`Puller::find`] is
    /// needed: the registry does not support HEAD, or reports an error, which HEAD cannot explain.
    ///
    /// # Errors
    /// When the registry cannot be reached, or limits the request rate.
    pub async fn resolve(
        &self,
        action: &'static str,
        reference: &Reference,
        keyring: &Keyring,
    ) -> Result<Option<(Digest, Option<Credential>)>, ImageError> {
        let head = |reader: Reader| async move { reader.digest(&reference.version).await };
        match self.request(action, reference, keyring, head).await {
            Ok((_, digest, credential)) => Ok(digest.map(|digest| (digest, credential))),
            Err(
                error @ (ImageError::Transport { .. }
                | ImageError::Damaged { .. }
                | ImageError::Refused {
                    status: StatusCode::TOO_MANY_REQUESTS,
                    ..
                }),
            ) => Err(error),
            Err(_) => Ok(None),
        }
    }

    /// Finds an image, trying the keyring's credentials until one is accepted. `action` is for
    /// errors, as in "pull image".
    ///
    /// # Errors
    /// When the image is missing or inaccessible, holds no program for this runtime, or the
    /// registry cannot be reached.
    pub async fn find(
        &self,
        action: &'static str,
        reference: &Reference,
        keyring: &Keyring,
    ) -> Result<Opened, ImageError> {
        let (reader, top, credential) = self.open(action, reference, keyring).await?;
        let found = Found::select(reader, top).await?;
        Ok(Opened { found, credential })
    }

    /// As `find`, for an image that is used only for its files.
    ///
    /// # Errors
    /// When the image is missing or inaccessible, or the registry cannot be reached.
    pub async fn find_files(
        &self,
        action: &'static str,
        reference: &Reference,
        keyring: &Keyring,
    ) -> Result<(FoundFiles, Option<Credential>), ImageError> {
        let (reader, top, credential) = self.open(action, reference, keyring).await?;
        Ok((FoundFiles::select(reader, top).await?, credential))
    }

    /// Fetches the manifest that a reference names, and returns the accepted credential.
    async fn open(
        &self,
        action: &'static str,
        reference: &Reference,
        keyring: &Keyring,
    ) -> Result<(Reader, (Digest, Manifest), Option<Credential>), ImageError> {
        let get = |reader: Reader| async move { reader.manifest(&reference.version).await };
        self.request(action, reference, keyring, get).await
    }

    /// Sends the first request for an image to the registry that its name means.
    async fn request<T, F: Future<Output = Result<T, ImageError>>>(
        &self,
        action: &'static str,
        reference: &Reference,
        keyring: &Keyring,
        send: impl Fn(Reader) -> F,
    ) -> Result<(Reader, T, Option<Credential>), ImageError> {
        let about = ErrorContext {
            action,
            reference: reference.to_string(),
            host: reference.host.clone(),
            known: false,
        };
        let hosts = self.cluster_hosts.as_ref();
        if let Some(host) = &reference.host
            && !hosts.is_some_and(|hosts| hosts.is_known(host))
        {
            let mut mirror_error = None;
            for mirror in &self.elsewhere.settings.mirrors {
                // Credentials are found by this name, so a mirror never receives those of the origin.
                let Some(copy) = mirror.rewrite(reference) else {
                    continue;
                };
                let about = ErrorContext {
                    host: copy.host.clone(),
                    ..about.clone()
                };
                match self
                    .request_external(&about, mirror.plain_http, &copy, keyring, &send)
                    .await
                {
                    Ok(response) => return Ok(response),
                    Err(error) => {
                        tracing::info!(%error, "a registry mirror did not serve the image");
                        mirror_error = Some(error);
                    }
                }
            }
            let plain = self.elsewhere.is_plain(host);
            let result = self
                .request_external(&about, plain, reference, keyring, &send)
                .await;
            // Treated as an external registry, an API server fails at the TLS level.
            let unreachable = matches!(
                result,
                Err(ImageError::Transport { .. }
                    | ImageError::Refused {
                        status: StatusCode::BAD_REQUEST,
                        ..
                    })
            );
            match hosts {
                Some(hosts) if unreachable && hosts.has_cluster_certificate(host).await => {}
                // Without a route to the origin, the mirror's response is the one that explains the failure.
                _ => {
                    return result
                        .map_err(|error| mirror_error.filter(|_| unreachable).unwrap_or(error));
                }
            }
        }
        let Some(cluster) = &self.cluster else {
            return Err(about.damaged("it is in a cluster's registry, and no cluster is found"));
        };
        let reader = Reader {
            via: Via::Cluster(cluster.clone()),
            about: ErrorContext {
                host: None,
                ..about
            },
            name: reference.name.clone(),
        };
        let response = send(reader.clone()).await?;
        Ok((reader, response, None))
    }

    /// Tries the keyring's credentials and then the providers', until one is accepted.
    async fn request_external<T, F: Future<Output = Result<T, ImageError>>>(
        &self,
        about: &ErrorContext,
        plain: bool,
        reference: &Reference,
        keyring: &Keyring,
        send: &impl Fn(Reader) -> F,
    ) -> Result<(Reader, T, Option<Credential>), ImageError> {
        let host = reference.host.as_deref().unwrap_or_default();
        let name = repository(reference);
        let attempt = |credential: Option<Credential>| {
            let name = &name;
            async move {
                let known = credential.is_some();
                let session = self.elsewhere.session(host, plain, name, credential).await;
                let reader = Reader {
                    via: Via::Other(Arc::new(session.map_err(|e| about.damaged(e))?)),
                    about: ErrorContext {
                        known,
                        ..about.clone()
                    },
                    name: name.clone(),
                };
                let response = send(reader.clone()).await?;
                Ok::<_, ImageError>((reader, response))
            }
        };
        let mut denial = None;
        for credential in keyring.find(reference).into_iter().take(TRIES_MAX) {
            match attempt(Some(credential.clone())).await {
                Err(error) if error.is_denied() => denial = Some(error),
                result => return result.map(|(reader, top)| (reader, top, Some(credential))),
            }
        }
        let (provided, failure) = Box::pin(self.providers.find(reference)).await;
        let mut tries: Vec<_> = provided.into_iter().take(TRIES_MAX).map(Some).collect();
        if tries.is_empty() && denial.is_none() {
            tries.push(None);
        }
        for credential in tries {
            match attempt(credential).await {
                Err(error) if error.is_denied() => denial = Some(error),
                // The node's credentials are those of all its pods, so the image is not restricted to any.
                result => return result.map(|(reader, top)| (reader, top, None)),
            }
        }
        self.providers.forget(reference);
        Err(match (denial, failure) {
            (Some(denial), None) => denial,
            (_, failure) => about.damaged(failure.unwrap_or_default()),
        })
    }
}
