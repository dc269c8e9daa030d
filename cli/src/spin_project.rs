//! Loads a Spin project and downloads the components that its manifest refers to by URL.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, ensure};
use bytes::Bytes;
use euston_spin::{Download, Project};

/// The registry's limit for a Wasm binary.
const DOWNLOAD_BYTES_MAX: usize = 512 << 20;
const IDLE_TIMEOUT: Duration = Duration::from_secs(20);
const DOWNLOAD_TIMEOUT: Duration = Duration::from_secs(600);

/// Loads a manifest or its directory. Downloads are cached by digest.
///
/// # Errors
/// If the project is invalid, or a download fails or does not match its digest.
pub(crate) async fn load(path: &Path) -> anyhow::Result<Project> {
    let path = path.to_owned();
    let mut project = tokio::task::spawn_blocking(move || Project::load(&path)).await??;
    for download in project.downloads.clone() {
        let cache = cache_file(&download);
        let cached = cache.as_ref().and_then(|file| std::fs::read(file).ok());
        if cached.is_some_and(|data| project.add_download(&download, data.into()).is_ok()) {
            continue;
        }
        let data = fetch(&download.url)
            .await
            .with_context(|| format!("cannot download {}", download.url))?;
        project.add_download(&download, data.clone())?;
        if let Some(Err(error)) = cache.map(|file| store(&file, &data)) {
            tracing::warn!(%error, "cannot cache {}", download.url);
        }
    }
    Ok(project)
}

fn cache_file(download: &Download) -> Option<PathBuf> {
    let variable = |name| {
        std::env::var_os(name)
            .map(PathBuf::from)
            .filter(|path| path.is_absolute())
    };
    let cache = variable("XDG_CACHE_HOME").or_else(|| Some(variable("HOME")?.join(".cache")))?;
    Some(
        cache
            .join("euston/downloads")
            .join(download.digest.replace(':', "-")),
    )
}

fn store(file: &Path, data: &[u8]) -> anyhow::Result<()> {
    let directory = file.parent().context("no cache directory")?;
    std::fs::create_dir_all(directory)?;
    let mut temporary = tempfile::NamedTempFile::new_in(directory)?;
    temporary.write_all(data)?;
    temporary.persist(file)?;
    Ok(())
}

async fn fetch(url: &str) -> anyhow::Result<Bytes> {
    let mut roots = rustls::RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let tls = rustls::ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots)
        .with_no_client_auth();
    let client = reqwest::Client::builder()
        .tls_backend_preconfigured(tls)
        .user_agent(concat!("euston/", env!("CARGO_PKG_VERSION")))
        .connect_timeout(IDLE_TIMEOUT)
        .read_timeout(IDLE_TIMEOUT)
        .timeout(DOWNLOAD_TIMEOUT)
        .build()?;
    let mut response = client.get(url).send().await?.error_for_status()?;
    let mut data = Vec::new();
    while let Some(chunk) = response.chunk().await? {
        data.extend_from_slice(&chunk);
        ensure!(
            data.len() <= DOWNLOAD_BYTES_MAX,
            "it exceeds {DOWNLOAD_BYTES_MAX} bytes"
        );
    }
    Ok(data.into())
}
