//! A node's link for batches of bucket calls. Each frame is served as if it were posted with the request that opened the link.
//!
//! A batch that fails as a whole closes the link. The node then posts it, and gets the reason.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::response::Response;
use euston_access::User;
use euston_link::{Lockstep, buckets};
use euston_shares::Tenant;
use http::request::Parts;
use http::{Request, StatusCode};
use tokio::time::timeout;
use tokio_util::task::TaskTracker;

use super::Api;
use super::filters::error_response;

/// Nodes replace their links sooner. A new one has the node's current certificate.
const AGE_MAX: Duration = Duration::from_secs(60);

impl Api {
    pub(super) fn accept_link(self: Arc<Self>, node: &User, parts: Parts) -> Response {
        // Not the nodes' reserve, which is for their watches.
        let tenant = Tenant::application("system:nodes", node.name.as_str());
        let slot = match self.streams.acquire(&tenant) {
            Ok(slot) => slot,
            Err(error) => return error_response(&error, &parts),
        };
        let request = Request::from_parts(parts.clone(), Body::empty());
        euston_link::accept(
            request,
            buckets::PROTOCOL,
            &TaskTracker::new(),
            |wire| async move {
                let serving = timeout(AGE_MAX, self.serve_link(Lockstep::new(wire), &parts));
                self.shutdown.run_until_cancelled(serving).await;
                drop(slot);
            },
        )
    }

    async fn serve_link(&self, mut link: Lockstep, parts: &Parts) -> Option<Infallible> {
        loop {
            let batch = link.receive(buckets::BATCH_BYTES_MAX).await.ok()?;
            let node = self.batch_sender(parts).await?;
            let response = self.serve_batch(&node, parts, batch.into()).await;
            if response.status() != StatusCode::OK {
                return None;
            }
            let results = to_bytes(response.into_body(), usize::MAX).await.ok()?;
            link.send(&results).await.ok()?;
        }
    }
}
