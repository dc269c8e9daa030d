//! API Priority and Fairness. Follows <https://kubernetes.io/docs/concepts/cluster-administration/flow-control/>.
//!
//! ```text
//! config, matching   the FlowSchema and priority level of a request
//! pacing, meter      CPU budgets of tenants, which Kubernetes does not have
//! seats              concurrency limits, borrowing and fair queuing
//! defaults           the mandatory and suggested objects
//! ```

mod config;
pub(crate) mod defaults;
mod matching;
mod meter;
mod metrics;
mod pacing;
mod seats;

use std::hash::{BuildHasher, RandomState};
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::response::Response;
use euston_access::user::{ANONYMOUS, service_account_of};
use euston_access::{RequestAttributes, User};
use euston_model::error::{ApiError, Result};
use http::HeaderName;
use parking_lot::Mutex;
use prometheus::proto::MetricFamily;
use tokio::sync::oneshot;

use crate::storage::{Derived, ResourceCache};
use config::{Config, Index, Schema};
use meter::Meter;
use metrics::Metrics;
use pacing::Pacer;
use seats::{Arrival, Demand, Position, Seats};

pub(crate) const GROUP: &str = "flowcontrol.apiserver.k8s.io";

const HEADERS: [HeaderName; 2] = [
    HeaderName::from_static("x-kubernetes-pf-flowschema-uid"),
    HeaderName::from_static("x-kubernetes-pf-prioritylevel-uid"),
];

/// A list takes one seat for this many objects, up to [`SEATS_MAX`] or 15 % of its level, as in Kubernetes.
const OBJECTS_PER_SEAT: u64 = 100;
const SEATS_MAX: u64 = 10;

/// The values of kube-apiserver's flags for requests in flight.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct FlowControl {
    /// `--enable-priority-and-fairness`. The priority levels then share the sum of both limits.
    pub priority_and_fairness: bool,
    /// `--max-requests-inflight`. Zero is no limit.
    pub reads_max: u32,
    /// `--max-mutating-requests-inflight`. Zero is no limit.
    pub writes_max: u32,
}

impl Default for FlowControl {
    /// Allows more writes than kube-apiserver's 200, because writes here wait only for the store,
    /// which batches them.
    fn default() -> Self {
        FlowControl {
            priority_and_fairness: true,
            reads_max: 400,
            writes_max: 1_000,
        }
    }
}

/// A request, as far as it matters here.
pub(crate) struct Request<'a> {
    pub(crate) user: &'a User,
    pub(crate) asked: RequestAttributes<'a>,
    /// It comes from a controller or the scheduler in this process. Those limit their own concurrency, and are exempt.
    pub(crate) is_internal: bool,
    /// It counts towards its tenant's CPU budget.
    pub(crate) has_budget: bool,
    /// The number of objects that it reads. `None` if it takes no seat, because it lasts as long as the client wants.
    pub(crate) objects: Option<u64>,
    pub(crate) wait_max: Duration,
}

pub(crate) struct Fairness {
    index: Derived<Index>,
    seats_total: u32,
    seats: Mutex<Seats<oneshot::Sender<()>>>,
    pacer: Arc<Mutex<Pacer>>,
    /// Random keys keep clients from choosing names that share the queues of another flow.
    hasher: RandomState,
    metrics: Metrics,
}

impl Fairness {
    /// Follows the caches of FlowSchemas and of priority levels.
    pub(crate) fn new(caches: [Arc<ResourceCache>; 2], limits: FlowControl) -> Result<Self> {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        Ok(Fairness {
            index: Derived::new(caches.into()),
            seats_total: limits.reads_max.saturating_add(limits.writes_max),
            seats: Mutex::new(Seats::new()),
            pacer: Arc::new(Mutex::new(Pacer::new(cores))),
            hasher: RandomState::new(),
            metrics: Metrics::new().map_err(ApiError::internal)?,
        })
    }

    pub(crate) fn metrics(&self) -> Vec<MetricFamily> {
        self.metrics.families()
    }

    /// Finds the request's schema.
    pub(crate) fn classify(&self, request: &Request<'_>) -> Result<Ticket<'_>> {
        let index = self.index.now();
        let config = index.config.get_or_init(|| {
            let config = Config::new(&index, self.seats_total, &self.metrics);
            self.metrics.set_limits(&config.levels);
            wake(self.seats.lock().configure(&config.levels));
            config
        });
        let schema = match request.is_internal {
            true => config.exempt(),
            false => config.classify(request.user, &request.asked),
        };
        let schema = schema.ok_or_else(|| ApiError::internal("no FlowSchema matches"))?;
        Ok(Ticket {
            fairness: self,
            schema: schema.clone(),
            arrived: Instant::now(),
            meter: None,
            claim: None,
            state: State::Idle,
        })
    }

    /// Delays the response to invalid credentials while such requests exceed their CPU budget.
    pub(crate) async fn delay_unauthenticated(&self, delay_max: Duration) {
        let key = (self.hasher.hash_one(ANONYMOUS), 0);
        Meter::start(&self.pacer, key, false, delay_max, || ()).await;
    }
}

/// A request's progress through its priority level. Dropping it frees its seats or its place in a
/// queue.
pub(crate) struct Ticket<'a> {
    fairness: &'a Fairness,
    schema: Arc<Schema>,
    arrived: Instant,
    meter: Option<Meter>,
    claim: Option<(Demand, Option<Position>)>,
    state: State,
}

enum State {
    Idle,
    Queued,
    Executing { since: Instant, seats: u64 },
}

impl Ticket<'_> {
    pub(crate) fn is_exempt(&self) -> bool {
        self.schema.limits.exempt
    }

    /// Waits until the request may execute.
    ///
    /// # Errors
    /// 429 if it is rejected.
    pub(crate) async fn admit(&mut self, request: &Request<'_>) -> Result<()> {
        let (fairness, schema) = (self.fairness, self.schema.clone());
        let (hasher, metrics) = (&fairness.hasher, &schema.metrics);
        if request.has_budget
            && !self.is_exempt()
            && let Some(tenant) = tenant(request.user)
        {
            let key = (hasher.hash_one(tenant), hasher.hash_one(&schema.name));
            let (known, delayed) = (request.user.name != ANONYMOUS, || metrics.delayed.inc());
            self.meter = Meter::start(&fairness.pacer, key, known, request.wait_max, delayed).await;
            if self.meter.is_none() {
                return Err(self.reject("cpu-budget"));
            }
        }
        let Some(objects) = request.objects else {
            return Ok(());
        };
        let widest = (schema.limits.nominal * 15)
            .div_ceil(100)
            .clamp(1, SEATS_MAX);
        let seats = objects.div_ceil(OBJECTS_PER_SEAT).clamp(1, widest);
        if !self.is_exempt() {
            let distinguisher = schema.distinguisher(request.user, &request.asked);
            let flow = hasher.hash_one((&schema.name, distinguisher));
            self.occupy(Demand { flow, seats }, request.wait_max)
                .await?;
        }
        let since = Instant::now();
        metrics.waits.observe((since - self.arrived).as_secs_f64());
        metrics.dispatched.inc();
        metrics.executing.inc();
        metrics.seats.add(seats as i64);
        self.state = State::Executing { since, seats };
        Ok(())
    }

    async fn occupy(&mut self, demand: Demand, wait_max: Duration) -> Result<()> {
        let (mut dispatched, level) = (None, &self.schema.level);
        let arrival = self.fairness.seats.lock().arrive(level, demand, || {
            let (sender, receiver) = oneshot::channel();
            dispatched = Some(receiver);
            sender
        });
        self.claim = match arrival {
            Arrival::Rejected(reason) => return Err(self.reject(reason)),
            Arrival::Executing => Some((demand, None)),
            Arrival::Queued(position) => Some((demand, Some(position))),
        };
        if let Some(dispatched) = dispatched {
            self.state = State::Queued;
            self.schema.metrics.queued.inc();
            let left = wait_max.saturating_sub(self.arrived.elapsed());
            let waited = tokio::time::timeout(left, dispatched).await;
            self.schema.metrics.queued.dec();
            self.state = State::Idle;
            waited.map(drop).map_err(|_| self.reject("time-out"))?;
        }
        Ok(())
    }

    fn reject(&self, reason: &str) -> ApiError {
        let (schema, level) = (&self.schema.name, &self.schema.level);
        let waited = self.arrived.elapsed().as_secs_f64();
        let metrics = &self.fairness.metrics;
        metrics.count_rejection(schema, level, reason, waited);
        ApiError::too_many_requests(format!(
            "too many requests for the FlowSchema {schema:?} and the priority level {level:?} ({reason}), please try again later"
        ))
    }

    /// Runs the request's handler, and charges its CPU time.
    pub(crate) async fn run<F: Future>(&mut self, mut handler: Pin<&mut F>) -> F::Output {
        match &mut self.meter {
            Some(meter) => {
                std::future::poll_fn(|cx| meter.measure(|| handler.as_mut().poll(cx))).await
            }
            None => handler.await,
        }
    }

    /// Adds the headers that name the schema and the level, and frees the seats. The body is still charged.
    pub(crate) fn finish(mut self, mut response: Response, is_stream: bool) -> Response {
        for (name, uid) in HEADERS.into_iter().zip(&self.schema.uids) {
            if let Some(uid) = uid {
                response.headers_mut().insert(name, uid.clone());
            }
        }
        match self.meter.take() {
            Some(meter) => response.map(|body| meter.follow(body, is_stream)),
            None => response,
        }
    }
}

impl Drop for Ticket<'_> {
    fn drop(&mut self) {
        let (level, metrics) = (&self.schema.level, &self.schema.metrics);
        if let Some((demand, position)) = self.claim {
            let woken = self.fairness.seats.lock().finish(level, demand, position);
            wake(woken);
        }
        match self.state {
            State::Idle => {}
            State::Queued => {
                metrics.queued.dec();
                self.reject("cancelled");
            }
            State::Executing { since, seats } => {
                metrics.executing.dec();
                metrics.seats.sub(seats as i64);
                metrics.executions.observe(since.elapsed().as_secs_f64());
            }
        }
    }
}

fn wake(requests: Vec<oneshot::Sender<()>>) {
    for request in requests {
        // A request that was cancelled meanwhile frees its seats when its ticket is dropped.
        let _ = request.send(());
    }
}

/// True for the users of the control plane's components.
pub(crate) fn is_component(user: &User) -> bool {
    let name = user.name.as_str();
    matches!(
        name,
        "system:kube-controller-manager" | "system:kube-scheduler"
    ) || name.starts_with("system:euston:")
        || name.starts_with("system:serviceaccount:kube-system:")
}

/// The name of the user's CPU budget. The service accounts of a namespace share one. Nodes and components have none.
fn tenant(user: &User) -> Option<&str> {
    if user.node().is_some() || is_component(user) {
        return None;
    }
    let account = service_account_of(&user.name).map_or(0, |(_, account)| account.len());
    user.name.get(..user.name.len() - account)
}
