//! The scheduler's task: applies informer events, runs scheduling cycles and starts bindings.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ahash::{HashMap, HashSet};
use euston_api::selector::LabelSelector;
use euston_client::{
    ChangeBatch, Changes, EventRecorder, EventType, Informer, ObjectKey, Selection,
    without_managed_fields,
};
use futures::FutureExt;
use k8s_openapi::api::core::v1::{Namespace, Node, ObjectReference, Pod};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::Client;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::bind::{Bound, Outcome, bind, choose};
use crate::cache::Cache;
use crate::cycle::{Decision, Diagnosis, Scheduler};
use crate::default_constraints::spread;
use crate::evict::{Evicted, make_room};
use crate::framework::Events;
use crate::metrics::{Attempt, Recorder};
use crate::node::NodeFacts;
use crate::pod::{PodInfo, Situation, scheduler_of, situation};
use crate::preempt::Budget;
use crate::profile::Profile;
use crate::queue::Queue;
use crate::report::{says, write_condition};
use crate::resize::settled;
use crate::storage::{Progress, StorageInformers, Waiting};
use crate::volumes::Demand;

/// The number of decisions between two polls for events, which takes a few milliseconds.
const DECISIONS_PER_TURN: usize = 64;
/// Maximum concurrent condition writes. At the limit, the write waits for the pod's next attempt.
const CONDITIONS_MAX: usize = 32;
/// How often pods that wait for volumes are checked, in addition to checks on storage events.
const VOLUMES_EVERY: Duration = Duration::from_secs(30);
/// Maximum concurrent preemptions. At the limit, a pod waits for its next attempt.
const EVICTIONS_MAX: usize = 16;
/// A placeholder timeout for when no timer is pending. It only keeps the `select!` simple.
const IDLE: Duration = Duration::from_secs(3600);

/// The scheduler's configuration.
#[derive(Clone, Debug)]
pub struct Options {
    /// The profiles, which must have distinct names. Default: `default-scheduler`.
    pub profiles: Vec<Profile>,
    /// Maximum bindings in flight; scheduling pauses at the limit. The default of 128 keeps an API
    /// server that batches writes busy, and is small enough to roll back quickly if the server
    /// fails.
    pub bindings_max: usize,
    /// Seed of the generator that breaks ties. Default: from the clock.
    pub seed: u64,
}

impl Default for Options {
    fn default() -> Self {
        let clock = std::time::SystemTime::now()
            .duration_since(std::time::UNIX_EPOCH)
            .map_or(0, |d| d.as_nanos() as u64);
        Self {
            profiles: vec![Profile::default()],
            bindings_max: 128,
            seed: clock,
        }
    }
}

/// Why the scheduler stopped before shutdown.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The watch of a kind ended.
    #[error("the scheduler stops: its watch of {0} has ended")]
    Lost(&'static str),
}

/// Schedules pods until `shutdown`. All API calls use `client`. `pods` must be [`all_pods`].
///
/// # Errors
/// Fails if an informer stops before shutdown.
///
/// [`all_pods`]: euston_client::pods::all_pods
pub async fn run(
    client: Client,
    pods: Informer<Pod>,
    options: Options,
    shutdown: CancellationToken,
) -> Result<(), Error> {
    run_boxed(client, pods, options, shutdown).await
}

/// Compiles the scheduler once, in this crate, instead of in each crate that polls [`run`].
#[inline(never)]
fn run_boxed(
    client: Client,
    pods: Informer<Pod>,
    options: Options,
    shutdown: CancellationToken,
) -> futures::future::BoxFuture<'static, Result<(), Error>> {
    Box::pin(run_until_shutdown(client, pods, options, shutdown))
}

async fn run_until_shutdown(
    client: Client,
    pods: Informer<Pod>,
    options: Options,
    shutdown: CancellationToken,
) -> Result<(), Error> {
    let follow = without_managed_fields(&client);
    let nodes: Informer<Node> = Informer::start(follow.clone(), Selection::all(), shutdown.clone());
    let storage = StorageInformers::start(&follow, pods.clone(), &shutdown);
    let namespaces: Informer<Namespace> =
        Informer::start(follow.clone(), Selection::all(), shutdown.clone());
    let budgets: Informer<PodDisruptionBudget> =
        Informer::start(follow, Selection::all(), shutdown.clone());
    // Deciding before all lists are complete would pile everything onto the first node seen.
    if !nodes.synced().await
        || !pods.synced().await
        || !storage.synced().await
        || !namespaces.synced().await
        || !budgets.synced().await
    {
        return if shutdown.is_cancelled() {
            Ok(())
        } else {
            Err(Error::Lost("nodes and pods"))
        };
    }
    let driver = Driver {
        schedulers: schedulers(&client, &options),
        metrics: Recorder::new(options.profiles.iter().map(Profile::name)),
        gated: HashSet::default(),
        cache: Cache::new(),
        queue: Queue::new(),
        bindings: JoinSet::new(),
        conditions: JoinSet::new(),
        evictions: JoinSet::new(),
        client,
        options,
        nodes,
        pods,
        namespaces,
        budgets,
        storage,
        waiting: HashMap::default(),
    };
    driver.run(shutdown).await
}

/// The scheduler and event recorder of each profile. Events carry the profile's name.
type Schedulers = HashMap<String, (Scheduler, EventRecorder)>;

fn schedulers(client: &Client, options: &Options) -> Schedulers {
    let profiles = options.profiles.iter().map(|profile| {
        let scheduler = Scheduler::new(profile.plugins(), options.seed);
        let events = EventRecorder::new(client.clone(), profile.name(), None);
        (profile.name().to_owned(), (scheduler, events))
    });
    profiles.collect()
}

struct Driver {
    client: Client,
    options: Options,
    nodes: Informer<Node>,
    pods: Informer<Pod>,
    namespaces: Informer<Namespace>,
    budgets: Informer<PodDisruptionBudget>,
    schedulers: Schedulers,
    cache: Cache,
    queue: Queue,
    metrics: Recorder,
    /// Pods with scheduling gates, for the metrics.
    gated: HashSet<ObjectKey>,
    /// Each with the start of its attempt, as in `waiting`.
    bindings: JoinSet<(Instant, Bound)>,
    conditions: JoinSet<()>,
    evictions: JoinSet<Evicted>,
    storage: StorageInformers,
    /// Pods that wait for their claims to be bound. Bounded by the number of unscheduled pods.
    waiting: HashMap<ObjectKey, (Instant, Waiting)>,
}

impl Driver {
    async fn run(mut self, shutdown: CancellationToken) -> Result<(), Error> {
        let mut node_changes: Changes = self.nodes.subscribe();
        let mut pod_changes: Changes = self.pods.subscribe();
        let mut namespace_changes: Changes = self.namespaces.subscribe();
        // Load nodes first, so that the first decisions see all nodes and the pods on them.
        let now = Instant::now();
        if let Some(batch) = first(&mut node_changes).await {
            self.take_nodes(batch, now);
        }
        if let Some(batch) = first(&mut namespace_changes).await {
            self.take_namespaces(batch);
        }
        if let Some(batch) = first(&mut pod_changes).await {
            self.take_pods(batch, now);
        }
        self.remember_nominations();
        let storage_changed = Arc::clone(&self.storage.changed);
        loop {
            let now = Instant::now();
            let busy = self.decide(now);
            self.metrics
                .set_pending(self.queue.pending(), self.gated.len());
            let mut wake = self.queue.next_timer().unwrap_or(now + IDLE);
            if !self.waiting.is_empty() {
                wake = wake.min(now + VOLUMES_EVERY);
            }
            tokio::select! {
                biased;
                () = shutdown.cancelled() => break,
                Some(done) = self.bindings.join_next() => {
                    self.finish(done);
                    while let Some(done) = self.bindings.try_join_next() {
                        self.finish(done);
                    }
                }
                batch = node_changes.next() => match batch {
                    Some(batch) => self.take_nodes(batch, Instant::now()),
                    None => return ended(&shutdown, "nodes"),
                },
                batch = pod_changes.next() => match batch {
                    Some(batch) => self.take_pods(batch, Instant::now()),
                    None => return ended(&shutdown, "pods"),
                },
                batch = namespace_changes.next() => match batch {
                    Some(batch) => self.take_namespaces(batch),
                    None => return ended(&shutdown, "namespaces"),
                },
                Some(Ok(done)) = self.evictions.join_next() => self.evicted(done),
                () = storage_changed.notified() => {
                    let now = Instant::now();
                    self.queue.happened(Events::VOLUMES, now);
                    self.look_at_volumes(now);
                }
                Some(_) = self.conditions.join_next() => {}
                () = tokio::task::yield_now(), if busy => {}
                () = tokio::time::sleep_until(wake.into()), if !busy => {
                    self.look_at_volumes(Instant::now());
                }
            }
        }
        // Abandon bindings in flight. Each is a single request, and the next scheduler sees its
        // result.
        Ok(())
    }

    /// Schedules a batch of active pods. Returns true if more can be scheduled immediately.
    fn decide(&mut self, now: Instant) -> bool {
        for _ in 0..DECISIONS_PER_TURN {
            if self.bindings.len() >= self.options.bindings_max {
                return false;
            }
            let Some(pod) = self.queue.pop(now) else {
                return false;
            };
            let started = Instant::now();
            // Few pods have claims; the others are not copied.
            let with_volumes = (!pod.claims.is_empty()).then(|| PodInfo {
                volumes: Demand::of(&pod, &self.storage),
                ..(*pod).clone()
            });
            let asking = with_volumes.as_ref().unwrap_or(&*pod);
            let Some((scheduler, _)) = self.schedulers.get_mut(&pod.scheduler) else {
                // Only pods with a known profile are queued.
                continue;
            };
            let decision = scheduler.decide(asking, &mut self.cache);
            self.metrics.decided(started);
            match decision {
                Decision::Node(at) => {
                    let facts = &self.cache.nodes()[at].facts;
                    let node = Arc::clone(&facts.name);
                    // The volume filter has just accepted this node.
                    let choices = asking.volumes.choose(facts).unwrap_or_default();
                    let placed = self.cache.assume(Arc::clone(&pod), &node);
                    self.queue.happened(placed, now);
                    let client = self.client.clone();
                    if choices.is_empty() {
                        self.spawn(started, bind(client, pod, node));
                    } else {
                        self.spawn(started, choose(client, pod, node, choices));
                    }
                }
                Decision::None(diagnosis) => {
                    self.queue.unschedulable(&pod.key, diagnosis.cured_by, now);
                    let mut message = diagnosis.message();
                    if let Some(why) = self.preempt(&pod, asking, &diagnosis) {
                        message = format!("{message} preemption: {why}");
                    }
                    self.metrics
                        .attempt(&pod.scheduler, Attempt::Unschedulable, started);
                    self.refuse(&pod, message);
                }
            }
        }
        true
    }

    fn spawn(&mut self, started: Instant, binding: impl Future<Output = Bound> + Send + 'static) {
        self.bindings
            .spawn(binding.map(move |bound| (started, bound)));
    }

    /// Tries to preempt lower-priority pods for an unschedulable pod. `asking` is the pod with its
    /// volume requirements. If preemption is not possible, returns the reason for
    /// `FailedScheduling`.
    fn preempt(
        &mut self,
        pod: &Arc<PodInfo>,
        asking: &PodInfo,
        diagnosis: &Diagnosis,
    ) -> Option<String> {
        if diagnosis.nodes == 0 {
            return None;
        }
        self.metrics.preemption_attempt();
        if !pod.preempts {
            self.cache.release(&pod.key);
            return Some("not eligible due to preemptionPolicy=Never.".to_owned());
        }
        // Eviction cannot fix a reason that rules out every node.
        if diagnosis.nowhere.is_some() || self.evictions.len() >= EVICTIONS_MAX {
            return Some(diagnosis.no_victims());
        }
        if let Some(node) = self.cache.nomination(&pod.key) {
            let mut there = node.usage.pods();
            if there.any(|other| other.leaving && other.priority < pod.priority) {
                // An earlier victim is still terminating.
                self.queue.hurry(&pod.key);
                let why = "not eligible due to a terminating pod on the nominated node.";
                return Some(why.to_owned());
            }
        }
        self.cache.release(&pod.key);
        let (scheduler, events) = self.schedulers.get_mut(&pod.scheduler)?;
        let helps = self.cache.lowest_priority() < Some(pod.priority);
        let found = helps.then(|| {
            let budgets = budgets(&self.budgets.list());
            scheduler.preempt(asking, &mut self.cache, &budgets)
        });
        let Some(found) = found.flatten() else {
            return Some(diagnosis.no_victims());
        };
        let node = Arc::clone(&self.cache.nodes()[found.node].facts.name);
        for victim in &found.victims {
            let message = format!("Preempted by pod {} on node {node}", pod.uid);
            events.event(&about(victim), EventType::Normal, "Preempted", message);
        }
        self.metrics.preempted(found.victims.len());
        self.cache.nominate(Arc::clone(pod), &node);
        self.queue.hurry(&pod.key);
        let work = make_room(self.client.clone(), Arc::clone(pod), node, found.victims);
        self.evictions.spawn(work);
        None
    }

    fn evicted(&mut self, done: Evicted) {
        let Some(why) = done.failed else {
            return;
        };
        tracing::warn!(pod = %done.pod, %why, "preemption failed; retrying");
        self.cache.release(&done.pod);
        self.queue.happened(Events::POD_GONE, Instant::now());
    }

    /// Restores the nominations made by the previous scheduler.
    fn remember_nominations(&mut self) {
        for pod in self.pods.list() {
            let status = pod.status.as_ref();
            let nominated = status.and_then(|s| s.nominated_node_name.as_deref());
            if let Some(node) = nominated
                && situation(&pod, |name| self.schedulers.contains_key(name)) == Situation::Pending
            {
                self.cache
                    .nominate(Arc::new(PodInfo::new(&settled(&pod))), node);
            }
        }
    }

    fn take_namespaces(&mut self, batch: ChangeBatch) {
        let names: Vec<Arc<str>> = match batch {
            ChangeBatch::Keys(keys) => keys.into_iter().map(|key| key.name).collect(),
            ChangeBatch::Relist => {
                let known = self.cache.namespaces().keys().cloned();
                let listed = self.namespaces.list();
                let listed = listed.iter().map(|n| ObjectKey::of(&n.metadata).name);
                known.chain(listed).collect()
            }
        };
        for name in names {
            let namespace = self.namespaces.get("", &name);
            let labels = namespace.map(|n| n.metadata.labels.clone().unwrap_or_default());
            self.cache.set_namespace(&name, labels);
        }
    }

    /// Records an event for a pod under the name of its profile.
    fn tell(&self, pod: &PodInfo, type_: EventType, reason: &str, message: String) {
        if let Some((_, events)) = self.schedulers.get(&pod.scheduler) {
            events.event(&about(pod), type_, reason, message);
        }
    }

    fn refuse(&mut self, pod: &PodInfo, message: String) {
        self.tell(pod, EventType::Warning, "FailedScheduling", message.clone());
        let said = self
            .pods
            .get_key(&pod.key)
            .is_some_and(|p| says(&p, &message));
        if !said && self.conditions.len() < CONDITIONS_MAX {
            let (client, pod) = (self.client.clone(), pod.clone());
            self.conditions
                .spawn(async move { write_condition(client, &pod, message).await });
        }
    }

    fn finish(&mut self, done: Result<(Instant, Bound), tokio::task::JoinError>) {
        let (started, Bound { pod, node, outcome }) = match done {
            Ok(bound) => bound,
            Err(e) => {
                // Panics are caught inside, and nothing aborts these tasks.
                tracing::error!(error = %e, "a binding's task was lost");
                return;
            }
        };
        let now = Instant::now();
        match outcome {
            Outcome::Bound => {
                self.metrics
                    .attempt(&pod.scheduler, Attempt::Scheduled, started);
                // Stays in the cache as assumed until the informer shows it.
                self.queue.remove(&pod.key);
                let message = format!("Successfully assigned {} to {node}", pod.key);
                self.tell(&pod, EventType::Normal, "Scheduled", message);
            }
            Outcome::Chosen(written) => {
                let key = pod.key.clone();
                let waiting = Waiting::new(pod, node, written, now);
                self.waiting.insert(key, (started, waiting));
                self.look_at_volumes(now);
            }
            Outcome::Gone => {
                let freed = self.cache.forget(&pod.key, &pod.uid);
                self.queue.happened(freed, now);
                self.requeue(&pod, started, now);
            }
            Outcome::Conflict(why) | Outcome::Failed(why) => {
                tracing::debug!(pod = %pod.key, %node, %why, "binding failed");
                let freed = self.cache.forget(&pod.key, &pod.uid);
                self.queue.happened(freed, now);
                self.requeue(&pod, started, now);
            }
        }
    }

    /// Binds the pods whose claims are now bound, and requeues those whose claims failed or timed
    /// out.
    fn look_at_volumes(&mut self, now: Instant) {
        let (storage, cache) = (&self.storage, &self.cache);
        let mut ended = Vec::new();
        self.waiting.retain(|key, (started, waiting)| {
            // The pod may have been deleted, or bound by another client.
            if !cache.is_assumed(key, &waiting.pod.uid) {
                return false;
            }
            let progress = storage.progress(waiting, now);
            if progress == Progress::NotYet {
                return true;
            }
            ended.push((
                *started,
                waiting.pod.clone(),
                waiting.node.clone(),
                progress,
            ));
            false
        });
        for (started, pod, node, progress) in ended {
            let Progress::Failed(why) = progress else {
                self.spawn(started, bind(self.client.clone(), pod, node));
                continue;
            };
            let message =
                format!("running PreBind plugin \"VolumeBinding\": binding volumes: {why}");
            self.tell(&pod, EventType::Warning, "FailedScheduling", message);
            let freed = self.cache.forget(&pod.key, &pod.uid);
            self.queue.happened(freed, now);
            self.requeue(&pod, started, now);
        }
    }

    /// Requeues a pod after a failed binding, using its current state in the informer.
    fn requeue(&mut self, pod: &PodInfo, started: Instant, now: Instant) {
        self.metrics
            .attempt(&pod.scheduler, Attempt::Error, started);
        self.queue.retry(&pod.key, now);
        let events = self.take_pod(&pod.key, now);
        self.queue.happened(events, now);
    }

    fn take_nodes(&mut self, batch: ChangeBatch, now: Instant) {
        let mut events = Events::NONE;
        match batch {
            ChangeBatch::Keys(keys) => {
                for key in keys {
                    events = events.and(self.take_node(&key.name));
                }
            }
            ChangeBatch::Relist => {
                let known: Vec<Arc<str>> = self
                    .cache
                    .nodes()
                    .iter()
                    .map(|n| Arc::clone(&n.facts.name))
                    .collect();
                let listed = self.nodes.list();
                let listed = listed
                    .iter()
                    .filter_map(|n| n.metadata.name.as_deref().map(Arc::from));
                for name in known.into_iter().chain(listed) {
                    events = events.and(self.take_node(&name));
                }
            }
        }
        self.queue.happened(events, now);
    }

    fn take_node(&mut self, name: &str) -> Events {
        match self.nodes.get("", name) {
            Some(node) => self.cache.set_node(NodeFacts::new(&node)),
            None => {
                self.cache.remove_node(name);
                Events::NONE
            }
        }
    }

    fn take_pods(&mut self, batch: ChangeBatch, now: Instant) {
        let mut events = Events::NONE;
        match batch {
            ChangeBatch::Keys(keys) => {
                for key in keys {
                    events = events.and(self.take_pod(&key, now));
                }
            }
            ChangeBatch::Relist => {
                let mut keys: Vec<ObjectKey> = self
                    .cache
                    .pods()
                    .chain(self.queue.pods())
                    .chain(&self.gated)
                    .cloned()
                    .collect();
                keys.extend(self.pods.list().iter().map(|p| ObjectKey::of(&p.metadata)));
                for key in keys {
                    events = events.and(self.take_pod(&key, now));
                }
            }
        }
        self.queue.happened(events, now);
    }

    /// Adds the profile's default spread constraints to a pending pod that has none.
    fn by_habit<'a>(&self, pod: Cow<'a, Pod>) -> Cow<'a, Pod> {
        let profile = pod.spec.as_ref().map(scheduler_of);
        match profile.and_then(|name| self.schedulers.get(name)) {
            Some((scheduler, _)) => spread(pod, &scheduler.plugins.spread),
            None => pod,
        }
    }

    /// Updates the cache and the queue from the informer's copy of one pod.
    fn take_pod(&mut self, key: &ObjectKey, now: Instant) -> Events {
        self.gated.remove(key);
        let Some(pod) = self.pods.get_key(key) else {
            self.cache.release(key);
            self.queue.remove(key);
            return self.cache.remove_pod(key);
        };
        match situation(&pod, |name| self.schedulers.contains_key(name)) {
            Situation::Assigned(node) => {
                self.queue.remove(key);
                self.cache.set_pod(PodInfo::new(&settled(&pod)), node)
            }
            Situation::Pending => {
                let uid = pod.metadata.uid.as_deref().unwrap_or_default();
                if self.cache.is_assumed(key, uid) {
                    // The informer has not seen the binding yet.
                    return Events::NONE;
                }
                let went = self.cache.remove_pod(key);
                let pod = self.by_habit(settled(&pod));
                self.queue.set(PodInfo::new(&pod), now);
                went
            }
            other @ (Situation::Gated | Situation::NotOurs) => {
                if other == Situation::Gated {
                    self.gated.insert(key.clone());
                }
                self.cache.release(key);
                self.queue.remove(key);
                self.cache.remove_pod(key)
            }
        }
    }
}

/// The allowed disruptions, as last reported in each budget's status.
pub(crate) fn budgets(all: &[Arc<PodDisruptionBudget>]) -> Vec<Budget> {
    let read = |budget: &Arc<PodDisruptionBudget>| {
        let selector = budget.spec.as_ref()?.selector.as_ref();
        Some(Budget {
            namespace: ObjectKey::of(&budget.metadata).namespace,
            selector: LabelSelector::from_api(selector).ok()?,
            allowed: budget
                .status
                .as_ref()
                .and_then(|s| s.disruptions_allowed)
                .unwrap_or(0),
        })
    };
    all.iter().filter_map(read).collect()
}

/// Returns a batch if one is available, without waiting.
async fn first(changes: &mut Changes) -> Option<ChangeBatch> {
    tokio::select! {
        biased;
        batch = changes.next() => batch,
        () = tokio::task::yield_now() => None,
    }
}

fn ended(shutdown: &CancellationToken, what: &'static str) -> Result<(), Error> {
    if shutdown.is_cancelled() {
        Ok(())
    } else {
        Err(Error::Lost(what))
    }
}

fn about(pod: &PodInfo) -> ObjectReference {
    ObjectReference {
        api_version: Some("v1".to_owned()),
        kind: Some("Pod".to_owned()),
        namespace: Some(pod.key.namespace.to_string()),
        name: Some(pod.key.name.to_string()),
        uid: Some(pod.uid.clone()),
        ..ObjectReference::default()
    }
}
