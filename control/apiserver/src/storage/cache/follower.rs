//! How a watcher follows the changes of a kind.
//!
//! Most watchers in a large cluster select few objects: an agent watches the pods of its node, or
//! one ConfigMap. Such a watcher has a [`Mailbox`], in which the writer records the changes that
//! concern it. A change therefore wakes only those watchers, and costs the same with ten nodes as
//! with thousands.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use euston_model::kind::Kind;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

use super::{Change, ResourceCache, WatchCursor, WatchGap};
use crate::storage::ObjectKey;
use crate::storage::entry::Entry;

/// The index key by which changes are routed to a watcher.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Topic {
    /// The one object with this key.
    Key(ObjectKey),
    /// The objects with this value in the field that
    /// [indexes](euston_model::strategy::Strategy::sorted_by) their kind.
    Value(String),
}

/// The ring positions of the changes that concern one watcher.
#[derive(Debug, Default)]
pub(super) struct Mailbox {
    /// Sequence numbers. They do not keep changes alive: a watcher that falls behind the ring must
    /// list again.
    places: Mutex<VecDeque<u64>>,
    news: Notify,
}

impl Mailbox {
    /// Records a position in a ring that begins at `first`.
    fn note(&self, place: u64, first: u64) {
        let mut places = self.places.lock();
        if places.front().is_some_and(|oldest| *oldest < first) {
            // The watcher has already fallen behind the ring; one stale position is enough to
            // detect that.
            places.truncate(1);
        } else {
            places.push_back(place);
        }
    }
}

/// The mailboxes of all watchers that have a [`Topic`].
#[derive(Default)]
pub(super) struct Mailboxes {
    by_key: HashMap<ObjectKey, Vec<Arc<Mailbox>>>,
    by_value: HashMap<String, Vec<Arc<Mailbox>>>,
}

impl Mailboxes {
    /// Whether a watcher needs the indexed field of each changed object.
    pub(super) fn need_values(&self) -> bool {
        !self.by_value.is_empty()
    }

    fn add(&mut self, topic: &Topic, mailbox: Arc<Mailbox>) {
        let all = match topic {
            Topic::Key(key) => self.by_key.entry(key.clone()).or_default(),
            Topic::Value(value) => self.by_value.entry(value.clone()).or_default(),
        };
        all.push(mailbox);
    }

    fn remove(&mut self, topic: &Topic, mailbox: &Arc<Mailbox>) {
        let all = match topic {
            Topic::Key(key) => self.by_key.get_mut(key),
            Topic::Value(value) => self.by_value.get_mut(value),
        };
        let Some(all) = all else { return };
        all.retain(|other| !Arc::ptr_eq(other, mailbox));
        if all.is_empty() {
            match topic {
                Topic::Key(key) => self.by_key.remove(key),
                Topic::Value(value) => self.by_value.remove(value),
            };
        }
    }

    /// Records the change at `place` in the mailboxes that it concerns, and adds them to `told` for
    /// waking.
    pub(super) fn deliver(
        &self,
        kind: &Kind,
        change: &Change,
        place: u64,
        first: u64,
        told: &mut Vec<Arc<Mailbox>>,
    ) {
        let mut tell = |mailboxes: Option<&Vec<Arc<Mailbox>>>| {
            for mailbox in mailboxes.into_iter().flatten() {
                mailbox.note(place, first);
                told.push(mailbox.clone());
            }
        };
        let Some(latest) = change.new.as_ref().or(change.old.as_ref()) else {
            return;
        };
        if !self.by_key.is_empty() {
            tell(self.by_key.get(&latest.key));
        }
        if self.by_value.is_empty() {
            return;
        }
        let [old, new] = [&change.old, &change.new].map(|entry| value(kind, entry.as_deref()?));
        if old != new {
            tell(old.as_ref().and_then(|old| self.by_value.get(old)));
        }
        tell(new.as_ref().and_then(|new| self.by_value.get(new)));
    }

    /// All mailboxes. With `lost`, a position that has left the ring, their watchers must list
    /// again.
    pub(super) fn all(&self, lost: Option<u64>) -> Vec<Arc<Mailbox>> {
        let all = self.by_key.values().chain(self.by_value.values()).flatten();
        let all: Vec<_> = all.cloned().collect();
        if let Some(lost) = lost {
            for mailbox in &all {
                *mailbox.places.lock() = VecDeque::from([lost]);
            }
        }
        all
    }
}

/// Wakes watchers. Call it after unlocking the cache, because they read it immediately.
pub(super) fn wake(told: &[Arc<Mailbox>]) {
    for mailbox in told {
        mailbox.news.notify_one();
    }
}

/// The value of the object's indexed field.
fn value(kind: &Kind, entry: &Entry) -> Option<String> {
    let label = kind.rules.sorted_by()?;
    let attrs = entry.attrs(kind);
    let mut fields = attrs.fields.iter();
    let found = fields.find(|(name, _)| *name == label);
    found.map(|(_, value)| value.clone())
}

enum ChangeSource {
    /// Reads every change.
    Ring(WatchCursor, watch::Receiver<u64>),
    /// Reads only the positions in its mailbox. A follower with a topic switches to this once it
    /// has caught up.
    Mailbox(Arc<Mailbox>),
}

/// Follows the changes of a kind, or those of one topic.
pub struct Follower {
    cache: Arc<ResourceCache>,
    topic: Option<Topic>,
    source: ChangeSource,
}

impl Follower {
    /// Begins at `cursor`. With a `topic`, only changes that concern it are certain to be seen.
    pub fn new(cache: Arc<ResourceCache>, cursor: WatchCursor, topic: Option<Topic>) -> Self {
        let changed = cache.subscribe();
        Follower {
            cache,
            topic,
            source: ChangeSource::Ring(cursor, changed),
        }
    }

    /// The next changes, as [`ResourceCache::changes`] has them. Empty if there are none yet.
    ///
    /// # Errors
    /// If there were some that are forgotten by now.
    pub fn take(
        &mut self,
        limit: usize,
        bytes_max: usize,
    ) -> Result<(Vec<Arc<Change>>, u64), WatchGap> {
        let (cursor, changed) = match &mut self.source {
            ChangeSource::Mailbox(mailbox) => return self.cache.collect(mailbox, limit, bytes_max),
            ChangeSource::Ring(cursor, changed) => (cursor, changed),
        };
        // Before reading, so that a concurrent change wakes the follower again.
        changed.mark_unchanged();
        let found = self.cache.changes(cursor, limit, bytes_max)?;
        if found.0.is_empty()
            && let Some(topic) = &self.topic
            && let Some(mailbox) = self.cache.open_mailbox(topic, cursor)
        {
            self.source = ChangeSource::Mailbox(mailbox);
        }
        Ok(found)
    }

    /// Up to which revision there is nothing left to take; `None` if there is something.
    pub fn seen(&self) -> Option<u64> {
        let state = self.cache.state.read();
        let all = match &self.source {
            ChangeSource::Ring(cursor, _) => cursor.next == state.next(),
            ChangeSource::Mailbox(mailbox) => mailbox.places.lock().is_empty(),
        };
        all.then(|| self.cache.revision())
    }

    /// Returns when there may be more to take, or nothing will ever change again.
    pub async fn changed(&mut self) {
        match &mut self.source {
            // Cannot fail: the cache owns the sender, and the follower holds the cache.
            ChangeSource::Ring(_, changed) => drop(changed.changed().await),
            ChangeSource::Mailbox(mailbox) => mailbox.news.notified().await,
        }
    }
}

impl Drop for Follower {
    fn drop(&mut self) {
        if let (ChangeSource::Mailbox(mailbox), Some(topic)) = (&self.source, &self.topic) {
            let mut state = self.cache.state.write();
            state.mailboxes.remove(topic, mailbox);
        }
    }
}

impl ResourceCache {
    /// A mailbox for changes after `cursor`; `None` if there are some already.
    fn open_mailbox(&self, topic: &Topic, cursor: &WatchCursor) -> Option<Arc<Mailbox>> {
        let mut state = self.state.write();
        if cursor.next != state.next() || state.closed {
            return None;
        }
        let mailbox = Arc::<Mailbox>::default();
        state.mailboxes.add(topic, mailbox.clone());
        Some(mailbox)
    }

    /// [`changes`](Self::changes) for a mailbox.
    fn collect(
        &self,
        mailbox: &Mailbox,
        limit: usize,
        bytes_max: usize,
    ) -> Result<(Vec<Arc<Change>>, u64), WatchGap> {
        let state = self.state.read();
        let mut places = mailbox.places.lock();
        let (mut changes, mut bytes) = (Vec::new(), 0);
        while changes.len() < limit
            && bytes < bytes_max
            && let Some(place) = places.front()
        {
            let at = place.checked_sub(state.first);
            let Some(change) = at.and_then(|at| state.changes.get(at as usize)) else {
                return Err(WatchGap {
                    forgotten: state.forgotten,
                });
            };
            bytes += change.size();
            changes.push(change.clone());
            places.pop_front();
        }
        let seen = match changes.last() {
            Some(last) if !places.is_empty() => last.revision,
            _ => self.revision(),
        };
        Ok((changes, seen))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use bytes::Bytes;
    use serde_json::json;

    use super::*;

    /// Pods that are written one after the other.
    struct Pods {
        cache: Arc<ResourceCache>,
        revision: u64,
    }

    impl Pods {
        fn new() -> Self {
            let mut kinds = euston_kinds::core::kinds().into_iter();
            let kind = kinds.find(|kind| kind.stored_as() == ("", "pods")).unwrap();
            Pods {
                cache: Arc::new(ResourceCache::new(Arc::new(kind))),
                revision: 0,
            }
        }

        fn write(&mut self, name: &str, node: Option<&str>) {
            self.revision += 1;
            let key = ObjectKey::new(Some("ns"), name);
            let entry = node.map(|node| {
                let pod = json!({"metadata": {"name": name}, "spec": {"nodeName": node}});
                let value = Bytes::from(pod.to_string());
                let kind = self.cache.kind();
                Arc::new(Entry::of(kind, key.clone(), self.revision, value))
            });
            let write = (key, entry, self.revision);
            self.cache.apply(vec![write], self.revision);
        }

        /// A follower that has caught up.
        fn follow(&self, topic: Topic) -> Follower {
            let (.., cursor) = self.cache.snapshot_and_cursor();
            let mut follower = Follower::new(self.cache.clone(), cursor, Some(topic));
            assert_eq!(names(&mut follower), (vec![], self.revision));
            assert!(matches!(follower.source, ChangeSource::Mailbox(_)));
            follower
        }
    }

    /// The object names of the next changes, and the revision seen after them.
    fn names(follower: &mut Follower) -> (Vec<String>, u64) {
        let (changes, seen) = follower.take(2, usize::MAX).unwrap();
        let entries = changes.iter().map(|c| c.new.as_ref().or(c.old.as_ref()));
        let names = entries.map(|entry| entry.unwrap().name().to_owned());
        (names.collect(), seen)
    }

    async fn is_woken(follower: &mut Follower) -> bool {
        let soon = tokio::time::timeout(Duration::from_millis(1), follower.changed());
        soon.await.is_ok()
    }

    #[test]
    fn old_changes_expire_except_for_the_latest() {
        let mut pods = Pods::new();
        let mut idle = pods.follow(Topic::Value("n2".to_owned()));
        for _ in 0..500 {
            pods.write("a", Some("n1"));
        }
        for (expired, oldest) in [(0, 0), (250, 250), (500, 400)] {
            pods.cache.expire(expired);
            let resumable = (0..500).find(|at| pods.cache.cursor_after(*at).is_ok());
            assert_eq!(resumable, Some(oldest), "{expired}");
        }
        pods.write("b", Some("n2"));
        assert_eq!(names(&mut idle), (vec!["b".to_owned()], 501));
    }

    #[tokio::test(start_paused = true)]
    async fn a_watcher_is_told_of_what_concerns_it() {
        let mut pods = Pods::new();
        let mut node = pods.follow(Topic::Value("n1".to_owned()));
        let mut one = pods.follow(Topic::Key(ObjectKey::new(Some("ns"), "b")));
        pods.write("a", Some(""));
        pods.write("b", Some("n2"));
        assert!(!is_woken(&mut node).await);
        assert_eq!(node.seen(), Some(2), "there is nothing that it waits for");
        assert!(is_woken(&mut one).await);
        assert_eq!(names(&mut one), (vec!["b".to_owned()], 2));
        // The pod is bound to the node, updated, moved to another node, and deleted.
        for on in [Some("n1"), Some("n1"), Some("n2"), None] {
            pods.write("a", on);
        }
        assert!(is_woken(&mut node).await);
        assert_eq!(node.seen(), None);
        let a = || "a".to_owned();
        assert_eq!(
            names(&mut node),
            (vec![a(), a()], 4),
            "as many as asked for"
        );
        assert_eq!(names(&mut node), (vec![a()], 6));
        assert!(!is_woken(&mut one).await);
        drop((node, one));
        let state = pods.cache.state.read();
        assert!(state.mailboxes.by_key.is_empty() && state.mailboxes.by_value.is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn who_comes_too_late_has_to_list_again() {
        let mut pods = Pods::new();
        let mut slow = pods.follow(Topic::Value("n1".to_owned()));
        let mut idle = pods.follow(Topic::Value("n2".to_owned()));
        pods.write("a", Some("n1"));
        for _ in 0..super::super::CHANGES_MAX {
            pods.write("b", Some("n3"));
        }
        pods.write("a", Some("n1"));
        assert!(slow.take(1, usize::MAX).is_err());
        assert_eq!(names(&mut idle), (vec![], pods.revision));
        // After a reset, every follower must list again.
        let all = pods.cache.snapshot();
        pods.cache.reset(all, pods.revision);
        assert!(is_woken(&mut idle).await);
        assert!(idle.take(1, usize::MAX).is_err());
    }
}
