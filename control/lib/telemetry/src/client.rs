//! The exporters' HTTP client.

use crate::config::Signal;
use crate::outcome::Outcome;
use crate::{Error, ReadFile};
use bytes::Bytes;
use euston_tls::{chain, is_loopback, outside_client, parse_roots, public_config};
use http::header::CONTENT_TYPE;
use http::{HeaderValue, Response};
use http_body_util::{BodyExt, Limited};
use reqwest::{Url, redirect};
use rustls::RootCertStore;
use std::time::SystemTime;
use tokio::time::{Instant, timeout_at};

/// A collector responds with a status of a few bytes.
const RESPONSE_BYTES_MAX: usize = 1 << 20;

#[derive(Debug)]
pub(crate) struct Client {
    http: reqwest::Client,
    signal: Signal,
}

impl Client {
    pub(crate) fn new(signal: &Signal, read: &ReadFile) -> Result<Self, Error> {
        let mut roots = RootCertStore::empty();
        if let Some(file) = &signal.certificate {
            let pem = read(file.as_ref()).map_err(Error)?;
            roots = parse_roots(pem.as_bytes())
                .ok_or_else(|| Error(format!("{file} contains no PEM certificate")))?;
        }
        let tls = public_config(roots).map_err(|error| Error(error.to_string()))?;
        // A redirect would send the headers, with their credentials, to another host.
        let mut builder = outside_client(tls).redirect(redirect::Policy::none());
        if Url::parse(&signal.endpoint).is_ok_and(|url| is_loopback(url.authority())) {
            builder = builder.no_proxy();
        }
        let http = builder.build().map_err(|error| Error(chain(&error)))?;
        let mut signal = signal.clone();
        let protobuf = HeaderValue::from_static("application/x-protobuf");
        signal.headers.insert(CONTENT_TYPE, protobuf);
        Ok(Self { http, signal })
    }

    /// Sends an export request once.
    pub(crate) async fn send(&self, body: Bytes) -> Outcome {
        let request = self.http.post(&self.signal.endpoint).body(body);
        let request = request.headers(self.signal.headers.clone());
        let limit = self.signal.timeout;
        let deadline = Instant::now() + limit;
        let (head, body) = match timeout_at(deadline, request.send()).await {
            Ok(Ok(response)) => Response::from(response).into_parts(),
            Ok(Err(error)) => return Outcome::unanswered(chain(&error.without_url())),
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
