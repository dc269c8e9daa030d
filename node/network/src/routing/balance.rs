//! Balances requests over the endpoints of a Service.

use super::attempt::Attempt;
use super::forward::{Forwarder, Standby};
use super::split::Splitter;
use crate::activator::ScaledRequest;
use crate::body::Body;
use crate::caller::SendOptions;
use crate::error::SendError;
use crate::extensions::{Destination, ForHttpPort, HasAlternative, Held};
use crate::handler::Undelivered;
use crate::table::{InFlight, Location, Scope, Service, ServiceTable, Tried};
use crate::traffic::{Observer, error_type};
use http::{Request, Response};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How long a request that every endpoint refused waits for new endpoints. Endpoints refuse while
/// they start or drain, and the table catches up in a tenth of this time.
const REFUSED_WAIT: Duration = Duration::from_secs(1);
/// The longest pause between retries if the endpoints do not change.
const REFUSED_PAUSE: Duration = Duration::from_millis(50);

/// The port of a Service that a request is for.
#[derive(Clone, Copy)]
pub(super) enum TargetPort {
    /// An index into the Service's ports.
    Index(usize),
    /// The pods' own port, behind a headless name.
    Pod(u16),
}

/// How a request enters a Service.
#[derive(Clone, Copy)]
pub(super) struct Entry {
    pub(super) port: TargetPort,
    pub(super) scope: Scope,
    /// For session affinity.
    pub(super) client: IpAddr,
    /// See [`Service::check_private`].
    pub(super) is_open_route: bool,
}

/// Picks endpoints, and retries requests that they refuse.
pub(super) struct Balancer {
    pub(super) table: Arc<ServiceTable>,
    pub(super) observer: Arc<Observer>,
    pub(super) splitter: Splitter,
    pub(super) forwarder: Forwarder,
}

impl Balancer {
    /// Tries one endpoint after another until one accepts the request. A refusal means that no
    /// guest has seen the request, or that it is read-only, so no effect is repeated.
    pub(super) async fn send(
        &self,
        service: &Service,
        entry: Entry,
        mut request: Request<Body>,
        options: SendOptions,
    ) -> Result<Response<Body>, SendError> {
        let (scope, client) = (entry.scope, Some(entry.client));
        let (port, override_port) = match entry.port {
            TargetPort::Index(index) => (Some(index), None),
            TargetPort::Pod(port) => (None, Some(port)),
        };
        let is_http_port = |service: &Service, port: Option<usize>| {
            port.is_some_and(|port| service.is_http_port(port))
        };
        let is_declared = is_http_port(service, port);
        let target = self.splitter.target(&self.table, service, port);
        let (service, port) = match &target {
            Some((service, port)) => (&**service, Some(*port)),
            None => (service, port),
        };
        if is_declared || is_http_port(service, port) {
            request.extensions_mut().insert(ForHttpPort);
        }
        // The port of a split's target takes precedence over that of the Service that was asked for.
        if let Some(protocol) = port.and_then(|index| service.def.ports.get(index)?.protocol) {
            request.extensions_mut().insert(protocol);
        }
        if override_port.is_none()
            && let Some(scaled) = ScaledRequest::begin(service, &self.table)
        {
            return Box::pin(self.to_scaled(service, (port, entry), scaled, request, options))
                .await;
        }
        let mut tried = Tried::default();
        let mut is_first_round = true;
        let mut deadline: Option<Instant> = None;
        let mut external: Option<(SocketAddr, &str)> = None;
        loop {
            let Some((endpoint, trial)) =
                service.route(port, scope, client, &tried, request.extensions())
            else {
                if let (None, Some((to, why))) = (deadline, external) {
                    return Err(SendError::Refused {
                        to: to.to_string(),
                        why: why.into(),
                    });
                }
                let now = Instant::now();
                // Without any endpoints, fail immediately. Only a refused request waits for the
                // table to catch up.
                let Some(deadline) = deadline.filter(|deadline| now < *deadline) else {
                    let began = deadline.map_or(now, |deadline| deadline - REFUSED_WAIT);
                    self.observer
                        .count_unserved(service, &request, began.into_std());
                    return Err(SendError::NoEndpoints {
                        service: service.id(),
                    });
                };
                Box::pin(service.changed(REFUSED_PAUSE.min(deadline - now))).await;
                tried.clear();
                is_first_round = false;
                continue;
            };
            service.check_private(scope, entry.is_open_route)?;
            let mut to = endpoint.addr;
            if let Some(port) = override_port {
                to.set_port(port);
            }
            let in_flight = InFlight::new(endpoint);
            let endpoint = in_flight.endpoint();
            if endpoint.place != Location::ThisNode {
                request
                    .extensions_mut()
                    .insert(Destination(service.tenant()));
            }
            mark_alternative(&mut request, (service, port), &tried, is_first_round);
            let attempt = Attempt::begin(&self.observer, service, port, endpoint);
            let sent = self.forwarder.to_endpoint(endpoint, to, request, options);
            let outcome = sent.await;
            attempt.finish(&outcome);
            if let Some(trial) = trial {
                trial.finish(&outcome, &self.table);
            }
            match outcome {
                Ok(response) => return Ok(response),
                Err(Undelivered::Failed(error)) => return Err(error),
                Err(Undelivered::Refused { request: back, why }) => {
                    if self.forwarder.is_external(endpoint) {
                        external = Some((to, why));
                    } else {
                        deadline.get_or_insert_with(|| Instant::now() + REFUSED_WAIT);
                    }
                    tried.push(endpoint.addr);
                    request = *back;
                }
            }
        }
    }

    /// Tries one endpoint after another until one accepts the request, and holds it while there is
    /// none. `port` is an index into the Service's ports.
    async fn to_scaled(
        &self,
        service: &Service,
        (port, entry): (Option<usize>, Entry),
        mut scaled: ScaledRequest,
        mut request: Request<Body>,
        options: SendOptions,
    ) -> Result<Response<Body>, SendError> {
        let (scope, client) = (entry.scope, Some(entry.client));
        let held = request.extensions().get::<Held>().cloned();
        let set_held = |is_held| held.iter().for_each(|held| held.set(is_held));
        set_held(true);
        let permit = scaled
            .acquire(&self.table, service, port, &mut request)
            .await;
        let permit = permit.inspect_err(|_| {
            self.observer
                .count_unserved(service, &request, scaled.began())
        })?;
        let mut cold_start = None;
        let mut tried = Tried::default();
        // Set once the request has waited: the Service may have changed since.
        let mut now: Option<Arc<Service>> = None;
        loop {
            let service = now.as_deref().unwrap_or(service);
            set_held(false);
            let Some((endpoint, trial)) =
                service.route(port, scope, client, &tried, request.extensions())
            else {
                service.check_private(scope, entry.is_open_route)?;
                let refused = !tried.is_empty();
                tried.clear();
                if cold_start.is_none() && service.endpoints().is_empty() {
                    cold_start = Some(self.observer.cold_start(service, &request));
                }
                if !refused && let Some(standby) = self.standby_to_try(service, port, &mut scaled) {
                    request
                        .extensions_mut()
                        .insert(Destination(service.tenant()));
                    match self.forwarder.to_standby(standby, request).await {
                        Ok(response) => {
                            if let Some(span) = &mut cold_start {
                                span.set("euston.served_by", "standby");
                            }
                            return Ok(scaled.until_sent(response, None));
                        }
                        Err(Undelivered::Failed(error)) => return Err(error),
                        Err(Undelivered::Refused { request: back, .. }) => request = *back,
                    }
                }
                let has_standby = |now: &Service| {
                    self.forwarder
                        .find_standby(&self.table, now, port)
                        .is_some()
                };
                set_held(true);
                let next = scaled
                    .wait_for_endpoint(&self.table, service, (port, scope), refused, has_standby)
                    .await;
                now = Some(next.inspect_err(|error| {
                    self.observer
                        .count_unserved(service, &request, scaled.began());
                    if let Some(span) = &mut cold_start {
                        span.fail(error_type(error));
                    }
                })?);
                continue;
            };
            service.check_private(scope, entry.is_open_route)?;
            if let Some(mut span) = cold_start.take() {
                span.set("euston.served_by", "pod");
            }
            let in_flight = InFlight::new(endpoint.clone());
            if endpoint.place != Location::ThisNode {
                request
                    .extensions_mut()
                    .insert(Destination(service.tenant()));
            }
            mark_alternative(&mut request, (service, port), &tried, now.is_none());
            let attempt = Attempt::begin(&self.observer, service, port, &endpoint);
            let sent = self
                .forwarder
                .to_endpoint(&endpoint, endpoint.addr, request, options);
            let outcome = sent.await;
            attempt.finish(&outcome);
            if let Some(trial) = trial {
                trial.finish(&outcome, &self.table);
            }
            match outcome {
                Ok(response) => {
                    // With a concurrency limit, the request counts until its response has ended.
                    let bounded = service.def.at_once.is_some();
                    return Ok(scaled.until_sent(response, bounded.then_some((permit, in_flight))));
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
    fn standby_to_try(
        &self,
        service: &Service,
        port: Option<usize>,
        scaled: &mut ScaledRequest,
    ) -> Option<Standby> {
        let standby = self.forwarder.find_standby(&self.table, service, port);
        standby.filter(|_| scaled.may_try_standby() && scaled.try_standby(&self.table))
    }
}

/// A server stops before it starts in its node's next process, which can take seconds. Only the last endpoint makes a request wait for that.
fn mark_alternative(
    request: &mut Request<Body>,
    (service, port): (&Service, Option<usize>),
    tried: &Tried,
    is_first_round: bool,
) {
    if !port.is_some_and(|port| service.is_http_port(port)) {
        return;
    }
    let has_more = is_first_round && tried.count() + 1 < service.endpoints().len(port);
    match has_more && service.def.affinity.is_none() {
        true => request.extensions_mut().insert(HasAlternative),
        false => request.extensions_mut().remove(),
    };
}
