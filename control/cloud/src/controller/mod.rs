//! The loop that owns machines and their nodes. A round reads the pools, decides, writes the pools, and then acts on what is stored.

mod calls;
mod departures;
mod notices;
mod round;
#[cfg(test)]
mod sim;

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use euston_retry::exponential;
use euston_scheduler::Resources;
use futures::future::BoxFuture;
use jiff::{SignedDuration, Timestamp};
use rand_xoshiro::SplitMix64;
use rand_xoshiro::rand_core::SeedableRng;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};

use crate::api::Cluster;
use crate::load::Loads;
use crate::machines::{self, Listing};
use crate::nodes::{self, Nodes};
use crate::provider::{CloudProvider, Error, ErrorCode, Instance};
use crate::targets::{Departure, SharedTargets};
use calls::{Calls, Done};

/// Between rounds when nothing changes.
const TICK: Duration = Duration::from_secs(1);
/// Between a change and its round, so that the pods of one workload are planned together.
const GATHER: Duration = Duration::from_millis(50);
/// The pause after a plan, as a multiple of its duration. Planning then takes a fifth of one core at most.
const PAUSE_FACTOR: u32 = 4;
/// The interval between listings starts at the first when a node needs attention, and doubles up to the second.
const LIST_SOON: Duration = Duration::from_millis(500);
const LIST_INTERVAL: Duration = Duration::from_secs(30);
/// Creations and deletions at a time. Others wait for a later round.
const CALLS_MAX: usize = 16;
/// Attempts to create a machine before its pool backs off and another is tried.
const CREATE_ATTEMPTS: u32 = 5;
const RETRY_MAX: Duration = Duration::from_secs(60);
/// Samples per saturation period.
const SAMPLES: u32 = 5;

/// The configurable times of the controller.
#[derive(Clone, Copy, Debug)]
pub struct Timing {
    /// A machine whose node is not Ready this long after its creation is deleted.
    pub join_timeout: Duration,
    /// How long a node must be saturated before load is moved off it.
    pub saturation_period: Duration,
}

/// The creation or deletion of one machine. Only one of them runs at a time.
struct Attempts {
    is_running: bool,
    failures: u32,
    retry_at: Instant,
}

/// A periodic operation.
struct Periodic {
    is_running: bool,
    next: Instant,
}

impl Periodic {
    /// Whether to start it now.
    fn start(&mut self, interval: Duration) -> bool {
        let is_due = !self.is_running && self.next <= Instant::now();
        if is_due {
            (self.is_running, self.next) = (true, Instant::now() + interval);
        }
        is_due
    }
}

/// Everything here is lost with the leader, and is either found again or only delays an action.
pub(crate) struct Controller {
    calls: Calls,
    timing: Timing,
    random: SplitMix64,
    running: JoinSet<Done>,
    attempts: HashMap<String, Attempts>,
    created: HashMap<String, Result<Instance, Error>>,
    deleted: BTreeSet<String>,
    targets: SharedTargets,
    /// The machines that are being drained or deleted.
    departures: HashMap<String, Departure>,
    /// Running machines whose join tokens this leader has revoked.
    revoked: BTreeSet<String>,
    listing: Listing,
    /// Whether no round has looked for orphans in `listing` yet.
    is_listing_new: bool,
    orphans: Vec<String>,
    /// The store's revision in this leader's first round.
    first_revision: Option<u64>,
    /// The machines that this leader last saw in the phase `Deleting`, oldest first.
    retired: VecDeque<String>,
    /// No drained machine is deleted before this time.
    reports_until: Timestamp,
    lister: Periodic,
    list_interval: Duration,
    /// The nodes that were not Ready or not initialised when the last listing was scheduled.
    unsettled: BTreeSet<String>,
    sampler: Periodic,
    loads: Loads,
    underused_since: HashMap<String, Timestamp>,
    /// Failures to report in the next round, each with its machine if it has one.
    errors: Vec<(Option<String>, String)>,
    recent: notices::Recent,
}

impl Controller {
    pub(crate) fn new(
        api: Arc<dyn Cluster>,
        provider: Arc<dyn CloudProvider>,
        cluster: &str,
        targets: SharedTargets,
        timing: Timing,
        seed: u64,
    ) -> Self {
        let periodic = || Periodic {
            is_running: false,
            next: Instant::now(),
        };
        Self {
            calls: Calls {
                api,
                provider,
                cluster: cluster.into(),
            },
            timing,
            random: SplitMix64::seed_from_u64(seed),
            running: JoinSet::new(),
            attempts: HashMap::new(),
            created: HashMap::new(),
            deleted: BTreeSet::new(),
            targets,
            departures: HashMap::new(),
            revoked: BTreeSet::new(),
            listing: Listing::default(),
            is_listing_new: false,
            orphans: Vec::new(),
            first_revision: None,
            retired: VecDeque::new(),
            reports_until: Timestamp::MIN,
            lister: periodic(),
            list_interval: LIST_SOON,
            unsettled: BTreeSet::new(),
            sampler: periodic(),
            loads: Loads::default(),
            underused_since: HashMap::new(),
            errors: Vec::new(),
            recent: notices::Recent::default(),
        }
    }

    /// Runs until it is dropped, which cancels its calls.
    pub(crate) async fn run(mut self) {
        loop {
            let took = Box::pin(self.round()).await.unwrap_or_else(|error| {
                tracing::debug!(%error, "the cloud controller's round failed; retrying");
                self.errors.clear();
                Duration::ZERO
            });
            let earliest = Instant::now() + took * PAUSE_FACTOR;
            tokio::select! {
                biased;
                Some(Ok(done)) = self.running.join_next() => self.finish(done),
                () = self.calls.api.changed() => sleep(GATHER).await,
                () = sleep(TICK) => {}
            }
            sleep_until(earliest).await;
            while let Some(Ok(done)) = self.running.try_join_next() {
                self.finish(done);
            }
        }
    }

    fn finish(&mut self, done: Done) {
        let now = self.calls.api.now();
        match done {
            Done::Listed(listed) => {
                self.lister.is_running = false;
                match listed {
                    Ok(instances) => {
                        let nodes = self.calls.api.nodes();
                        self.listing = self.listing.followed_by(
                            instances,
                            machines::expected(&nodes).map(|(_, id)| id),
                            now,
                        );
                        self.is_listing_new = true;
                    }
                    Err(error) => self.failed(None, format!("Cannot list instances: {error}")),
                }
            }
            Done::Sampled(readings) => {
                self.sampler.is_running = false;
                self.loads
                    .record(readings, signed(self.timing.saturation_period), now);
            }
            Done::Created(name, result) => {
                let failures = self.attempted(&name, result.is_ok());
                match result {
                    Err(error)
                        if error.code == ErrorCode::Transient && failures < CREATE_ATTEMPTS =>
                    {
                        self.failed(
                            Some(name.clone()),
                            format!("Cannot create machine {name}, retrying: {error}"),
                        );
                    }
                    result => {
                        self.attempts.remove(&name);
                        self.created.insert(name, result);
                    }
                }
            }
            Done::Deleted(name, result) => {
                self.attempted(&name, result.is_ok());
                match result {
                    Ok(()) => drop(self.deleted.insert(name)),
                    Err(error) => self.failed(
                        Some(name.clone()),
                        format!("Cannot delete machine {name}, retrying: {error}"),
                    ),
                }
            }
        }
    }

    fn failed(&mut self, machine: Option<String>, message: String) {
        tracing::warn!("cloud provider: {message}");
        self.errors.push((machine, message));
    }

    /// Ends an attempt, and returns the number of consecutive failures.
    fn attempted(&mut self, name: &str, succeeded: bool) -> u32 {
        let Some(attempts) = self.attempts.get_mut(name) else {
            return 0;
        };
        attempts.is_running = false;
        if !succeeded {
            attempts.retry_at = Instant::now() + exponential(TICK, RETRY_MAX, attempts.failures);
            attempts.failures = attempts.failures.saturating_add(1);
        }
        attempts.failures
    }

    /// Starts an operation on a machine, unless one is running, it is too early to retry, or too many run.
    fn attempt(&mut self, name: &str, call: impl FnOnce(Calls) -> BoxFuture<'static, Done>) {
        let fresh = Attempts {
            is_running: false,
            failures: 0,
            retry_at: Instant::now(),
        };
        let attempts = self.attempts.entry(name.to_owned()).or_insert(fresh);
        if !attempts.is_running
            && attempts.retry_at <= Instant::now()
            && self.running.len() < CALLS_MAX
        {
            attempts.is_running = true;
            self.running.spawn(call(self.calls.clone()));
        }
    }

    /// Lists the instances when that is due, and soon after a node has joined or failed.
    fn list(&mut self, nodes: &Nodes, joining: impl Iterator<Item = String>) {
        let unusable = nodes.iter().filter(|(_, node)| !nodes::is_usable(node));
        let unsettled: BTreeSet<String> = unusable
            .map(|(name, _)| name.clone())
            .chain(joining)
            .collect();
        if !unsettled.is_subset(&self.unsettled) {
            self.list_interval = LIST_SOON;
            self.lister.next = self.lister.next.min(Instant::now() + LIST_SOON);
        }
        self.unsettled = unsettled;
        if self.lister.start(self.list_interval) {
            self.list_interval = exponential(self.list_interval, LIST_INTERVAL, 1);
            self.running.spawn(self.calls.clone().list());
        }
    }

    fn sample(&mut self, nodes: &Nodes) {
        if !self
            .sampler
            .start((self.timing.saturation_period / SAMPLES).min(LIST_INTERVAL))
        {
            return;
        }
        let ready = nodes
            .iter()
            .filter(|(_, node)| nodes::is_ready(node))
            .map(|(name, node)| {
                let allocatable = Resources::from_amounts(
                    node.status
                        .as_ref()
                        .and_then(|status| status.allocatable.as_ref()),
                );
                (
                    name.clone(),
                    allocatable.cpu_milli,
                    self.loads.is_saturated(name),
                )
            });
        self.running
            .spawn(self.calls.clone().sample(ready.collect()));
    }
}

fn signed(duration: Duration) -> SignedDuration {
    duration.try_into().unwrap_or(SignedDuration::MAX)
}
