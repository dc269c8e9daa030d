//! The node's client for the servers' data log.
//!
//! The API client moves to another server after a 503, and after two seconds of silence. A caller that repeats a call
//! after a transient error therefore reaches a working server long before the timeouts here.

mod fallback;

use async_trait::async_trait;
use bytes::Bytes;
use euston_client::{ServerAddress, Servers};
use euston_data::log::{
    self, CALL_TIMEOUT, Call, MEDIA_TYPE, PATH, RESPONSE_BYTES_MAX, Reply, Response,
};
use euston_data::{DataLog, Error, Name};
use euston_shares::{Pool, Tenant};
use fallback::Fallback;
use http::header::CONTENT_TYPE;
use http::{HeaderValue, Request, StatusCode};
use http_body_util::{BodyExt, Limited};
use kube::client::Body;
use prost::Message;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

/// Longer than the server's timeout, whose error is more informative.
const ATTEMPT_TIMEOUT: Duration = CALL_TIMEOUT.saturating_add(Duration::from_secs(1));
/// For a commit with an upload. The next attempt continues it.
const UPLOAD_TIMEOUT: Duration = Duration::from_secs(60);
/// Concurrent calls of a node; further ones wait. The API server allows 1,000 streams per connection.
const CALLS_MAX: usize = 256;
/// How many of them may be transfers and calls to blob stores, so that those cannot delay commits.
const BULK_CALLS_MAX: usize = 64;

/// Sends each call as one request to the API server.
pub struct DataLogClient {
    client: kube::Client,
    fallback: Option<Arc<Fallback>>,
    calls: Pool,
    bulk_calls: Pool,
}

impl DataLogClient {
    /// `client` must have the node's identity.
    pub fn new(client: kube::Client) -> Self {
        Self {
            client,
            fallback: None,
            calls: Pool::new(CALLS_MAX),
            bulk_calls: Pool::new(BULK_CALLS_MAX),
        }
    }

    /// For a client that knows only the server `own`. While that cannot serve the data log, calls go to the other servers
    /// through a second client.
    #[must_use]
    pub fn with_fallback(mut self, own: ServerAddress, second: (kube::Client, Servers)) -> Self {
        self.fallback = Some(Fallback::new((self.client.clone(), own), second));
        self
    }

    async fn post(&self, request: log::Request) -> Result<Reply, Error> {
        let other = self.fallback.as_deref().and_then(Fallback::client);
        let response = other.unwrap_or(&self.client).send(encode(&request)?).await;
        let response = response.map_err(|error| {
            let why = format!("no server can be reached: {error}");
            match euston_client::errors::is_unsent(&error) {
                true => Error::Unavailable(why),
                false => Error::Unknown(why),
            }
        })?;
        let (parts, body) = response.into_parts();
        if let (StatusCode::SERVICE_UNAVAILABLE, Some(fallback), None) =
            (parts.status, &self.fallback, other)
        {
            fallback.activate(request.namespace, request.name);
        }
        let body = Limited::new(body, RESPONSE_BYTES_MAX).collect().await;
        let body = body.map_err(|error| {
            Error::Unknown(format!("the server's response was interrupted: {error}"))
        })?;
        let media_type = parts.headers.get(CONTENT_TYPE);
        interpret(parts.status, media_type, body.to_bytes())
    }
}

#[async_trait]
impl DataLog for DataLogClient {
    async fn call(&self, name: &Name, call: Call) -> Result<Reply, Error> {
        let limit = match &call {
            Call::Commit(commit) if !commit.upload.is_empty() => UPLOAD_TIMEOUT,
            _ => ATTEMPT_TIMEOUT,
        };
        let is_for_ownership = matches!(
            call,
            Call::Acquire(_) | Call::Commit(_) | Call::Confirm(_) | Call::Release(_)
        );
        let tenant = Tenant::application(name.namespace(), name.name());
        let permits = async {
            let bulk = match is_for_ownership {
                true => None,
                false => Some(self.bulk_calls.acquire(&tenant, 1).await),
            };
            (bulk, self.calls.acquire(&tenant, 1).await)
        };
        let busy = |_| Error::Unavailable("the node has too many calls to the servers".into());
        let _permits = timeout(CALL_TIMEOUT, permits).await.map_err(busy)?;
        let request = log::Request {
            namespace: name.namespace().to_owned(),
            name: name.name().to_owned(),
            call: Some(call),
        };
        let late = |_| Error::Unknown(format!("the server did not respond within {limit:?}"));
        timeout(limit, self.post(request)).await.map_err(late)?
    }
}

fn encode(request: &log::Request) -> Result<Request<Body>, Error> {
    Request::post(PATH)
        .header(CONTENT_TYPE, HeaderValue::from_static(MEDIA_TYPE))
        .body(Body::from(request.encode_to_vec()))
        .map_err(|error| Error::Invalid(format!("cannot build the request: {error}")))
}

fn interpret(
    status: StatusCode,
    media_type: Option<&HeaderValue>,
    body: Bytes,
) -> Result<Reply, Error> {
    if media_type.is_some_and(|media_type| media_type == MEDIA_TYPE) {
        let invalid = |error| Error::Unknown(format!("the server's response is invalid: {error}"));
        return Response::decode(body).map_err(invalid)?.into();
    }
    let why = format!("the server responded with the status {status}");
    Err(match status.as_u16() {
        // An earlier release has no such route, and no rule that allows it.
        403..=405 => Error::Disabled(format!(
            "replicated data is off until all servers are upgraded: {why}"
        )),
        401 | 429 => Error::Unavailable(why),
        400..500 => Error::Invalid(why),
        _ => Error::Unknown(why),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_response_with_the_media_type_is_decoded() {
        let own = HeaderValue::from_static(MEDIA_TYPE);
        let json = HeaderValue::from_static("application/json");
        let fenced = Bytes::from(Response::from(Err(Error::Fenced)).encode_to_vec());
        for (status, media_type, body, code) in [
            (200, &own, fenced.clone(), 409),
            (200, &own, Bytes::from_static(b"\xff"), 504),
            (404, &json, fenced.clone(), 501),
            (429, &json, Bytes::new(), 503),
            (500, &json, Bytes::new(), 504),
        ] {
            let status = StatusCode::from_u16(status).unwrap();
            let error = interpret(status, Some(media_type), body).unwrap_err();
            assert_eq!(error.code(), code, "{status}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_namespace_with_unanswered_calls_leaves_slots_to_others() {
        let server = tower::service_fn(|request: Request<Body>| async {
            let body = request.into_body().collect().await.unwrap().to_bytes();
            if log::Request::decode(body).unwrap().namespace == "greedy" {
                std::future::pending::<()>().await;
            }
            let body = Response::from(Err(Error::Fenced)).encode_to_vec();
            http::Response::builder()
                .header(CONTENT_TYPE, MEDIA_TYPE)
                .body(Body::from(body))
        });
        let client = Arc::new(DataLogClient::new(kube::Client::new(server, "default")));
        for call in [
            Call::Read(Default::default()),
            Call::Confirm(Default::default()),
        ] {
            for number in 0..CALLS_MAX {
                let name = Name::new("greedy", &format!("d{number}")).unwrap();
                let (client, call) = (client.clone(), call.clone());
                tokio::spawn(async move { client.call(&name, call).await });
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
            let quiet = Name::new("quiet", "d").unwrap();
            assert_eq!(client.call(&quiet, call).await.unwrap_err(), Error::Fenced);
        }
    }
}
