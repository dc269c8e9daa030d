//! Sends a request to a Service that scales with its requests, waiting for capacity or for a pod if
//! necessary.

use crate::activator::Stay;
use crate::standby::Substitute;
use crate::table::{InFlight, Scope, Service, Tried};
use crate::traffic::error_type;
use crate::{Body, PodNet, SendError, SendOptions, Undelivered};
use http::{Request, Response};
use std::net::IpAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

/// The pause before retrying pods that refused, which are starting or terminating.
const REFUSED_PAUSE: Duration = Duration::from_millis(50);

impl PodNet {
    /// Tries one endpoint after another until one accepts the request, and holds it while there is
    /// none. `port` is an index into the Service's ports; `client` is for session affinity.
    pub(crate) async fn to_scaled(
        &self,
        service: &Service,
        (port, scope, client): (Option<usize>, Scope, Option<IpAddr>),
        mut stay: Stay,
        mut request: Request<Body>,
        options: SendOptions,
    ) -> Result<Response<Body>, SendError> {
        let turn = stay.turn(self.table(), service, port).await;
        let turn = turn.inspect_err(|_| self.count_unserved(service, &request, stay.began()))?;
        let mut cold_start = None;
        let mut tried = Tried::default();
        // Set once the request has waited: the Service may have changed since.
        let mut now: Option<Arc<Service>> = None;
        loop {
            let service = now.as_deref().unwrap_or(service);
            let Some(endpoint) = service.pick(port, scope, client, &tried) else {
                let refused = !tried.is_empty();
                tried.clear();
                if cold_start.is_none() && service.endpoints().is_empty() {
                    cold_start = Some(self.cold_start(service, &request));
                }
                if !refused && let Some(who) = self.may_stand_in(service, port, &mut stay) {
                    match self.ask_substitute(&who, request).await {
                        Ok(answer) => {
                            if let Some(span) = &mut cold_start {
                                span.set("euston.served_by", "standby");
                            }
                            return Ok(stay.until_sent(answer, None));
                        }
                        Err(Undelivered::Failed(error)) => return Err(error),
                        Err(Undelivered::Refused { request: back, .. }) => request = *back,
                    }
                }
                let place = (port, scope);
                let next = self.next_endpoint(service, place, refused, &mut stay).await;
                now = Some(next.inspect_err(|error| {
                    self.count_unserved(service, &request, stay.began());
                    if let Some(span) = &mut cold_start {
                        span.fail(error_type(error));
                    }
                })?);
                continue;
            };
            if let Some(mut span) = cold_start.take() {
                span.set("euston.served_by", "pod");
            }
            let in_flight = InFlight::new(endpoint.clone());
            let sent = self.to_endpoint(&endpoint, endpoint.addr, request, options);
            match sent.await {
                Ok(answer) => {
                    // With a concurrency limit, the request counts until its response has ended.
                    let bounded = service.def.at_once.is_some();
                    return Ok(stay.until_sent(answer, bounded.then_some((turn, in_flight))));
                }
                Err(Undelivered::Failed(error)) => return Err(error),
                Err(Undelivered::Refused { request: back, .. }) => {
                    tried.push(endpoint.addr);
                    request = *back;
                }
            }
        }
    }

    /// The warm standby to try, at most once per request.
    fn may_stand_in(
        &self,
        service: &Service,
        port: Option<usize>,
        stay: &mut Stay,
    ) -> Option<Substitute> {
        let who = self.substitute(service, port).filter(|_| stay.may_ask())?;
        stay.ask(self.table()).then_some(who)
    }

    /// Waits until a Service's port has usable endpoints, or a warm standby that has not been
    /// tried. `refused` means that the current endpoints refused the request. Returns the Service's
    /// current version.
    ///
    /// # Errors
    /// Too many requests are waiting, or the wait times out.
    pub(crate) async fn next_endpoint(
        &self,
        service: &Service,
        (port, scope): (Option<usize>, Scope),
        refused: bool,
        stay: &mut Stay,
    ) -> Result<Arc<Service>, SendError> {
        let nobody = || SendError::NoEndpoints {
            service: service.id(),
        };
        let table = self.table();
        stay.hold(service, table)?;
        let def = &service.def;
        let mut has_paused = false;
        loop {
            let now = table
                .by_name(&def.namespace, &def.name)
                .ok_or_else(nobody)?;
            if now.def.ports != def.ports {
                // The Service has been replaced.
                return Err(nobody());
            }
            {
                let mut news = pin!(now.news());
                // Registered before looking, so that no change falls between.
                news.as_mut().enable();
                let is_there = now.pick(port, scope, None, &Tried::default()).is_some();
                let stands_in = || stay.may_ask() && self.substitute(&now, port).is_some();
                // Pause before retrying endpoints that refused, whatever else changes.
                let done = if is_there {
                    !refused || has_paused
                } else {
                    stands_in()
                };
                if !done {
                    let left = stay.left();
                    if left.is_zero() {
                        return Err(nobody());
                    }
                    let wait = if is_there {
                        left.min(REFUSED_PAUSE)
                    } else {
                        left
                    };
                    // Check again after a timeout too.
                    let _ = timeout(wait, news).await;
                    has_paused = true;
                    continue;
                }
            }
            stay.go_on();
            return Ok(now);
        }
    }
}
