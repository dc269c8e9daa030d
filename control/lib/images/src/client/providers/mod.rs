//! Kubelet credential providers: programs on a node that return short-lived passwords for registries.

mod protocol;

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};

use super::remote_registries::repository;
use crate::Reference;
use crate::credentials::{self, Credential, Keyring};
pub use protocol::ProviderConfigError;
use protocol::{Scope, Spec};

/// The kubelet's limit. It includes the wait for other calls of the same provider.
const TIMEOUT: Duration = Duration::from_secs(60);
/// A token is a few kilobytes. Further output is discarded.
const OUTPUT_BYTES_MAX: u64 = 256 << 10;
/// Further responses of one provider are used without being cached.
const CACHED_MAX: usize = 1024;
const SCOPES: [Scope; 3] = [Scope::Image, Scope::Registry, Scope::Global];

/// The providers of a node. Clones share their caches.
#[derive(Clone, Default)]
pub struct CredentialProviders(Arc<[Provider]>);

impl std::fmt::Debug for CredentialProviders {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // Arguments and variables can contain secrets.
        let programs = self.0.iter().map(|provider| &provider.program);
        f.debug_list().entries(programs).finish()
    }
}

struct Provider {
    spec: Spec,
    program: PathBuf,
    cache: Mutex<HashMap<String, (Keyring, Instant)>>,
    /// Held during a call, so that concurrent pulls share its response.
    running: tokio::sync::Mutex<()>,
}

impl CredentialProviders {
    /// Reads a `CredentialProviderConfig` in JSON. Each provider's name is a program in `bin_dir`.
    ///
    /// # Errors
    /// When the configuration is invalid, or a program is missing or not executable.
    pub fn new(config: &[u8], bin_dir: &Path) -> Result<Self, ProviderConfigError> {
        let specs = protocol::providers(config).map_err(ProviderConfigError)?;
        let providers = specs.into_iter().map(|spec| {
            let program = bin_dir.join(&spec.name);
            let program = executable(&program).map_err(|error| {
                ProviderConfigError(format!("cannot run {}: {error}", program.display()))
            })?;
            Ok(Provider {
                spec,
                program,
                cache: Mutex::default(),
                running: tokio::sync::Mutex::default(),
            })
        });
        providers.collect::<Result<_, _>>().map(Self)
    }

    /// The credentials for an image from all providers that match it, and the last failure of one.
    pub(super) async fn find(&self, image: &Reference) -> (Vec<Credential>, Option<String>) {
        let (mut found, mut failure) = (Vec::new(), None);
        for provider in self.matching(image) {
            let keyring = tokio::time::timeout(TIMEOUT, provider.keyring(&name(image))).await;
            match keyring.unwrap_or_else(|_| Err(format!("no response within {TIMEOUT:?}"))) {
                Ok(keyring) => found.extend(keyring.find(image)),
                Err(why) => {
                    let name = &provider.spec.name;
                    let message = format!("the node's credential provider {name:?} failed: {why}");
                    tracing::warn!("{message}");
                    failure = Some(message);
                }
            }
        }
        (found, failure)
    }

    /// Drops the cached credentials for an image, after its registry has denied them.
    pub(super) fn forget(&self, image: &Reference) {
        let name = name(image);
        for provider in self.matching(image) {
            let mut cache = provider.cache.lock();
            for scope in SCOPES {
                cache.remove(scope.key(&name));
            }
        }
    }

    fn matching<'a>(&'a self, image: &'a Reference) -> impl Iterator<Item = &'a Provider> + Send {
        self.0.iter().filter(move |provider| {
            let mut patterns = provider.spec.match_images.iter();
            patterns.any(|pattern| credentials::matches(pattern, image))
        })
    }
}

/// The kubelet passes the name without its tag or digest.
fn name(image: &Reference) -> String {
    let host = image.host.as_deref().unwrap_or_default();
    format!("{host}/{}", repository(image))
}

fn executable(program: &Path) -> std::io::Result<PathBuf> {
    use std::os::unix::fs::PermissionsExt;
    let metadata = program.metadata()?;
    if !metadata.is_file() || metadata.permissions().mode() & 0o111 == 0 {
        return Err(std::io::Error::other("it is not an executable file"));
    }
    std::path::absolute(program)
}

impl Provider {
    fn cached(&self, image: &str) -> Option<Keyring> {
        let (cache, now) = (self.cache.lock(), Instant::now());
        SCOPES.into_iter().find_map(|scope| {
            let (keyring, expires) = cache.get(scope.key(image))?;
            (now < *expires).then(|| keyring.clone())
        })
    }

    async fn keyring(&self, image: &str) -> Result<Keyring, String> {
        if let Some(keyring) = self.cached(image) {
            return Ok(keyring);
        }
        let _running = self.running.lock().await;
        if let Some(keyring) = self.cached(image) {
            return Ok(keyring);
        }
        let output = self.run(image).await.map_err(|error| error.to_string())?;
        let response = self.spec.response(&output)?;
        let (mut cache, now) = (self.cache.lock(), Instant::now());
        cache.retain(|_, (_, expires)| now < *expires);
        if cache.len() < CACHED_MAX {
            let entry = (response.keyring.clone(), now + response.lifetime);
            cache.insert(response.scope.key(image).to_owned(), entry);
        }
        Ok(response.keyring)
    }

    /// Runs the program, and returns its standard output.
    async fn run(&self, image: &str) -> std::io::Result<Vec<u8>> {
        let mut command = tokio::process::Command::new(&self.program);
        command.args(self.spec.args.iter().flatten());
        for variable in self.spec.env.iter().flatten() {
            command.env(&variable.name, &variable.value);
        }
        let mut child = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true)
            .spawn()?;
        if let Some(mut input) = child.stdin.take() {
            // A program may exit without reading its input.
            let _ = input.write_all(self.spec.request(image).as_bytes()).await;
        }
        let (output, errors) =
            tokio::try_join!(read(child.stdout.take()), read(child.stderr.take()))?;
        let status = child.wait().await?;
        if !status.success() {
            // Errors of a pull reach the pod's events, so standard error goes only to the node's log.
            let stderr = String::from_utf8_lossy(&errors[..errors.len().min(4096)]);
            tracing::warn!(provider = self.spec.name, ?stderr, "{status}");
            let message = format!("{status}; the node's log has its output");
            return Err(std::io::Error::other(message));
        }
        Ok(output)
    }
}

async fn read(pipe: Option<impl AsyncRead + Unpin>) -> std::io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    if let Some(mut pipe) = pipe {
        let mut head = (&mut pipe).take(OUTPUT_BYTES_MAX);
        head.read_to_end(&mut bytes).await?;
        tokio::io::copy(&mut pipe, &mut tokio::io::sink()).await?;
    }
    Ok(bytes)
}
