//! The client against a mock on loopback that enforces S3's rules for checksums and part sizes, and injects failures.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex};
use std::time::Instant;

use axum::extract::State;
use axum::response::{IntoResponse, Response};
use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use http::{HeaderMap, StatusCode, Uri};
use md5::{Digest, Md5};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::document::{Document, Page};
use super::*;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Operation {
    List,
    Put,
    Create,
    Part,
    Complete,
    Abort,
}
use Operation::{Abort, Complete, Create, List, Part, Put};

#[derive(Clone, Copy, Debug)]
enum Fault {
    Error(u16, &'static str),
    /// 503 with `Retry-After: 1`.
    Throttled,
    /// A bit of the request's body changes.
    Damaged,
    /// The operation succeeds, and its response ends early.
    Truncated,
}

#[derive(Default)]
struct Mock {
    faults: VecDeque<(Operation, Fault)>,
    seen: Vec<(Operation, Instant)>,
    parts: Option<BTreeMap<u16, Vec<u8>>>,
    object: Option<Vec<u8>>,
}

type Shared = Arc<Mutex<Mock>>;

fn error(status: u16, code: &str) -> Response {
    let body = format!(
        "<?xml version='1.0'?>\n  <Error><Code>{code}</Code><Message>a &amp; b</Message></Error>"
    );
    (StatusCode::from_u16(status).unwrap(), body).into_response()
}

async fn serve(
    State(mock): State<Shared>,
    method: Method,
    uri: Uri,
    headers: HeaderMap,
    body: Bytes,
) -> Response {
    let query: BTreeMap<_, _> = form_urlencoded::parse(uri.query().unwrap().as_bytes()).collect();
    let operation = match (method.as_str(), query.contains_key("uploadId")) {
        ("GET", _) => List,
        ("PUT", false) => Put,
        ("PUT", true) => Part,
        ("POST", false) => Create,
        ("POST", true) => Complete,
        _ => Abort,
    };
    let mut mock = mock.lock().unwrap();
    mock.seen.push((operation, Instant::now()));
    let at = mock.faults.iter().position(|fault| fault.0 == operation);
    let fault = at
        .and_then(|at| mock.faults.remove(at))
        .map(|fault| fault.1);
    let mut body = body.to_vec();
    match fault {
        Some(Fault::Error(status, code)) => return error(status, code),
        Some(Fault::Throttled) => {
            return ([("retry-after", "1")], error(503, "SlowDown")).into_response();
        }
        Some(Fault::Damaged) => body[0] ^= 1,
        _ => {}
    }
    if matches!(operation, Put | Part) {
        let Some(checksum) = headers.get("content-md5") else {
            return error(400, "InvalidRequest");
        };
        if *checksum != BASE64_STANDARD.encode(Md5::digest(&body)) {
            return error(400, "BadDigest");
        }
    }
    let mut xml = match (operation, mock.parts.as_mut()) {
        (List, _) => {
            let entry = |object: &Vec<u8>| {
                format!(
                    "<Contents><Key>k</Key><Size>{}</Size></Contents>",
                    object.len()
                )
            };
            let entry = mock.object.as_ref().map(entry).unwrap_or_default();
            format!(
                "<ListBucketResult xmlns='http://doc.s3.amazonaws.com/2006-03-01'>{entry}</ListBucketResult>"
            )
        }
        (Put, _) => {
            mock.object = Some(body);
            String::new()
        }
        (Create, _) => {
            mock.parts = Some(BTreeMap::new());
            "<InitiateMultipartUploadResult><UploadId>u1</UploadId></InitiateMultipartUploadResult>"
                .to_owned()
        }
        (_, None) => return error(404, "NoSuchUpload"),
        (Part, Some(parts)) => {
            parts.insert(query["partNumber"].parse().unwrap(), body);
            String::new()
        }
        (Complete, Some(parts)) => {
            let parts: Vec<_> = std::mem::take(parts).into_values().collect();
            let (last, others) = parts.split_last().unwrap();
            if others
                .iter()
                .any(|part| part.len() != parts[0].len() || part.len() < last.len())
            {
                return error(400, "InvalidPart");
            }
            (mock.parts, mock.object) = (None, Some(parts.concat()));
            "<CompleteMultipartUploadResult><ETag>e</ETag></CompleteMultipartUploadResult>"
                .to_owned()
        }
        (Abort, Some(_)) => {
            mock.parts = None;
            String::new()
        }
    };
    if matches!(fault, Some(Fault::Truncated)) {
        xml.truncate(xml.rfind('<').unwrap());
    }
    ([("etag", "\"e\"")], xml).into_response()
}

/// Uploads `length` bytes in parts of 4, and checks the object if that succeeds.
async fn upload(length: usize, faults: &[(Operation, Fault)]) -> (Result<(), String>, Mock) {
    let mock = Shared::default();
    mock.lock().unwrap().faults.extend(faults);
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let app = axum::Router::new().fallback(serve).with_state(mock.clone());
    tokio::spawn(axum::serve(listener, app).into_future());
    let bucket = rusty_s3::Bucket::new(url.parse().unwrap(), rusty_s3::UrlStyle::Path, "b", "r");
    let tls = euston_tls::public_config(rustls::RootCertStore::empty()).unwrap();
    let http = euston_tls::outside_client(tls).no_proxy();
    let bucket = Bucket::new(
        bucket.unwrap(),
        Credentials::new("a", "b"),
        http.build().unwrap(),
        4,
    );

    let data: Vec<u8> = (0..=250).cycle().take(length).collect();
    let mut upload = bucket.upload("k".into());
    let result = match upload.write(&data).await {
        Ok(()) => upload.commit().await,
        failed => failed,
    };
    if result.is_err() {
        upload.abort().await;
    }
    let mock = std::mem::take(&mut *mock.lock().unwrap());
    assert_eq!(
        mock.object,
        result.is_ok().then_some(data),
        "{faults:?}: {result:?}"
    );
    assert!(mock.parts.is_none() && mock.faults.is_empty(), "{faults:?}");
    (result.map_err(|error| format!("{error:#}")), mock)
}

fn times(mock: &Mock, operation: Operation) -> Vec<Instant> {
    let seen = mock.seen.iter().filter(|one| one.0 == operation);
    seen.map(|one| one.1).collect()
}

#[tokio::test]
async fn objects_and_parts_have_a_checksum_and_parts_have_one_size() {
    for (length, parts) in [(0, 0), (4, 0), (5, 2), (8, 2), (2_050, 513)] {
        let (result, mock) = upload(length, &[]).await;
        assert_eq!((result, times(&mock, Part).len()), (Ok(()), parts));
    }
    let (result, _) = upload(40_001, &[]).await;
    assert!(result.unwrap_err().contains("raise --s3-part-size"));
}

#[tokio::test]
async fn a_transient_failure_or_a_damaged_body_is_repeated() {
    for (length, fault) in [
        (3, (Put, Fault::Damaged)),
        (9, (Part, Fault::Damaged)),
        (9, (Part, Fault::Error(400, "RequestTimeout"))),
        (9, (Create, Fault::Error(500, "InternalError"))),
        (9, (Complete, Fault::Error(200, "InternalError"))),
        (9, (Complete, Fault::Truncated)),
        (3, (List, Fault::Truncated)),
    ] {
        assert_eq!(upload(length, &[fault]).await.0, Ok(()), "{fault:?}");
    }
}

#[tokio::test]
async fn a_throttled_request_waits_as_told() {
    let (result, mock) = upload(3, &[(Put, Fault::Throttled)]).await;
    let puts = times(&mock, Put);
    assert!(result.is_ok() && puts[1] - puts[0] >= Duration::from_secs(1));
}

#[tokio::test]
async fn a_lasting_failure_aborts_the_upload_and_is_explained_without_the_signature() {
    for (operation, fault, attempts, expect) in [
        (Part, Fault::Damaged, 5, "400 Bad Request: BadDigest: a & b"),
        (Part, Fault::Error(403, "AccessDenied"), 1, "AccessDenied"),
        (
            Create,
            Fault::Error(501, "NotImplemented"),
            1,
            "NotImplemented",
        ),
        (
            Complete,
            Fault::Error(404, "NoSuchUpload"),
            1,
            "NoSuchUpload",
        ),
    ] {
        let (result, mock) = upload(9, &vec![(operation, fault); attempts]).await;
        let error = result.unwrap_err();
        assert!(
            error.contains(expect) && !error.contains("X-Amz"),
            "{error}"
        );
        assert_eq!(times(&mock, operation).len(), attempts);
    }
}

#[test]
fn a_document_that_is_no_complete_listing_is_not_taken_for_an_empty_one() {
    let deep = format!("<ListBucketResult>{}", "<a>".repeat(100_000));
    for xml in [
        "",
        "text",
        "<html><body>Log in</body></html>",
        "<ListBucketResult><IsTruncated>true</IsTruncated></ListBucketResult>",
        "<ListBucketResult><Contents><Size>1</Size></Contents></ListBucketResult>",
        &deep,
    ] {
        let page = Document::parse(xml).ok().and_then(Document::into_page);
        assert_eq!(page, None, "{xml:.80}");
    }
}

#[test]
fn the_fuzz_corpus_passes() {
    fn check(data: &[u8]) {
        if let Ok(document) = Document::parse(&String::from_utf8_lossy(data)) {
            assert!(!document.is_error() || document.into_page().is_none());
        }
    }
    let seeds = [
        "<Error><Code>SlowDown</Code><Message>a &amp; b</Message></Error>",
        "<ListBucketResult><EncodingType>url</EncodingType><IsTruncated>false</IsTruncated>\
         <Contents><Key>a%2F+b</Key><Size>1</Size></Contents></ListBucketResult>",
    ];
    fuzz_support::replay(
        concat!(env!("CARGO_MANIFEST_DIR"), "/../fuzz/corpus").as_ref(),
        &[("s3_document", check)],
        &seeds.map(|seed| ("s3_document", seed.into())),
    );
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(34), failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn a_listing_is_read_in_any_namespace_and_only_if_it_is_whole(
        objects in prop::collection::vec((".{1,12}", any::<u64>()), 0..4),
        (p, xmlns) in prop::sample::select(vec![("", ""), ("", "xmlns='urn:x'"), ("s3:", "xmlns:s3='urn:x'")]),
        cut: prop::sample::Index,
    ) {
        let element = |name: &str, content: &str| format!("<{p}{name}>{content}</{p}{name}>");
        let mut xml = format!("<?xml version='1.0'?><{p}ListBucketResult {xmlns}>");
        for (key, size) in &objects {
            let key = String::from_iter(form_urlencoded::byte_serialize(key.as_bytes()));
            xml += &element("Contents", &(element("Key", &key) + &element("Size", &size.to_string())));
            xml += &element("CommonPrefixes", &element("Prefix", "a/"));
        }
        for (name, text) in [("EncodingType", "url"), ("IsTruncated", "true"), ("NextContinuationToken", "a+&amp;")] {
            xml += &element(name, text);
        }
        xml += &format!("</{p}ListBucketResult>");
        let page = Page { objects, next: Some("a+&".into()) };
        prop_assert_eq!(Document::parse(&xml).unwrap().into_page(), Some(page));
        prop_assert!(Document::parse(&xml[..cut.index(xml.len())]).is_err());
    }
}
