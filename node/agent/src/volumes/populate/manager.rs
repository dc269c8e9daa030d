//! Keeps volumes current, and writes those that were deferred at a container's start.
//!
//! One task serves all pods: a task per pod, with its subscriptions and timer, would dominate an idle pod's memory.

use super::{Part, VolumeSources, write, write_now};
use crate::configs::Watched;
use crate::pod::Now;
use crate::pod::bound::BoundPod;
use crate::volumes;
use crate::volumes::tokens;
use ahash::AHashMap;
use euston_client::{EventRecorder, EventType, reference};
use euston_runtime::disk::on_disk;
use euston_sandbox::LazyPopulator;
use futures::StreamExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use std::net::IpAddr;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use tokio::runtime::Handle;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

/// The delay before writing changed files, which coalesces bursts of changes.
const REFRESH_PAUSE: Duration = Duration::from_millis(500);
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

/// An object that volumes are made from.
trait Source {
    /// Changes with every update.
    fn version(&self) -> u64;
}

impl Source for Arc<Watched> {
    fn version(&self) -> u64 {
        self.version.load(Ordering::Relaxed)
    }
}

/// A pod's uid, and one group of its volumes.
type VolumeKey = (Arc<str>, Part);

struct Tracked<S> {
    pod: Arc<BoundPod>,
    ip: IpAddr,
    sources: Box<[S]>,
    /// The combined version of the sources at the last check.
    seen: u64,
    /// When the volumes are next written; `None` during a write.
    due: Option<Instant>,
    /// Why they have not been written yet, if so; empty before the first attempt.
    missing: Option<Arc<str>>,
}

/// The state of volumes that a caller needs now.
#[derive(Debug, PartialEq, Eq)]
enum Claim {
    Written,
    /// The caller must write them.
    Acquired,
    /// Another task is writing them.
    InProgress,
    /// Another task's attempt failed.
    Failed(Arc<str>),
    /// Their pod has ended.
    Gone,
}

impl<S: Source> Tracked<S> {
    fn version(&self) -> u64 {
        let versions = self.sources.iter().map(Source::version);
        versions.fold(0, u64::wrapping_add)
    }
}

struct Tracker<S>(AHashMap<VolumeKey, Tracked<S>>);

impl<S: Source> Tracker<S> {
    /// The volumes to write now, and when to check again.
    fn take_due(&mut self, now: Instant) -> (Vec<VolumeKey>, Instant) {
        let (mut work, mut next) = (Vec::new(), now + LOOK_EVERY);
        for (key, tracked) in &mut self.0 {
            let version = tracked.version();
            let Some(due) = &mut tracked.due else {
                continue;
            };
            if version != tracked.seen {
                tracked.seen = version;
                *due = (now + REFRESH_PAUSE).min(*due);
            }
            if *due <= now {
                tracked.due = None;
                work.push(key.clone());
            } else {
                next = next.min(*due);
            }
        }
        (work, next)
    }

    /// Makes all token volumes due, because their validity depends on the clock.
    fn clock_was_set(&mut self, now: Instant) {
        let tokens = self.0.iter_mut().filter(|(key, _)| key.1 == Part::Tokens);
        for due in tokens.filter_map(|(_, tracked)| tracked.due.as_mut()) {
            *due = now;
        }
    }

    /// Claims volumes that are needed now. `waited` is whether the caller has waited for another
    /// task's attempt.
    fn claim(&mut self, key: &VolumeKey, waited: bool) -> Claim {
        let Some(tracked) = self.0.get_mut(key) else {
            return Claim::Gone;
        };
        match (&tracked.missing, tracked.due) {
            (None, _) => Claim::Written,
            (Some(_), None) => Claim::InProgress,
            (Some(why), Some(_)) if waited && !why.is_empty() => Claim::Failed(why.clone()),
            (Some(_), Some(_)) => {
                tracked.due = None;
                Claim::Acquired
            }
        }
    }

    /// Records the result of a write, and schedules the next for `again`. Returns whether a source
    /// changed meanwhile; `None` if the volumes are no longer tracked.
    fn written(
        &mut self,
        key: &VolumeKey,
        outcome: Result<(), &str>,
        again: Instant,
    ) -> Option<bool> {
        let tracked = self.0.get_mut(key)?;
        tracked.due = Some(again);
        match outcome {
            Ok(()) => tracked.missing = None,
            // Existing files stay valid for a while.
            Err(why) => tracked.missing = tracked.missing.take().map(|_| why.into()),
        }
        Some(tracked.version() != tracked.seen)
    }
}

/// The volumes of a node that are kept current.
pub(crate) struct VolumeManager {
    pub(crate) sources: VolumeSources,
    events: EventRecorder,
    shutdown: CancellationToken,
    tracker: Mutex<Tracker<Arc<Watched>>>,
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
            sources,
            events,
            shutdown,
            tracker: Mutex::new(Tracker(AHashMap::new())),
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
        if self.tracker.lock().0.contains_key(&key) {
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
        let keys = volumes::needs(namespace, generated).into_iter();
        let mut tracked = Tracked {
            pod: pod.clone(),
            ip,
            sources: keys.map(|key| self.sources.configs.watch(&key)).collect(),
            seen: 0,
            due: Some(Instant::now() + SECOND_LOOK.mul_f64(rand::random())),
            missing: (!written).then(Arc::default),
        };
        tracked.seen = tracked.version();
        self.tracker.lock().0.entry(key).or_insert(tracked);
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
            if let Some(tracked) = tracker.0.get_mut(&(uid.clone(), part))
                && !tracked.pod.is_alike(pod)
            {
                tracked.pod = pod.clone();
                // As if one of its sources had changed.
                tracked.seen = tracked.seen.wrapping_sub(1);
                self.sources.configs.changed.notify_one();
            }
        }
    }

    /// Forgets a pod.
    pub(crate) fn forget(&self, uid: &Arc<str>) {
        let mut tracker = self.tracker.lock();
        for part in Part::ALL {
            tracker.0.remove(&(uid.clone(), part));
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
            let writes = futures::stream::iter(work);
            let manager = &manager;
            let write = |key| async move { drop(write_tracked(manager, &key).await) };
            writes.for_each_concurrent(AT_ONCE, write).await;
            tokio::select! {
                () = manager.sources.configs.changed.notified() => {}
                () = tokio::time::sleep_until(next.into()) => {}
            }
        }
    };
    let work = async { tokio::join!(after_starts, upkeep) };
    manager.shutdown.run_until_cancelled(work).await;
}

/// Writes volumes for the first time, or again. An object that is gone leaves the files as they are, as the kubelet does.
async fn write_tracked(manager: &VolumeManager, key: &VolumeKey) -> Result<(), String> {
    let tracked = {
        let tracker = manager.tracker.lock();
        let tracked = tracker.0.get(key);
        tracked.map(|tracked| (tracked.pod.clone(), tracked.ip, tracked.missing.is_some()))
    };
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
    let changed = manager.tracker.lock().written(key, outcome, again);
    manager.tried.notify_waiters();
    match changed {
        Some(true) => manager.sources.configs.changed.notify_one(),
        Some(false) => {}
        // The pod has terminated, and this write may have recreated its directory, so remove it
        // again. Nothing is removed at shutdown.
        None if manager.shutdown.is_cancelled() => {}
        None => drop(on_disk(move || volumes::release_pod(&dir, u64::MAX)).await),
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

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;
    use std::sync::atomic::AtomicU64;

    impl Source for Arc<AtomicU64> {
        fn version(&self) -> u64 {
            self.load(Ordering::Relaxed)
        }
    }

    #[test]
    fn volumes_are_written_when_they_are_due_and_soon_after_a_change() {
        let source = Arc::new(AtomicU64::new(7));
        let pod: BoundPod = serde_json::from_value(json!({"metadata": {}})).unwrap();
        let began = Instant::now();
        let at = |ms: u64| began + Duration::from_millis(ms);
        let tracked = Tracked {
            pod: Arc::new(pod),
            ip: [10, 0, 0, 1].into(),
            sources: [source.clone()].into(),
            seen: 7,
            due: Some(at(10_000)),
            missing: None,
        };
        let key: VolumeKey = ("u1".into(), Part::Others);
        let mut tracker = Tracker([(key.clone(), tracked)].into_iter().collect());
        let change = || source.fetch_add(1, Ordering::Relaxed);
        let check = |tracker: &mut Tracker<Arc<AtomicU64>>, now: u64, works: bool, next: u64| {
            let (work, then) = tracker.take_due(at(now));
            assert_eq!((!work.is_empty(), then), (works, at(next)), "at {now} ms");
        };
        check(&mut tracker, 0, false, 10_000);
        change();
        check(&mut tracker, 1_000, false, 1_500);
        // Further changes in a burst do not postpone the write.
        change();
        check(&mut tracker, 1_400, false, 1_500);
        check(&mut tracker, 1_500, true, 61_500);
        // No concurrent writes, and a change during a write is not lost.
        change();
        check(&mut tracker, 1_600, false, 61_600);
        assert_eq!(tracker.written(&key, Ok(()), at(90_000)), Some(true));
        check(&mut tracker, 2_000, false, 2_500);
        check(&mut tracker, 2_500, true, 62_500);
        assert_eq!(tracker.written(&key, Ok(()), at(90_000)), Some(false));
        check(&mut tracker, 3_000, false, 63_000);
        check(&mut tracker, 63_000, false, 90_000);
        check(&mut tracker, 90_000, true, 150_000);
        tracker.0.clear();
        assert_eq!(tracker.written(&key, Ok(()), at(99_000)), None);
    }

    #[test]
    fn one_writes_volumes_for_all_who_wait_for_them() {
        let pod: BoundPod = serde_json::from_value(json!({"metadata": {}})).unwrap();
        let now = Instant::now();
        let tracked = Tracked::<Arc<AtomicU64>> {
            pod: Arc::new(pod),
            ip: [10, 0, 0, 1].into(),
            sources: Box::default(),
            seen: 0,
            due: Some(now),
            missing: Some(Arc::default()),
        };
        let key: VolumeKey = ("u1".into(), Part::Tokens);
        let mut tracker = Tracker([(key.clone(), tracked)].into_iter().collect());
        assert_eq!(tracker.claim(&key, false), Claim::Acquired);
        assert_eq!(tracker.claim(&key, false), Claim::InProgress);
        assert!(tracker.take_due(now).0.is_empty(), "a write is in progress");
        tracker.written(&key, Err("no server"), now);
        // A later caller tries again.
        assert_eq!(tracker.claim(&key, true), Claim::Failed("no server".into()));
        assert_eq!(tracker.claim(&key, false), Claim::Acquired);
        tracker.written(&key, Ok(()), now);
        assert_eq!(tracker.claim(&key, true), Claim::Written);
        // A failed update leaves the old files usable.
        tracker.written(&key, Err("no server"), now + 2 * LOOK_EVERY);
        assert_eq!(tracker.claim(&key, false), Claim::Written);
        // A clock change may have made the token expire.
        assert!(tracker.take_due(now + LOOK_EVERY).0.is_empty());
        tracker.clock_was_set(now);
        assert_eq!(tracker.take_due(now).0, std::slice::from_ref(&key));
        tracker.0.clear();
        assert_eq!(tracker.claim(&key, false), Claim::Gone);
    }
}
