//! Posts JSON to a service that the runtime configuration names.

use euston_databases::libsql::{Http, Reply};
use euston_databases::{Charge, Error, Limits};
use euston_sandbox::{OutboundHttp, OutboundOptions, full};
use futures::future::BoxFuture;
use http::header::{AUTHORIZATION, CONTENT_TYPE, HOST};
use http::{Request, Uri};
use http_body_util::BodyExt;
use std::sync::Arc;
use std::time::Duration;

/// For a guest without a request timeout.
const CALL_TIMEOUT: Duration = Duration::from_secs(600);
/// An upper estimate of the memory of a decoded array or object, without its strings.
const CONTAINER_BYTES: usize = 128;

/// NetworkPolicies apply. As in Spin, `allowed_outbound_hosts` does not, because the guest does not choose the server.
pub(crate) struct JsonClient {
    pub(crate) http: Arc<dyn OutboundHttp>,
    /// The bearer token; empty for none.
    pub(crate) token: String,
}

impl JsonClient {
    async fn exchange(
        &self,
        url: &str,
        body: String,
        limits: &Arc<dyn Limits>,
    ) -> Result<Reply, Error> {
        let _request = Charge::of(limits, body.len())?;
        let uri = url
            .parse::<Uri>()
            .ok()
            .filter(|uri| matches!(uri.scheme_str(), Some("http" | "https")));
        let uri = uri.ok_or_else(|| Error::Address("expected an HTTP URL".to_owned()))?;
        let server = uri.authority().map(ToString::to_string).unwrap_or_default();
        let failed = |why: &dyn std::fmt::Display| {
            Error::Connection(format!("the request to {server} failed: {why}"))
        };
        let options = OutboundOptions {
            use_tls: uri.scheme_str() == Some("https"),
            ..OutboundOptions::default()
        };
        let mut request = Request::post(uri)
            .header(HOST, &server)
            .header(CONTENT_TYPE, "application/json");
        if !self.token.is_empty() {
            request = request.header(AUTHORIZATION, format!("Bearer {}", self.token));
        }
        let request = request.body(full(body)).map_err(|error| failed(&error))?;
        let response = self.http.send(request, options).await;
        let (head, mut frames) = response.map_err(|error| failed(&error))?.into_parts();
        let mut reply = Reply {
            status: head.status.as_u16(),
            body: Vec::new(),
            charge: Charge::of(limits, 0)?,
        };
        while let Some(frame) = frames.frame().await {
            if let Ok(bytes) = frame.map_err(|error| failed(&error))?.into_data() {
                let containers = bytes.iter().filter(|byte| matches!(byte, b'[' | b'{'));
                let decoded = bytes.len() + containers.count() * CONTAINER_BYTES;
                reply.charge.grow(bytes.len() + decoded)?;
                reply.body.extend_from_slice(&bytes);
            }
        }
        Ok(reply)
    }
}

impl Http for JsonClient {
    fn post<'a>(
        &'a self,
        url: &'a str,
        body: String,
        limits: &'a Arc<dyn Limits>,
    ) -> BoxFuture<'a, Result<Reply, Error>> {
        Box::pin(async move {
            let reply = tokio::time::timeout(CALL_TIMEOUT, self.exchange(url, body, limits)).await;
            reply.map_err(|_| Error::Connection(format!("no response within {CALL_TIMEOUT:?}")))?
        })
    }
}
