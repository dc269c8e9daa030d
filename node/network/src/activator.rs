//! The activator: counts the requests of Services that scale with them, and holds a request until
//! the Service has a pod.
//!
//! This is the part of scaling to zero that runs on every node. It does not decide the number of
//! pods: the autoscaler reads [`Load`](crate::Load)s, and is notified as soon as a request is held
//! ([`ServiceTable::held`]). A Service takes part if it has the annotation
//! [`SCALED_BY`](euston_api::scaling::SCALED_BY), whatever its workload is.

use crate::body::{self, Body};
use crate::error::SendError;
use crate::table::{
    ActiveGuard, ConcurrencyPermit, HeldGuard, InFlight, Scope, Service, ServiceTable, Tried,
};
use euston_shares::Tenant;
use http::{HeaderName, Request, Response};
use hyper::body::Body as _;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// How long a request is held unless its pods have a longer timeout. That is enough for a pod that has to pull its image first.
const HELD_FOR: Duration = Duration::from_secs(60);
/// Requests per pod that a node has in flight, until their responses begin, if the Service sets no limit. The rest of a burst
/// waits here for more pods. A queue that keeps growing goes to the pods, which serve it or shed it.
const IN_FLIGHT_MAX: usize = 128;
/// A request that had to wait for a pod's concurrency limit carries this header to the pod's node, which answers with `1` or `0`.
/// Requests are shed here only while that is `1`. Neither an HTTP component nor the client sees it.
pub static CPU_BOUND: HeaderName = HeaderName::from_static("euston-cpu-bound");
/// The pause before retrying pods that refused, which are starting or terminating.
const REFUSED_PAUSE: Duration = Duration::from_millis(50);

/// The state of one request to a Service that scales with its requests.
pub(crate) struct ScaledRequest {
    active: ActiveGuard,
    held: Option<HeldGuard>,
    began: Instant,
    in_flight_max: usize,
    asks_if_cpu_bound: bool,
    /// Whether a warm standby has been tried.
    tried_standby: bool,
}

impl ScaledRequest {
    /// Begins to count a request; `None` if its Service is an ordinary one.
    pub(crate) fn begin(service: &Service, table: &ServiceTable) -> Option<Self> {
        let active = table.begin_request(service)?;
        let demand = active.demand();
        let endpoints = service.endpoints();
        // A terminating pod serves it, like a standby: it is not held, and a new pod is needed all the same.
        if !endpoints.has_ready() && !endpoints.is_empty() {
            let (_, first) = demand.wake(table.is_outage());
            if first {
                table.notify_urgent();
            }
        }
        Some(Self {
            active,
            held: None,
            began: Instant::now(),
            in_flight_max: IN_FLIGHT_MAX,
            asks_if_cpu_bound: false,
            tried_standby: false,
        })
    }

    /// Waits until the request may go to one of the pods.
    ///
    /// # Errors
    /// Too many requests are waiting, or the wait times out.
    pub(crate) async fn acquire(
        &mut self,
        table: &ServiceTable,
        service: &Service,
        port: Option<usize>,
        request: &mut Request<Body>,
    ) -> Result<Option<ConcurrencyPermit>, SendError> {
        let demand = self.active.demand();
        self.in_flight_max = in_flight_max(service, port);
        let mut permit = demand.window.try_acquire(self.in_flight_max);
        if permit.is_none() {
            let waited = Box::pin(self.wait_for_permit(table, service, port)).await;
            permit = waited.inspect_err(|_| demand.count_shed(self.in_flight_max))?;
            self.asks_if_cpu_bound = service.def.at_once.is_some()
                && request
                    .headers_mut()
                    .try_insert(&CPU_BOUND, 1.into())
                    .is_ok();
        }
        if permit.is_some() && !request.body().is_end_stream() {
            demand.window.watch(request.body_mut(), false);
        }
        Ok(permit)
    }

    async fn wait_for_permit(
        &self,
        table: &ServiceTable,
        service: &Service,
        port: Option<usize>,
    ) -> Result<Option<ConcurrencyPermit>, SendError> {
        let (demand, def) = (self.active.demand(), &service.def);
        let _held = self.try_hold(service, table)?;
        // The Service may change while the request waits.
        let most = || {
            let now = table.by_name(&def.namespace, &def.name);
            in_flight_max(now.as_deref().unwrap_or(service), port)
        };
        let (has_pods, is_limited) = (service.endpoints().has_ready(), def.at_once.is_some());
        let detects_overload = has_pods && (!is_limited || demand.window.is_cpu_bound());
        let patience = demand
            .request_timeout()
            .filter(|_| has_pods && is_limited)
            .unwrap_or_else(|| self.left());
        match timeout(patience, demand.window.acquire(most, detects_overload)).await {
            Ok(permit) if permit.is_some() || !is_limited => Ok(permit),
            _ => Err(overloaded(service)),
        }
    }

    fn try_hold(&self, service: &Service, table: &ServiceTable) -> Result<HeldGuard, SendError> {
        let tenant = Tenant::application(service.def.namespace.clone(), service.def.name.clone());
        table
            .hold(self.active.demand(), &tenant)
            .ok_or_else(|| overloaded(service))
    }

    /// Counts the request as waiting for a pod.
    ///
    /// # Errors
    /// Too many requests are waiting.
    fn hold(&mut self, service: &Service, table: &ServiceTable) -> Result<(), SendError> {
        if self.held.is_none() {
            self.held = Some(self.try_hold(service, table)?);
            table.notify_urgent();
        }
        Ok(())
    }

    /// Waits until a Service's port has usable endpoints, or a warm standby that has not been
    /// tried. `refused` means that the current endpoints refused the request. Returns the Service's
    /// current version.
    ///
    /// # Errors
    /// Too many requests are waiting, or the wait times out.
    pub(crate) async fn wait_for_endpoint(
        &mut self,
        table: &ServiceTable,
        service: &Service,
        (port, scope): (Option<usize>, Scope),
        refused: bool,
        has_standby: impl Fn(&Service) -> bool,
    ) -> Result<Arc<Service>, SendError> {
        let no_endpoints = || SendError::NoEndpoints {
            service: service.id(),
        };
        self.hold(service, table)?;
        let def = &service.def;
        let mut has_paused = false;
        loop {
            let now = table
                .by_name(&def.namespace, &def.name)
                .ok_or_else(no_endpoints)?;
            if now.def.ports != def.ports {
                // The Service has been replaced.
                return Err(no_endpoints());
            }
            {
                let mut changed = pin!(now.notified());
                // Registered before looking, so that no change falls between.
                changed.as_mut().enable();
                let is_there = now.pick(port, scope, None, &Tried::default()).is_some();
                let can_use_standby = || self.may_try_standby() && has_standby(&now);
                // Pause before retrying endpoints that refused, whatever else changes.
                let done = if is_there {
                    !refused || has_paused
                } else {
                    can_use_standby()
                };
                if !done {
                    let left = self.left();
                    if left.is_zero() {
                        return Err(no_endpoints());
                    }
                    let wait = if is_there {
                        left.min(REFUSED_PAUSE)
                    } else {
                        left
                    };
                    // Check again after a timeout too.
                    let _ = timeout(wait, changed).await;
                    has_paused = true;
                    continue;
                }
            }
            self.held = None;
            return Ok(now);
        }
    }

    /// When the request arrived.
    pub(crate) fn began(&self) -> std::time::Instant {
        self.began.into_std()
    }

    /// How long it may still wait.
    fn left(&self) -> Duration {
        let own = self.active.demand().request_timeout().unwrap_or_default();
        own.max(HELD_FOR).saturating_sub(self.began.elapsed())
    }

    /// Whether a warm standby may be tried. Each request tries at most once.
    pub(crate) fn may_try_standby(&self) -> bool {
        !self.tried_standby
    }

    /// Called before trying a warm standby. Requests a pod for later requests, and returns whether
    /// one is still expected.
    pub(crate) fn try_standby(&mut self, table: &ServiceTable) -> bool {
        self.tried_standby = true;
        let (expects_pod, first) = self.active.demand().wake(table.is_outage());
        if first {
            table.notify_urgent();
        }
        expects_pod
    }

    /// Counts the request as active, and keeps `until_then`, until the response body ends.
    pub(crate) fn until_sent(
        self,
        mut response: Response<Body>,
        until_then: Option<(Option<ConcurrencyPermit>, InFlight)>,
    ) -> Response<Body> {
        let demand = self.active.demand();
        match body::is_shed(&response) {
            true => demand.count_shed(self.in_flight_max),
            false => demand.count_served(),
        }
        if self.asks_if_cpu_bound {
            let answer = response.headers_mut().remove(&CPU_BOUND);
            demand
                .window
                .set_cpu_bound(answer.is_some_and(|value| value == "1"));
        }
        if until_then.is_some() {
            demand.window.watch(response.body_mut(), true);
        }
        let held = (self.active, until_then);
        response.map(|body| body::holding(body, held))
    }
}

fn in_flight_max(service: &Service, port: Option<usize>) -> usize {
    let each = service.def.at_once.unwrap_or(IN_FLIGHT_MAX);
    each.saturating_mul(service.endpoints().len(port).max(1))
}

fn overloaded(service: &Service) -> SendError {
    SendError::Overloaded {
        service: service.id(),
    }
}
