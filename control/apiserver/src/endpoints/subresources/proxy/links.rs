//! Adds the proxy's prefix to the absolute paths in an HTML page, so that its links stay within the proxy.

use std::io::Read;
use std::time::Duration;

use axum::body::Body;
use axum::response::Response;
use bytes::Bytes;
use futures::{StreamExt, stream};
use html5gum::emitters::callback::{CallbackEmitter, CallbackEvent};
use html5gum::{Span, Tokenizer};
use http::header::{CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_RANGE, CONTENT_TYPE};
use tokio::time::{Instant, timeout_at};

/// A page that is larger or slower is streamed unchanged.
const PAGE_BYTES_MAX: usize = 2 << 20;
const PAGE_WAIT: Duration = Duration::from_secs(2);

/// The attributes that Kubernetes treats as URLs, and their elements.
const URLS: &[(&str, &str)] = &[
    ("action", "form"),
    ("background", "body"),
    ("cite", "blockquote del ins q"),
    ("classid", "object"),
    ("codebase", "applet object"),
    ("data", "object"),
    ("formaction", "button input"),
    ("href", "a area base link"),
    ("icon", "command"),
    ("longdesc", "frame iframe img"),
    ("manifest", "html"),
    ("poster", "video"),
    ("profile", "head"),
    (
        "src",
        "audio embed frame iframe img input script source video",
    ),
    ("usemap", "img input object"),
];

/// Whether a URL is an absolute path outside the proxy. A backend may have added the prefix itself.
pub(super) fn needs_prefix(url: &[u8], prefix: &str) -> bool {
    url.starts_with(b"/") && !url.starts_with(b"//") && !url.starts_with(prefix.as_bytes())
}

/// The response with the prefix in its links, if it is a page.
pub(super) async fn prefixed(response: Response, prefix: &str) -> Response {
    let headers = response.headers();
    let header = |name| headers.get(name).map(|value| value.as_bytes());
    let kind = header(CONTENT_TYPE).and_then(|kind| kind.split(|byte| *byte == b';').next());
    let is_html = kind.is_some_and(|kind| kind.trim_ascii().eq_ignore_ascii_case(b"text/html"));
    let is_gzip = header(CONTENT_ENCODING) == Some(b"gzip");
    let is_readable = is_gzip || header(CONTENT_ENCODING).is_none();
    // The client chose the prefix, and it must not end an attribute.
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"/:.-_%".contains(&byte);
    if !is_html || !is_readable || header(CONTENT_RANGE).is_some() || !prefix.bytes().all(is_plain)
    {
        return response;
    }
    let (mut head, body) = response.into_parts();
    let sent = match collect(body).await {
        Ok(sent) => sent,
        Err(body) => return Response::from_parts(head, body),
    };
    let (page, prefix) = (sent.clone(), prefix.to_owned());
    let editing = tokio::task::spawn_blocking(move || {
        let page = if is_gzip { inflate(&page)? } else { page };
        let starts = link_starts(&page, &prefix);
        (!starts.is_empty()).then(|| pieces(page, starts, prefix.into()))
    });
    let Ok(Some(pieces)) = editing.await else {
        return Response::from_parts(head, sent.into());
    };
    head.headers.remove(CONTENT_LENGTH);
    head.headers.remove(CONTENT_ENCODING);
    let pieces = stream::iter(pieces.map(Ok::<_, axum::Error>));
    Response::from_parts(head, Body::from_stream(pieces))
}

/// The whole body, or an equal one if it fails or exceeds a limit.
async fn collect(body: Body) -> Result<Bytes, Body> {
    let deadline = Instant::now() + PAGE_WAIT;
    let (mut rest, mut page, mut unread) = (body.into_data_stream(), Vec::new(), None);
    while unread.is_none() {
        match timeout_at(deadline, rest.next()).await {
            Ok(None) => return Ok(page.into()),
            Ok(Some(Ok(chunk))) if page.len() + chunk.len() <= PAGE_BYTES_MAX => {
                page.extend_from_slice(&chunk);
            }
            Ok(other) => unread = other,
            Err(_) => break,
        }
    }
    let read = [Ok(page.into())].into_iter().chain(unread);
    Err(Body::from_stream(stream::iter(read).chain(rest)))
}

fn inflate(compressed: &[u8]) -> Option<Bytes> {
    let mut page = Vec::new();
    let decoder = flate2::read::MultiGzDecoder::new(compressed);
    let mut decoder = decoder.take(PAGE_BYTES_MAX as u64 + 1);
    (decoder.read_to_end(&mut page).ok()? <= PAGE_BYTES_MAX).then(|| page.into())
}

/// The ascending offsets of the URLs that need the prefix.
fn link_starts(page: &[u8], prefix: &str) -> Vec<usize> {
    let (mut element, mut is_url) = (Vec::new(), false);
    let mut emitter = CallbackEmitter::new(|event: CallbackEvent<'_>, span: Span<usize>| {
        match event {
            CallbackEvent::OpenStartTag { name } => name.clone_into(&mut element),
            CallbackEvent::CloseStartTag { .. } => element.clear(),
            CallbackEvent::AttributeName { name } => {
                let found = URLS.iter().find(|(known, _)| known.as_bytes() == name);
                let mut elements = found.into_iter().flat_map(|(_, all)| all.split(' '));
                is_url = elements.any(|known| known.as_bytes() == element);
            }
            CallbackEvent::AttributeValue { value } if is_url && needs_prefix(value, prefix) => {
                return Some(span.start);
            }
            _ => {}
        }
        None
    });
    // Otherwise the text of a script would be read as tags.
    emitter.naively_switch_states(true);
    let Ok(starts) = Tokenizer::new_with_emitter(page, emitter).collect();
    starts
}

/// The page with the prefix before each offset. No piece is a copy, so many links need no further memory.
fn pieces(page: Bytes, starts: Vec<usize>, prefix: Bytes) -> impl Iterator<Item = Bytes> {
    let (length, mut from) = (page.len(), 0);
    let pieces = starts.into_iter().chain([length]).flat_map(move |start| {
        let to = start.clamp(from, length);
        [
            prefix.clone(),
            page.slice(std::mem::replace(&mut from, to)..to),
        ]
    });
    pieces.skip(1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::io::Write;

    async fn through(headers: &[(&str, &str)], body: Body) -> Response {
        let mut response = Response::builder();
        for (name, value) in headers {
            response = response.header(*name, *value);
        }
        prefixed(response.body(body).unwrap(), "/proxy").await
    }

    async fn bytes(response: Response) -> Bytes {
        let body = axum::body::to_bytes(response.into_body(), usize::MAX);
        body.await.unwrap()
    }

    const HTML: (&str, &str) = ("content-type", "text/html; charset=utf-8");
    const LINK: &str = "<a href=/x>";

    #[tokio::test]
    async fn only_absolute_paths_in_urls_change() {
        // `^` marks the place of the prefix.
        for page in [
            "<A HREF='^/a?b&amp;c'>é</A>\r\n<img alt=/x src=^/b><form\naction = \"^/\">",
            "<a href=\"^&#47;a\"><link href=^/style.css />",
            "<a href=a><a href=//host/a><a href=https://host/a><a href=/proxy/a><a href=''>",
            "<p href=/a><a></a href=/a><!-- <a href=/a> --><script>'<a href=/a>'</script>",
        ] {
            let response = through(&[HTML], page.replace('^', "").into()).await;
            assert_eq!(bytes(response).await, page.replace('^', "/proxy"));
        }
    }

    #[tokio::test]
    async fn a_compressed_page_is_sent_plain() {
        let mut encoder = flate2::write::GzEncoder::new(Vec::new(), Default::default());
        encoder.write_all(LINK.as_bytes()).unwrap();
        let headers = [HTML, ("content-encoding", "gzip"), ("content-length", "31")];
        let response = through(&headers, encoder.finish().unwrap().into()).await;
        assert_eq!(response.headers().len(), 1);
        assert_eq!(bytes(response).await, "<a href=/proxy/x>");
    }

    #[tokio::test(start_paused = true)]
    async fn other_responses_are_unchanged() {
        for headers in [
            &[("content-type", "text/plain")][..],
            &[HTML, ("content-encoding", "br")],
            &[HTML, ("content-encoding", "gzip")],
            &[HTML, ("content-range", "bytes 0-10/99")],
        ] {
            assert_eq!(bytes(through(headers, LINK.into()).await).await, LINK);
        }
        let large = LINK.repeat(PAGE_BYTES_MAX / 10);
        assert!(bytes(through(&[HTML], large.clone().into()).await).await == large);
        let endless = stream::iter([Ok::<_, axum::Error>(LINK)]).chain(stream::pending());
        let response = through(&[HTML], Body::from_stream(endless)).await;
        let first = response.into_body().into_data_stream().next().await;
        assert_eq!(first.unwrap().unwrap(), LINK);
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(1), failure_persistence: None, ..ProptestConfig::default() })]

        #[test]
        fn the_prefix_is_only_inserted_before_a_slash(page in "(<a|<script>|</script>| href=|[/'\"> é\r\n\0]){0,30}") {
            let starts = link_starts(page.as_bytes(), "^");
            let edited = Vec::from_iter(pieces(page.clone().into(), starts, "^".into()).flatten());
            prop_assert_eq!(String::from_utf8(edited).unwrap().replace("^/", "/"), page);
        }
    }
}
