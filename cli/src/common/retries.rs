//! Limits how long commands repeat a request that the cluster cannot serve.
//!
//! kube's own policy allows 15 retries. Without a quorum each takes ten seconds, so a command would be silent for minutes.

use std::time::Duration;

use http::{Request, Response};
use kube::Client;
use kube::client::Body;
use kube::client::retry::RetryPolicy;
use tokio::time::{Instant, Sleep};
use tower::retry::{Policy, Retry};
use tower::{BoxError, ServiceExt};

/// Longer than the store's default request timeout, so that a request that a leader change has failed is repeated.
const WINDOW: Duration = Duration::from_secs(15);

/// Adds retries to a client that has none, and explains failures to connect to `server`.
pub(crate) fn add(client: Client, server: String) -> Client {
    let namespace = client.default_namespace().to_owned();
    let send = tower::service_fn(move |request| {
        let (client, server) = (client.clone(), server.clone());
        async move {
            client
                .send(request)
                .await
                .map_err(|error| super::unreachable::explain(&server, error))
        }
    });
    let retrying = tower::service_fn(move |request| {
        let policy = WithinWindow {
            inner: RetryPolicy::server_retry(),
            end: Instant::now() + WINDOW,
        };
        Retry::new(policy, send.clone()).oneshot(request)
    });
    Client::new(retrying, namespace)
}

#[derive(Clone)]
struct WithinWindow {
    inner: RetryPolicy,
    end: Instant,
}

impl Policy<Request<Body>, Response<Body>, BoxError> for WithinWindow {
    type Future = Sleep;

    fn retry(
        &mut self,
        request: &mut Request<Body>,
        result: &mut Result<Response<Body>, BoxError>,
    ) -> Option<Sleep> {
        let delay = self.inner.retry(request, result)?;
        let is_late = delay.deadline() > self.end;
        let is_failure = result.as_ref().ok()?.status().is_server_error();
        (!(is_late && is_failure)).then_some(delay)
    }

    fn clone_request(&mut self, request: &Request<Body>) -> Option<Request<Body>> {
        Policy::<_, Response<Body>, _>::clone_request(&mut self.inner, request)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_throttled_requests_are_repeated_after_the_window() {
        for (status, expected) in [(503, 2), (504, 2), (429, 16), (500, 1), (200, 1)] {
            let attempts = Arc::new(AtomicU32::new(0));
            let counted = attempts.clone();
            let server = tower::service_fn(move |_| {
                counted.fetch_add(1, Relaxed);
                async move {
                    tokio::time::sleep(Duration::from_secs(10)).await;
                    Response::builder().status(status).body(Body::empty())
                }
            });
            let client = add(Client::new(server, "default"), String::new());
            for _ in 0..2 {
                let response = client.send(Request::new(Body::empty())).await.unwrap();
                assert_eq!(response.status().as_u16(), status);
                assert_eq!(attempts.swap(0, Relaxed), expected, "{status}");
            }
        }
    }
}
