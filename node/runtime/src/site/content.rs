//! The bytes of a site's files: from memory for small files in use, else from the disk in chunks.

use super::Site;
use super::download::{BUFFERS, charged};
use super::index::Entry;
use crate::disk::on_disk_for;
use bytes::Bytes;
use euston_network::{Body, full};
use euston_shares::Pool;
use http::HeaderMap;
use parking_lot::RwLock;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

/// For all sites of the process. When a tenant's share is used up, its files are read for each request.
const CACHE_BYTES_MAX: usize = 64 << 20;
const CACHED_FILE_BYTES_MAX: u64 = 2 << 20;
/// Charged for a file's headers and timer.
const OVERHEAD_BYTES: usize = 2 << 10;
/// After this time a file is read again, so that idle sites hold no memory.
const CACHE_TIME: Duration = Duration::from_secs(30);

static MEMORY: LazyLock<Pool> = LazyLock::new(|| Pool::new(CACHE_BYTES_MAX));

/// What is in memory of one file.
#[derive(Default)]
pub(super) struct Cache(RwLock<Option<Box<Cached>>>);

struct Cached {
    content: Bytes,
    /// Of an unconditional response.
    headers: Option<HeaderMap>,
}

impl Cache {
    /// The headers and the body of an unconditional response.
    pub(super) fn response(&self) -> Option<(HeaderMap, Bytes)> {
        let cached = self.0.read();
        let cached = cached.as_ref()?;
        Some((cached.headers.clone()?, cached.content.clone()))
    }

    /// Keeps them for as long as the content.
    pub(super) fn keep_headers(&self, headers: &HeaderMap) {
        if let Some(cached) = &mut *self.0.write() {
            cached.headers = Some(headers.clone());
        }
    }

    fn content(&self) -> Option<Bytes> {
        self.0.read().as_ref().map(|cached| cached.content.clone())
    }
}

/// `range` must be within the file. `None` if the site's namespace has too many downloads.
pub(super) async fn body(
    site: &Site,
    file: Arc<Entry>,
    range: Range<u64>,
) -> io::Result<Option<Body>> {
    if range.is_empty() {
        return Ok(Some(euston_network::empty()));
    }
    if let Some(content) = cached(site, &file).await? {
        return Ok(Some(full(
            content.slice(range.start as usize..range.end as usize),
        )));
    }
    let site = Arc::new(site.clone());
    Ok(BUFFERS.stream(site.tenant.clone(), range, move |range| {
        let (site, file) = (site.clone(), file.clone());
        async move { read(&site, &file, range).await }
    }))
}

/// The whole file, unless there is no room for it.
async fn cached(site: &Site, file: &Arc<Entry>) -> io::Result<Option<Bytes>> {
    if let Some(content) = file.cache.content() {
        return Ok(Some(content));
    }
    let units = (file.len <= CACHED_FILE_BYTES_MAX).then(|| file.len as usize + OVERHEAD_BYTES);
    let Some(permit) = units.and_then(|units| MEMORY.try_acquire(&site.tenant, units)) else {
        return Ok(None);
    };
    let content = charged(read(site, file, 0..file.len).await?, permit);
    let mut slot = file.cache.0.write();
    if slot.is_none() {
        let (content, file) = (content.clone(), file.clone());
        *slot = Some(Box::new(Cached {
            content,
            headers: None,
        }));
        tokio::spawn(async move {
            tokio::time::sleep(CACHE_TIME).await;
            file.cache.0.write().take();
        });
    }
    Ok(Some(content))
}

async fn read(site: &Site, file: &Entry, range: Range<u64>) -> io::Result<Vec<u8>> {
    let path = file.dir.join(&*file.name);
    let read = move || {
        let mut content = vec![0; (range.end - range.start) as usize];
        File::open(path)?.read_exact_at(&mut content, range.start)?;
        Ok(content)
    };
    on_disk_for(&site.tenant, read).await?
}
