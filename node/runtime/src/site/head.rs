//! The status and headers of a file's response. `tower_http` decides on the content type, the content coding,
//! preconditions and ranges; it is asked with HEAD, so that the body can come from memory without a copy.

use super::index::{ENCODINGS, Entry, SiteIndex};
use http::header::{self, HeaderName};
use http::{HeaderMap, HeaderValue, Method, Request, StatusCode, response};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use std::future::{Ready, ready};
use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::io::{AsyncRead, AsyncSeek, ReadBuf};
use tower_http::services::ServeDir;
use tower_http::services::fs::{Backend, Metadata};

/// The request headers that select a response. Those with dates do not: a site's files have no time.
const CONDITIONS: [HeaderName; 3] = [header::IF_NONE_MATCH, header::IF_MATCH, header::RANGE];

/// A response without its body.
pub(super) struct Head {
    pub(super) parts: response::Parts,
    /// The file in the chosen content coding, and the part of it to send.
    pub(super) body: Option<(Arc<Entry>, Range<u64>)>,
}

/// Whether the response is the same as for a request without headers.
pub(super) fn is_unconditional(file: &Entry, request: &HeaderMap) -> bool {
    let selects = |name: &HeaderName| {
        CONDITIONS.contains(name) || file.is_precompressed && name == header::ACCEPT_ENCODING
    };
    !request.keys().any(selects)
}

pub(super) async fn of(
    index: &Arc<SiteIndex>,
    file: &Arc<Entry>,
    request: &HeaderMap,
) -> io::Result<Head> {
    let mut headers = HeaderMap::new();
    for name in CONDITIONS.iter().chain([&header::ACCEPT_ENCODING]) {
        for value in request.get_all(name) {
            headers.append(name, value.clone());
        }
    }
    if file.len == 0 {
        // The library would describe a range of one byte.
        headers.remove(header::RANGE);
    }
    // RFC 9110, 13.1.5: a download that resumes after a deployment must start again.
    if let Some(expected) = request.get(header::IF_RANGE)
        && let Some(range) = headers.remove(header::RANGE)
    {
        let whole = ask(index, file, headers.clone()).await?;
        if whole.headers.get(header::ETAG) == Some(expected) {
            headers.insert(header::RANGE, range);
        }
    }
    let mut parts = ask(index, file, headers).await?;
    complete(&mut parts.headers, file);
    let coding = parts.headers.get(header::CONTENT_ENCODING);
    let mut codings = ENCODINGS.iter();
    let variant = codings.find(|(name, _)| coding.is_some_and(|coding| coding == name));
    let variant = variant.and_then(|(_, suffix)| index.get(&format!("{}{suffix}", file.name)));
    let file = variant.unwrap_or(file);
    let range = match parts.status {
        StatusCode::OK => Some(0..file.len),
        StatusCode::PARTIAL_CONTENT => content_range(&parts.headers),
        _ => None,
    };
    Ok(Head {
        body: range.map(|range| (file.clone(), range.start..range.end.min(file.len))),
        parts,
    })
}

async fn ask(
    index: &Arc<SiteIndex>,
    file: &Entry,
    headers: HeaderMap,
) -> io::Result<response::Parts> {
    let mut service = ServeDir::with_backend("", Files(index.clone()));
    service = service.ignore_multi_range_requests(true);
    if file.is_precompressed {
        service = service.precompressed_br().precompressed_gzip();
        service = service.precompressed_zstd();
    }
    let path = format!("/{}", utf8_percent_encode(&file.name, NON_ALPHANUMERIC));
    let mut request = Request::new(());
    *request.method_mut() = Method::HEAD;
    *request.uri_mut() = path.parse().map_err(io::Error::other)?;
    *request.headers_mut() = headers;
    Ok(service.try_call(request).await?.into_parts().0)
}

fn complete(headers: &mut HeaderMap, file: &Entry) {
    headers.remove(header::LAST_MODIFIED);
    // Browsers revalidate, so that a deployment takes effect at once.
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-cache"));
    if file.is_precompressed {
        // Also in a 304.
        headers.insert(header::VARY, HeaderValue::from_static("accept-encoding"));
    }
    if let Some(kind) = headers.get_mut(header::CONTENT_TYPE)
        && kind.as_bytes().starts_with(b"text/")
        && let Ok(text) = HeaderValue::from_bytes(&[kind.as_bytes(), b"; charset=utf-8"].concat())
    {
        *kind = text;
    }
}

fn content_range(headers: &HeaderMap) -> Option<Range<u64>> {
    let text = headers.get(header::CONTENT_RANGE)?.to_str().ok()?;
    let (first, last) = (text.strip_prefix("bytes ")?.split_once('/')?.0).split_once('-')?;
    Some(first.parse().ok()?..last.parse::<u64>().ok()?.checked_add(1)?)
}

#[derive(Clone)]
struct Files(Arc<SiteIndex>);

impl Backend for Files {
    type File = NotOpened;
    type Metadata = Facts;
    type OpenFuture = Ready<io::Result<NotOpened>>;
    type MetadataFuture = Ready<io::Result<Facts>>;

    fn open(&self, _: PathBuf) -> Self::OpenFuture {
        ready(Err(io::ErrorKind::Unsupported.into()))
    }

    fn metadata(&self, path: PathBuf) -> Self::MetadataFuture {
        let name = path.to_str().and_then(|path| path.strip_prefix("./"));
        let file = name.and_then(|name| self.0.get(name));
        let facts = file.map(|file| Facts(file.len, file.hash));
        ready(facts.ok_or_else(|| io::ErrorKind::NotFound.into()))
    }
}

/// A length and a hash.
struct Facts(u64, u64);

impl Metadata for Facts {
    fn is_dir(&self) -> bool {
        false
    }

    /// The library makes the entity tag from this time, so it is the hash.
    fn modified(&self) -> io::Result<SystemTime> {
        Ok(UNIX_EPOCH + Duration::from_nanos(self.1))
    }

    fn len(&self) -> u64 {
        self.0
    }
}

/// HEAD opens no file.
enum NotOpened {}

impl tower_http::services::fs::File for NotOpened {
    type Metadata = Facts;
    type MetadataFuture<'a> = Ready<io::Result<Facts>>;

    fn metadata(&self) -> Self::MetadataFuture<'_> {
        match *self {}
    }
}

impl AsyncRead for NotOpened {
    fn poll_read(self: Pin<&mut Self>, _: &mut Context, _: &mut ReadBuf) -> Poll<io::Result<()>> {
        match *self {}
    }
}

impl AsyncSeek for NotOpened {
    fn start_seek(self: Pin<&mut Self>, _: io::SeekFrom) -> io::Result<()> {
        match *self {}
    }

    fn poll_complete(self: Pin<&mut Self>, _: &mut Context) -> Poll<io::Result<u64>> {
        match *self {}
    }
}
