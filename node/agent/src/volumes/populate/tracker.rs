//! Decides when volumes are written. A change costs what it affects.

use super::Part;
use crate::configs::ConfigKey;
use ahash::{AHashMap, AHashSet};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The delay before writing changed files, which coalesces bursts of changes.
const REFRESH_PAUSE: Duration = Duration::from_millis(500);

/// A pod's uid, and one group of its volumes.
pub(super) type VolumeKey = (Arc<str>, Part);

struct Tracked<T> {
    inputs: T,
    sources: Box<[ConfigKey]>,
    /// When the volumes are next written; `None` during a write.
    due: Option<Instant>,
    /// When they are due because of a change during a write.
    outdated: Option<Instant>,
    /// Why they have not been written yet, if so; empty before the first attempt.
    missing: Option<Arc<str>>,
}

/// The state of volumes that a caller needs now.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Claim {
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

/// `T` is what a write needs.
pub(super) struct Tracker<T> {
    volumes: AHashMap<VolumeKey, Tracked<T>>,
    by_source: AHashMap<ConfigKey, AHashSet<VolumeKey>>,
    schedule: BTreeSet<(Instant, VolumeKey)>,
}

impl<T> Tracker<T> {
    pub(super) fn new() -> Self {
        Self {
            volumes: AHashMap::new(),
            by_source: AHashMap::new(),
            schedule: BTreeSet::new(),
        }
    }

    /// The inputs, and whether the volumes have yet to be written.
    pub(super) fn get(&mut self, key: &VolumeKey) -> Option<(&mut T, bool)> {
        let tracked = self.volumes.get_mut(key)?;
        Some((&mut tracked.inputs, tracked.missing.is_some()))
    }

    /// Adds volumes that are not tracked yet.
    pub(super) fn insert(
        &mut self,
        key: &VolumeKey,
        inputs: T,
        sources: Vec<ConfigKey>,
        is_written: bool,
        due: Instant,
    ) {
        for source in &sources {
            self.by_source
                .entry(source.clone())
                .or_default()
                .insert(key.clone());
        }
        let tracked = Tracked {
            inputs,
            sources: sources.into(),
            due: None,
            outdated: None,
            missing: (!is_written).then(Arc::default),
        };
        self.volumes.insert(key.clone(), tracked);
        self.set_due(key, Some(due));
    }

    pub(super) fn remove(&mut self, key: &VolumeKey) {
        self.set_due(key, None);
        for source in self.volumes.remove(key).iter().flat_map(|old| &old.sources) {
            if let Some(users) = self.by_source.get_mut(source)
                && users.remove(key)
                && users.is_empty()
            {
                self.by_source.remove(source);
            }
        }
    }

    fn set_due(&mut self, key: &VolumeKey, due: Option<Instant>) {
        let Some(tracked) = self.volumes.get_mut(key) else {
            return;
        };
        if let Some(old) = std::mem::replace(&mut tracked.due, due) {
            self.schedule.remove(&(old, key.clone()));
        }
        self.schedule.extend(due.map(|due| (due, key.clone())));
    }

    pub(super) fn changed(&mut self, key: &VolumeKey, now: Instant) {
        let Some(tracked) = self.volumes.get_mut(key) else {
            return;
        };
        match tracked.due {
            Some(due) => self.set_due(key, Some(due.min(now + REFRESH_PAUSE))),
            None => tracked.outdated = Some(now + REFRESH_PAUSE),
        }
    }

    pub(super) fn source_changed(&mut self, source: &ConfigKey, now: Instant) {
        for key in self.by_source.get(source).cloned().unwrap_or_default() {
            self.changed(&key, now);
        }
    }

    /// Makes all token volumes due, because their validity depends on the clock.
    pub(super) fn clock_was_set(&mut self, now: Instant) {
        let tokens = self.volumes.keys().filter(|key| key.1 == Part::Tokens);
        for key in Vec::from_iter(tokens.cloned()) {
            self.changed(&key, now);
        }
    }

    /// The volumes to write now, and when the next are due.
    pub(super) fn take_due(&mut self, now: Instant) -> (Vec<VolumeKey>, Option<Instant>) {
        let due = self.schedule.iter().take_while(|(due, _)| *due <= now);
        let work = Vec::from_iter(due.map(|(_, key)| key.clone()));
        work.iter().for_each(|key| self.set_due(key, None));
        (work, self.schedule.first().map(|(due, _)| *due))
    }

    /// Claims volumes that are needed now. `waited` is whether the caller has waited for another
    /// task's attempt.
    pub(super) fn claim(&mut self, key: &VolumeKey, waited: bool) -> Claim {
        let Some(tracked) = self.volumes.get(key) else {
            return Claim::Gone;
        };
        match (&tracked.missing, tracked.due) {
            (None, _) => Claim::Written,
            (Some(_), None) => Claim::InProgress,
            (Some(why), Some(_)) if waited && !why.is_empty() => Claim::Failed(why.clone()),
            (Some(_), Some(_)) => {
                self.set_due(key, None);
                Claim::Acquired
            }
        }
    }

    /// Records the result of a write, and schedules the next for `again` at the latest. False if the volumes are no longer tracked.
    pub(super) fn written(
        &mut self,
        key: &VolumeKey,
        outcome: Result<(), &str>,
        again: Instant,
    ) -> bool {
        let Some(tracked) = self.volumes.get_mut(key) else {
            return false;
        };
        match outcome {
            Ok(()) => tracked.missing = None,
            // Existing files stay valid for a while.
            Err(why) => tracked.missing = tracked.missing.take().map(|_| why.into()),
        }
        let due = tracked.outdated.take().map_or(again, |due| due.min(again));
        self.set_due(key, Some(due));
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::configs::ConfigKind;

    #[test]
    fn volumes_are_written_when_they_are_due_and_soon_after_a_change() {
        let [source, other] =
            ["a", "b"].map(|name| ConfigKey::new(ConfigKind::Secret, "shop", name));
        let began = Instant::now();
        let at = |ms: u64| began + Duration::from_millis(ms);
        let (key, mut tracker) = (("u1".into(), Part::Others), Tracker::new());
        tracker.insert(&key, (), vec![source.clone()], true, at(10_000));
        tracker.source_changed(&other, at(0));
        assert_eq!(tracker.take_due(at(0)), (vec![], Some(at(10_000))));
        // Further changes in a burst do not postpone the write.
        tracker.source_changed(&source, at(1_000));
        tracker.source_changed(&source, at(1_400));
        assert_eq!(tracker.take_due(at(1_500)), (vec![key.clone()], None));
        // No concurrent writes, and a change during a write is not lost.
        tracker.source_changed(&source, at(1_600));
        assert_eq!(tracker.take_due(at(2_500)), (vec![], None));
        assert!(tracker.written(&key, Ok(()), at(90_000)));
        assert_eq!(tracker.take_due(at(2_500)), (vec![key.clone()], None));
        assert!(tracker.written(&key, Ok(()), at(90_000)));
        assert_eq!(tracker.take_due(at(3_000)), (vec![], Some(at(90_000))));
        tracker.remove(&key);
        assert!(!tracker.written(&key, Ok(()), at(99_000)));
        assert!(tracker.schedule.is_empty() && tracker.by_source.is_empty());
    }

    #[test]
    fn one_write_serves_all_waiters() {
        let (now, key, mut tracker) = (Instant::now(), ("u1".into(), Part::Tokens), Tracker::new());
        tracker.insert(&key, (), Vec::new(), false, now);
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
        tracker.written(&key, Err("no server"), now + 2 * REFRESH_PAUSE);
        assert_eq!(tracker.claim(&key, false), Claim::Written);
        // A clock change may have made the token expire.
        assert!(tracker.take_due(now + REFRESH_PAUSE).0.is_empty());
        tracker.clock_was_set(now);
        assert_eq!(
            tracker.take_due(now + REFRESH_PAUSE).0,
            std::slice::from_ref(&key)
        );
        tracker.remove(&key);
        assert_eq!(tracker.claim(&key, false), Claim::Gone);
    }
}
