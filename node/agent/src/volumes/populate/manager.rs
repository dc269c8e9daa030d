//! Keeps volumes current, and writes those that were deferred at a container's start.
//!
//! One task serves all pods: a task per pod, with its subscriptions and timer, would dominate an idle pod's memory.

use super::tracker::{Claim, Tracker, VolumeKey};
use super::{Part, VolumeSources, write, write_now};
use crate::configs::{Subscription, Watched};
use crate::pod::Now;
use crate::pod::bound::BoundPod;
use crate::volumes;
use crate::volumes::tokens;
use euston_client::{EventRecorder, EventType, reference};
use euston_runtime::disk::on_disk;
use euston_sandbox::LazyPopulator;
use euston_shares::{Pool, Tenant};
use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use std::net::IpAddr;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use tokio::runtime::Handle;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

/// New volumes are checked again within this time, in case a source changed while they were
/// written. The checks of pods that start together are spread out.
const SECOND_LOOK: Duration = Duration::from_secs(60);
/// The delay before writing the volumes that a container started without, so that a burst of pod
/// starts goes first. Few are written concurrently, because nothing waits for them.
const AFTER_START: Duration = Duration::from_secs(1);
const AFTER_START_AT_ONCE: usize = 2;
/// The interval of checking for due volumes if nothing changes.
const LOOK_EVERY: Duration = Duration::from_secs(60);
/// A jump of more seconds than this means that the clock was set. Token validation tolerates less.
const CLOCK_SET: u64 = 20;
/// Pods whose volumes are written at one time.
const AT_ONCE: usize = 8;
/// How long a request waits for deferred files. If no API server responds or the disk is full,
/// requests proceed without them, or with an earlier agent's. One waits again after
/// [`tokens::RETRY`].
const PATIENCE: Duration = Duration::from_secs(5);
/// The timeout of an attempt to get a token.
const WRITE_MAX: Duration = Duration::from_secs(30);

struct Inputs {
    pod: Arc<BoundPod>,
    ip: IpAddr,
    _watches: Box<[Arc<Watched>]>,
}

/// The volumes of a node that are kept current.
pub(crate) struct VolumeManager {
    pub(crate) sources: VolumeSources,
    events: EventRecorder,
    shutdown: CancellationToken,
    tracker: Mutex<Tracker<Inputs>>,
    changes: Arc<Subscription>,
    rescheduled: Notify,
    /// Notified after each write attempt.
    tried: Notify,
    /// Those that containers have started without, each once.
    later: Mutex<Vec<VolumeKey>>,
    begun: Notify,
}

impl VolumeManager {
    pub(crate) fn new(
        sources: VolumeSources,
        events: EventRecorder,
        shutdown: CancellationToken,
    ) -> Self {
        Self {
            changes: sources.configs.subscribe(),
            rescheduled: Notify::new(),
            sources,
            events,
            shutdown,
            tracker: Mutex::new(Tracker::new()),
            tried: Notify::new(),
            later: Mutex::default(),
            begun: Notify::new(),
        }
    }

    /// Tracks volumes that can change, unless they are already tracked. `written` is whether they
    /// have just been written; otherwise they are written on demand ([`VolumeManager::ensure_written`]).
    /// Returns whether there are any.
    pub(crate) fn track(
        &self,
        uid: &Arc<str>,
        pod: &Arc<BoundPod>,
        ip: IpAddr,
        part: Part,
        written: bool,
    ) -> bool {
        let key = (uid.clone(), part);
        let mut tracker = self.tracker.lock();
        if tracker.get(&key).is_some() {
            return true;
        }
        let generated = part.of(pod.spec()).into_iter().filter(|volume| {
            volume.config_map.is_some()
                || volume.secret.is_some()
                || volume.projected.is_some()
                || volume.downward_api.is_some()
        });
        let generated: Vec<_> = generated.collect();
        if generated.is_empty() {
            return false;
        }
        let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
        let sources = volumes::needs(namespace, generated);
        let inputs = Inputs {
            pod: pod.clone(),
            ip,
            _watches: sources
                .iter()
                .map(|key| self.sources.configs.watch(key))
                .collect(),
        };
        let due = Instant::now() + SECOND_LOOK.mul_f64(rand::random());
        tracker.insert(&key, inputs, sources, written, due);
        true
    }

    /// Waits until tracked volumes are written, and writes them unless another task is doing so.
    /// Not cancel-safe.
    ///
    /// # Errors
    /// A message about what is missing.
    pub(crate) async fn ensure_written(&self, key: &VolumeKey) -> Result<(), String> {
        let mut waited = false;
        loop {
            let mut tried = pin!(self.tried.notified());
            tried.as_mut().enable();
            let claim = self.tracker.lock().claim(key, waited);
            match claim {
                Claim::Written => return Ok(()),
                Claim::Acquired => return write_tracked(self, key).await,
                Claim::InProgress => tried.await,
                Claim::Failed(why) => return Err(why.to_string()),
                Claim::Gone => return Err("the pod has terminated".to_owned()),
            }
            waited = true;
        }
    }

    /// Handles a new version of a pod, whose fields may appear in files.
    pub(crate) fn update(&self, uid: &Arc<str>, pod: &Arc<BoundPod>) {
        let mut tracker = self.tracker.lock();
        for part in Part::ALL {
            let key = (uid.clone(), part);
            if let Some((inputs, _)) = tracker.get(&key)
                && !inputs.pod.is_alike(pod)
            {
                inputs.pod = pod.clone();
                tracker.changed(&key, Instant::now());
                self.rescheduled.notify_one();
            }
        }
    }

    /// Forgets a pod.
    pub(crate) fn forget(&self, uid: &Arc<str>) {
        let mut tracker = self.tracker.lock();
        for part in Part::ALL {
            tracker.remove(&(uid.clone(), part));
        }
        drop(tracker);
        // Wake the tasks that wait for this pod's volumes.
        self.tried.notify_waiters();
    }
}

/// The wall clock minus the monotonic clock, in seconds. It changes only when the clock is set.
fn lead(now: Now) -> i64 {
    let since = i64::try_from(now.mono.as_secs()).unwrap_or(i64::MAX);
    now.wall.as_second().saturating_sub(since)
}

/// Keeps volumes current until the agent shuts down.
pub(crate) async fn run(manager: Arc<VolumeManager>) {
    let after_starts = async {
        loop {
            manager.begun.notified().await;
            tokio::time::sleep(AFTER_START).await;
            let later = std::mem::take(&mut *manager.later.lock());
            let manager = &manager;
            // A failure is reported in an event, and retried when it is due or a request arrives.
            let write = |key| async move { drop(manager.ensure_written(&key).await) };
            let writes = futures::stream::iter(later);
            writes.for_each_concurrent(AFTER_START_AT_ONCE, write).await;
        }
    };
    let upkeep = async {
        let slots = Pool::new(AT_ONCE);
        let mut writes = FuturesUnordered::new();
        let mut clock = lead(manager.sources.clock.now());
        loop {
            let (work, next) = {
                let (mut tracker, now) = (manager.tracker.lock(), Instant::now());
                let clock_now = lead(manager.sources.clock.now());
                if clock_now.abs_diff(clock) > CLOCK_SET {
                    tracing::warn!(
                        seconds = clock_now - clock,
                        "the system clock changed; renewing pod tokens where needed"
                    );
                    clock = clock_now;
                    tracker.clock_was_set(now);
                }
                tracker.take_due(now)
            };
            writes.extend(work.into_iter().map(|key| refresh(&manager, &slots, key)));
            let wait = next.map_or(LOOK_EVERY, |next| (next - Instant::now()).min(LOOK_EVERY));
            tokio::select! {
                changed = manager.changes.next() => {
                    let (mut tracker, now) = (manager.tracker.lock(), Instant::now());
                    changed.iter().for_each(|source| tracker.source_changed(source, now));
                }
                Some(()) = writes.next() => {}
                () = manager.rescheduled.notified() => {}
                () = tokio::time::sleep(wait) => {}
            }
        }
    };
    let work = async { tokio::join!(after_starts, upkeep) };
    manager.shutdown.run_until_cancelled(work).await;
}

/// Writes due volumes when their namespace has its turn.
async fn refresh(manager: &VolumeManager, slots: &Pool, key: VolumeKey) {
    let namespace = manager
        .tracker
        .lock()
        .get(&key)
        .and_then(|(inputs, _)| inputs.pod.metadata.namespace.clone());
    let _slot = slots
        .acquire(&Tenant::namespace(namespace.unwrap_or_default()), 1)
        .await;
    drop(Box::pin(write_tracked(manager, &key)).await);
}

/// Writes volumes for the first time, or again. An object that is gone leaves the files as they are, as the kubelet does.
async fn write_tracked(manager: &VolumeManager, key: &VolumeKey) -> Result<(), String> {
    let tracked = manager
        .tracker
        .lock()
        .get(key)
        .map(|(inputs, first)| (inputs.pod.clone(), inputs.ip, first));
    let Some((pod, ip, first)) = tracked else {
        return Err("the pod has terminated".to_owned());
    };
    let pod = pod.whole();
    let text = |text: &Option<String>| text.clone().unwrap_or_default();
    let (namespace, name) = (text(&pod.metadata.namespace), text(&pod.metadata.name));
    let dir = crate::layout::pod_dir(&manager.sources.config.data_dir, &namespace, &name, &key.0);
    let write = async {
        if first {
            return write(&manager.sources, &pod, &dir, ip, key.1).await;
        }
        write_now(&manager.sources, &pod, &dir, Some(ip), key.1, &mut None).await
    };
    let written = tokio::time::timeout(WRITE_MAX, write).await;
    let late = |_| Err(format!("they were not written within {WRITE_MAX:?}"));
    let written = written.unwrap_or_else(late);
    if let Err(error) = &written {
        tracing::debug!(%name, %namespace, %error, "cannot write a pod's volumes; keeping their current contents");
        if first {
            let (about, message) = (reference(&pod), error.clone());
            manager
                .events
                .event(&about, EventType::Warning, "FailedMount", message);
        }
    }
    // Volumes without a token are also rechecked, as a precaution.
    let due = match &written {
        Ok(due) => due.unwrap_or(tokens::AGE_MAX),
        Err(_) => tokens::RETRY,
    };
    let outcome = written.as_ref().map(|_| ()).map_err(String::as_str);
    let again = Instant::now() + due;
    let is_tracked = manager.tracker.lock().written(key, outcome, again);
    manager.tried.notify_waiters();
    match is_tracked {
        true => manager.rescheduled.notify_one(),
        // The pod has terminated, and this write may have recreated its directory, so remove it
        // again. Nothing is removed at shutdown.
        false if manager.shutdown.is_cancelled() => {}
        false => drop(on_disk(move || volumes::release_pod(&dir, u64::MAX)).await),
    }
    written.map(|_| ())
}

/// The token volumes of a pod whose container starts without them.
pub(crate) struct DeferredTokens {
    /// Weak, because a guest must not keep the agent's state alive.
    manager: Weak<VolumeManager>,
    uid: Arc<str>,
    /// The node's runtime. Guests wait on their own threads.
    runtime: Handle,
    written: AtomicBool,
    /// When a wait last failed.
    missed: Mutex<Option<Instant>>,
}

impl DeferredTokens {
    /// The volumes must already be tracked. Must be called on the node's runtime.
    pub(crate) fn new(manager: &Arc<VolumeManager>, uid: &Arc<str>) -> Self {
        manager.later.lock().push((uid.clone(), Part::Tokens));
        manager.begun.notify_one();
        Self {
            manager: Arc::downgrade(manager),
            uid: uid.clone(),
            runtime: Handle::current(),
            written: AtomicBool::new(false),
            missed: Mutex::default(),
        }
    }
}

impl LazyPopulator for DeferredTokens {
    fn fill(&self) -> Option<BoxFuture<'_, Result<(), String>>> {
        let missed = *self.missed.lock();
        let lately = missed.is_some_and(|at| at.elapsed() < tokens::RETRY);
        if self.written.load(Ordering::Relaxed) || lately {
            return None;
        }
        let (manager, key) = (self.manager.clone(), (self.uid.clone(), Part::Tokens));
        // A separate task, so that cancelling the first request does not affect other waiters.
        let written = self.runtime.spawn(async move {
            let manager = manager
                .upgrade()
                .ok_or("the node's agent is shutting down")?;
            manager.ensure_written(&key).await
        });
        Some(Box::pin(async move {
            let outcome = match tokio::time::timeout(PATIENCE, written).await {
                Ok(Ok(outcome)) => outcome,
                Ok(Err(error)) => Err(error.to_string()),
                Err(_) => Err(format!("not written within {PATIENCE:?}")),
            };
            match &outcome {
                Ok(()) => self.written.store(true, Ordering::Relaxed),
                Err(_) => *self.missed.lock() = Some(Instant::now()),
            }
            outcome
        }))
    }
}
