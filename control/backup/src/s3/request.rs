//! A signed request, repeated after the failures that the AWS SDKs retry.

use std::time::{Duration, SystemTime};

use anyhow::{Context, anyhow, ensure};
use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use euston_retry::Policy;
use http::{Method, StatusCode, header};
use md5::{Digest, Md5};
use reqwest::{Client, Response, Url};
use rusty_s3::S3Action;
use tokio::time::timeout;

use super::SIGNATURE_LIFETIME;
use super::document::Document;

/// Until the head of a response, and then for each piece of a document. An upload gets a further second per [`SLOWEST_UPLOAD`].
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
/// Bytes per second.
const SLOWEST_UPLOAD: u64 = 32 << 10;
/// S3 can take minutes to complete a multipart upload, and sends white space meanwhile.
const DOCUMENT_TIMEOUT: Duration = Duration::from_secs(15 * 60);
/// A page of 1,000 keys of 1,024 encoded bytes fits.
const DOCUMENT_BYTES_MAX: usize = 8 << 20;
const CONTENT_MD5: &str = "content-md5";
/// Errors that botocore retries whatever their status. `BadDigest` means that a body was damaged in transit.
const TRANSIENT_CODES: [&str; 10] = [
    "BadDigest",
    "BandwidthLimitExceeded",
    "PriorRequestNotComplete",
    "RequestLimitExceeded",
    "RequestThrottled",
    "RequestTimeout",
    "RequestTimeoutException",
    "SlowDown",
    "Throttling",
    "ThrottlingException",
];

/// An error response.
#[derive(Debug, thiserror::Error)]
#[error("{origin} responded {status}{}", explanation([.code, .message]))]
pub(super) struct Refusal {
    origin: String,
    status: StatusCode,
    pub(super) code: String,
    message: String,
    retry_after: Option<Duration>,
}

fn explanation(texts: [&String; 2]) -> String {
    let texts = texts.into_iter().filter(|text| !text.is_empty());
    texts.flat_map(|text| [": ", text]).collect()
}

impl Refusal {
    /// An error after the status 200 counts as a server error.
    fn is_transient(&self) -> bool {
        self.status.is_success()
            || euston_retry::is_transient(self.status)
            || TRANSIENT_CODES.contains(&self.code.as_str())
    }
}

pub(super) struct Request {
    method: Method,
    url: Url,
    body: Bytes,
    checksum: Option<String>,
}

impl Request {
    pub(super) fn new(method: Method, url: Url) -> Self {
        Self {
            method,
            url,
            body: Bytes::new(),
            checksum: None,
        }
    }

    pub(super) fn post(url: Url, body: Bytes) -> Self {
        Self {
            body,
            ..Self::new(Method::POST, url)
        }
    }

    /// Stores an object or part with a signed `Content-MD5`. More services verify that than the `x-amz-checksum-*` headers.
    pub(super) fn put<'a>(mut action: impl S3Action<'a>, body: Bytes) -> Self {
        let checksum = BASE64_STANDARD.encode(Md5::digest(&body));
        action.headers_mut().insert(CONTENT_MD5, checksum.clone());
        Self {
            body,
            checksum: Some(checksum),
            ..Self::new(Method::PUT, action.sign(SIGNATURE_LIFETIME))
        }
    }

    /// Returns a successful response, before its body.
    pub(super) async fn send(&self, http: &Client) -> anyhow::Result<Response> {
        with_retries(|| self.attempt(http)).await
    }

    /// Returns the body of a successful response. One that is incomplete or reports an error is a failed attempt.
    pub(super) async fn document(&self, http: &Client) -> anyhow::Result<Document> {
        let attempt = || async move {
            let response = self.attempt(http).await?;
            let status = response.status();
            let document = read(response).await?;
            ensure!(!document.is_error(), self.refusal(status, document, None));
            Ok(document)
        };
        with_retries(attempt).await
    }

    async fn attempt(&self, http: &Client) -> anyhow::Result<Response> {
        let mut request = http.request(self.method.clone(), self.url.clone());
        if self.method == Method::PUT || self.method == Method::POST {
            // S3 answers 411 without it, and hyper omits it for an empty body.
            request = request.header(header::CONTENT_LENGTH, self.body.len());
            request = request.body(self.body.clone());
        }
        if let Some(checksum) = &self.checksum {
            request = request.header(CONTENT_MD5, checksum);
        }
        let limit = REQUEST_TIMEOUT + Duration::from_secs(self.body.len() as u64 / SLOWEST_UPLOAD);
        let response = timeout(limit, request.send())
            .await
            .map_err(|_| anyhow!("{} did not respond within {limit:?}", self.origin()))?
            .map_err(reqwest::Error::without_url)
            .with_context(|| format!("cannot reach {}", self.origin()))?;
        let status = response.status();
        if status.is_success() {
            return Ok(response);
        }
        let retry_after = euston_retry::retry_after(response.headers(), SystemTime::now());
        let document = read(response).await.unwrap_or_default();
        Err(self.refusal(status, document, retry_after).into())
    }

    fn refusal(
        &self,
        status: StatusCode,
        error: Document,
        retry_after: Option<Duration>,
    ) -> Refusal {
        Refusal {
            origin: self.origin(),
            status,
            code: error.code,
            message: error.message,
            retry_after,
        }
    }

    fn origin(&self) -> String {
        self.url.origin().ascii_serialization()
    }
}

/// Every error but a permanent [`Refusal`] is transient.
async fn with_retries<T, F>(attempt: impl Fn() -> F) -> anyhow::Result<T>
where
    F: Future<Output = anyhow::Result<T>>,
{
    let mut attempts = Policy::DEFAULT.start();
    loop {
        let error = match attempt().await {
            Ok(value) => return Ok(value),
            Err(error) => error,
        };
        let delay = match error.downcast_ref::<Refusal>() {
            Some(refusal) if !refusal.is_transient() => None,
            refusal => attempts.next_delay(refusal.and_then(|one| one.retry_after)),
        };
        tokio::time::sleep(delay.ok_or(error)?).await;
    }
}

async fn read(mut response: Response) -> anyhow::Result<Document> {
    const STALLED: &str = "the response of S3 stalled";
    let read = async {
        let mut body = Vec::new();
        loop {
            let chunk = timeout(REQUEST_TIMEOUT, response.chunk())
                .await
                .context(STALLED)?;
            let Some(chunk) = chunk.map_err(reqwest::Error::without_url)? else {
                return Ok(body);
            };
            body.extend_from_slice(&chunk);
            ensure!(
                body.len() <= DOCUMENT_BYTES_MAX,
                "the response of S3 is too large"
            );
        }
    };
    let body: Vec<u8> = timeout(DOCUMENT_TIMEOUT, read).await.context(STALLED)??;
    Document::parse(String::from_utf8_lossy(&body).trim()).context("S3 sent invalid XML")
}
