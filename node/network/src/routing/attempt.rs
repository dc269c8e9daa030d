//! Reports the result of a request to its endpoint's outlier detection.

use crate::body::{Body, is_shed};
use crate::error::failure_status;
use crate::event::is_returned;
use crate::handler::Undelivered;
use crate::message::effective_status;
use crate::table::{Endpoint, Fault, Location, Service};
use crate::traffic::Observer;
use http::Response;
use std::time::Duration;
use tokio::time::Instant;

/// A request that is abandoned or refused after this long has failed: its pod hangs, or its node does not respond.
const UNRESPONSIVE_AFTER: Duration = Duration::from_millis(500);
/// The most endpoints that a failing one is compared with.
const PEERS_MAX: usize = 16;

/// A request to one endpoint. Dropping it reports the result.
pub(super) struct Attempt<'a> {
    observer: &'a Observer,
    service: &'a Service,
    port: Option<usize>,
    endpoint: &'a Endpoint,
    /// `None` once the result is reported.
    began: Option<Instant>,
}

impl<'a> Attempt<'a> {
    pub(super) fn begin(
        observer: &'a Observer,
        service: &'a Service,
        port: Option<usize>,
        endpoint: &'a Endpoint,
    ) -> Self {
        Self {
            observer,
            service,
            port,
            endpoint,
            began: Some(Instant::now()),
        }
    }

    pub(super) fn finish(mut self, outcome: &Result<Response<Body>, Undelivered>) {
        match outcome {
            Ok(response) if !effective_status(response).is_server_error() => {
                self.endpoint.health.succeed()
            }
            Ok(response) if is_returned(response) => {}
            Ok(response) if is_shed(response) => self.fail(Fault::Overload),
            Err(Undelivered::Failed(error)) if !failure_status(error).is_server_error() => {}
            // Pods refuse while they start or drain, which costs a request nothing if it is quick.
            Err(Undelivered::Refused { .. }) if self.endpoint.place != Location::Outside => return,
            Err(_) if self.endpoint.place != Location::ThisNode => {
                self.observer.count_unanswered(self.service);
                self.fail(Fault::Error);
            }
            _ => self.fail(Fault::Error),
        }
        self.began = None;
    }

    #[cold]
    fn fail(&self, fault: Fault) {
        let set = self.service.endpoints();
        let all = set.list(self.port);
        if all.len() < 2 || self.service.def.affinity.is_some() {
            return;
        }
        let (before, after) = all.split_at(rand::random_range(0..all.len()));
        let peers = after
            .iter()
            .chain(before)
            .filter(|peer| peer.addr != self.endpoint.addr);
        let peers = peers.take(PEERS_MAX).map(|peer| &peer.health);
        if self.endpoint.health.fail(fault, peers, Instant::now()) {
            self.observer.count_outlier_failure(self.service);
            tracing::debug!(service = self.service.id(), endpoint = %self.endpoint.addr, ?fault, "an endpoint is ejected");
        }
    }
}

impl Drop for Attempt<'_> {
    fn drop(&mut self) {
        if self
            .began
            .is_some_and(|began| began.elapsed() >= UNRESPONSIVE_AFTER)
        {
            self.observer.count_unanswered(self.service);
            self.fail(Fault::Error);
        }
    }
}
