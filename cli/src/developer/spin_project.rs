//! Loads a Spin project and downloads the components that its manifest refers to by URL.

use std::io::Write;
use std::path::{Path, PathBuf};

use anyhow::Context;
use euston_machine::text_file;
use euston_spin::{Download, Project};

use crate::common::download::fetch;

/// The registry's limit for a Wasm binary.
const DOWNLOAD_BYTES_MAX: usize = 512 << 20;

/// Loads a manifest or its directory. Downloads are cached by digest.
///
/// # Errors
/// If the project is invalid, or a download fails or does not match its digest.
pub(crate) async fn load(path: &Path) -> anyhow::Result<Project> {
    let path = path.to_owned();
    let decode = |bytes: &[u8]| text_file::decode(bytes).map_err(|why| why.to_string());
    let loading = tokio::task::spawn_blocking(move || Project::load_with(&path, decode));
    let mut project = loading.await??;
    for download in project.downloads.clone() {
        let cache = cache_file(&download);
        let cached = cache.as_ref().and_then(|file| std::fs::read(file).ok());
        if cached.is_some_and(|data| project.add_download(&download, data.into()).is_ok()) {
            continue;
        }
        let data = fetch(&download.url, DOWNLOAD_BYTES_MAX)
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
    let downloads = euston_builder::cache::directory()?.join("downloads");
    Some(downloads.join(download.digest.replace(':', "-")))
}

/// Does not sync: after a power cut, a damaged file fails its digest and is downloaded again.
fn store(file: &Path, data: &[u8]) -> anyhow::Result<()> {
    let directory = file.parent().context("no cache directory")?;
    std::fs::create_dir_all(directory)?;
    let mut temporary = tempfile::NamedTempFile::new_in(directory)?;
    temporary.write_all(data)?;
    temporary.persist(file)?;
    Ok(())
}
