//! The exporters' HTTP client.

use crate::config::Signal;
use crate::outcome::Outcome;
use crate::{Error, ReadFile};
use bytes::Bytes;
use http::header::{CONTENT_TYPE, USER_AGENT};
use http::{HeaderValue, Request};
use http_body_util::{BodyExt, Full, Limited};
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::{self, connect::HttpConnector};
use hyper_util::rt::{TokioExecutor, TokioTimer};
use rustls::RootCertStore;
use rustls::pki_types::{CertificateDer, pem::PemObject};
use std::time::SystemTime;
use tokio::time::{Instant, timeout_at};

const AGENT: &str = concat!("euston/", env!("CARGO_PKG_VERSION"));
/// A collector responds with a status of a few bytes.
const RESPONSE_BYTES_MAX: usize = 1 << 20;

#[derive(Debug)]
pub(crate) struct Client {
    http: legacy::Client<HttpsConnector<HttpConnector>, Full<Bytes>>,
    signal: Signal,
}

impl Client {
    pub(crate) fn new(signal: &Signal, read: &ReadFile) -> Result<Self, Error> {
        let mut roots = RootCertStore::empty();
        if let Some(file) = &signal.certificate {
            let pem = read(file.as_ref()).map_err(Error)?;
            let read: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem.as_bytes()).collect();
            let read = read.map_err(|error| Error(format!("cannot read {file}: {error}")))?;
            if roots.add_parsable_certificates(read).0 == 0 {
                return Err(Error(format!("{file} contains no PEM certificate")));
            }
        }
        let tls = euston_tls::public_config(roots).map_err(|error| Error(error.to_string()))?;
        let connector = HttpsConnectorBuilder::new()
            .with_tls_config(tls)
            .https_or_http()
            .enable_http1()
            .build();
        let http = legacy::Client::builder(TokioExecutor::new())
            .pool_timer(TokioTimer::new())
            .build(connector);
        let mut signal = signal.clone();
        let protobuf = HeaderValue::from_static("application/x-protobuf");
        signal.headers.insert(CONTENT_TYPE, protobuf);
        let agent = signal.headers.entry(USER_AGENT);
        agent.or_insert(HeaderValue::from_static(AGENT));
        Ok(Self { http, signal })
    }

    /// Sends an export request once.
    pub(crate) async fn send(&self, body: Bytes) -> Outcome {
        let mut request = match Request::post(&self.signal.endpoint).body(Full::new(body)) {
            Ok(request) => request,
            Err(error) => return Outcome::Refused(error.to_string()),
        };
        request.headers_mut().clone_from(&self.signal.headers);
        let limit = self.signal.timeout;
        let deadline = Instant::now() + limit;
        let (head, body) = match timeout_at(deadline, self.http.request(request)).await {
            Ok(Ok(response)) => response.into_parts(),
            Ok(Err(error)) => return Outcome::unanswered(euston_tls::chain(&error)),
            Err(_) => return Outcome::unanswered(format!("no response within {limit:?}")),
        };
        // The status holds without its body: a batch that was accepted must not be sent again.
        let body =
            match timeout_at(deadline, Limited::new(body, RESPONSE_BYTES_MAX).collect()).await {
                Ok(Ok(body)) => body.to_bytes(),
                _ => Bytes::new(),
            };
        Outcome::of(head.status, &head.headers, &body, SystemTime::now())
    }
}
