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
use http::Response;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// How long a request is held. That is enough for a pod that has to pull its image first.
const HELD_FOR_MAX: Duration = Duration::from_secs(60);
/// Requests per pod that a node has in flight, until their responses begin, if the Service sets no
/// limit. The rest wait here. A container handles twice as many and rejects those that queue for
/// seconds, which would be most of a burst that reaches the first pod.
const IN_FLIGHT_MAX: usize = 128;
/// How often a waiting request checks for capacity without being notified.
const PERMIT_PAUSE: Duration = Duration::from_secs(1);
/// The pause before retrying pods that refused, which are starting or terminating.
const REFUSED_PAUSE: Duration = Duration::from_millis(50);

/// The state of one request to a Service that scales with its requests.
pub(crate) struct ScaledRequest {
    active: ActiveGuard,
    held: Option<HeldGuard>,
    until: Instant,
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
            until: Instant::now() + HELD_FOR_MAX,
            tried_standby: false,
        })
    }

    /// Waits until the request may go to one of the pods.
    ///
    /// # Errors
    /// Too many requests are waiting, or the wait times out.
    pub(crate) async fn acquire(
        &self,
        table: &ServiceTable,
        service: &Service,
        port: Option<usize>,
    ) -> Result<ConcurrencyPermit, SendError> {
        let demand = self.active.demand();
        let most = |service: &Service| {
            let each = service.def.at_once.unwrap_or(IN_FLIGHT_MAX);
            each.saturating_mul(service.endpoints().len(port).max(1))
        };
        if let Some(permit) = demand.try_acquire(most(service)) {
            return Ok(permit);
        }
        let def = &service.def;
        let overloaded = || SendError::Overloaded {
            service: service.id(),
        };
        let _held = demand.hold().ok_or_else(overloaded)?;
        loop {
            let left = self.left();
            if left.is_zero() {
                return Err(overloaded());
            }
            // Check again after a timeout too.
            let _ = timeout(left.min(PERMIT_PAUSE), demand.released()).await;
            // The Service may have changed while the request waited.
            let now = table.by_name(&def.namespace, &def.name);
            if let Some(permit) =
                demand.try_acquire(now.as_deref().map_or_else(|| most(service), most))
            {
                return Ok(permit);
            }
        }
    }

    /// Counts the request as waiting for a pod.
    ///
    /// # Errors
    /// Too many requests are waiting.
    fn hold(&mut self, service: &Service, table: &ServiceTable) -> Result<(), SendError> {
        if self.held.is_none() {
            let held = self.active.demand().hold();
            self.held = Some(held.ok_or_else(|| SendError::Overloaded {
                service: service.id(),
            })?);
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
        (self.until - HELD_FOR_MAX).into_std()
    }

    /// How long it may still wait.
    fn left(&self) -> Duration {
        self.until.saturating_duration_since(Instant::now())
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
        response: Response<Body>,
        until_then: Option<(ConcurrencyPermit, InFlight)>,
    ) -> Response<Body> {
        let held = (self.active, until_then);
        response.map(|body| body::holding(body, held))
    }
}
