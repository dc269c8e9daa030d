//! The watch cache: the current objects of one kind, and its recent changes.
//!
//! One writer (the feed), any number of readers. Objects are in a persistent map, so a list takes a
//! snapshot in constant time and does not block writes. Changes are in a bounded ring. A watcher
//! keeps a cursor into it, costs nothing while idle, and gets an error when the ring has moved past
//! it.

mod follower;

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use euston_model::kind::Kind;
use imbl::OrdMap;
use parking_lot::{Mutex, RwLock};
use tokio::sync::watch;

use super::convert::ConversionLock;
use super::entry::Entry;
use super::{ObjectKey, prefix};

pub use follower::{Follower, Topic};
use follower::{Mailboxes, wake};

/// Changes kept for watchers. A watcher that falls further behind gets 410 and lists again; at
/// 10,000 changes a second this is more than a second of lag.
const CHANGES_MAX: usize = 16_384;

/// Bytes of objects kept by the ring, so that many large objects do not pile up.
const CHANGE_BYTES_MAX: usize = 24 << 20;

/// Changes that stay however old they are, so that the watcher of a quiet kind can always resume.
const CHANGES_MIN: usize = 100;

/// The number of recent changes whose encoded events are kept. Watchers normally lag by only a few;
/// one that lags further encodes them again. This avoids a second copy of every pod in memory.
const FRAMED_MAX: u64 = 1024;

/// All objects of a kind at one moment.
pub type Snapshot = OrdMap<ObjectKey, Arc<Entry>>;

/// One write, as watchers see it.
#[derive(Debug)]
pub struct Change {
    /// The revision of the write.
    pub revision: u64,
    /// The object after; `None` if it was deleted.
    pub new: Option<Arc<Entry>>,
    /// The object before; `None` if it was created.
    pub old: Option<Arc<Entry>>,
    made: Mutex<EncodedEvents>,
}

/// The event as it is sent, for each [`EventType`].
type Frames = [Option<Bytes>; 3];

/// The encoded events that watchers have requested.
#[derive(Debug, Default)]
struct EncodedEvents {
    json: Frames,
    /// Without `managedFields`, for the kinds that cluster components watch.
    lean: Option<Box<Frames>>,
    /// Most changes never meet a watcher that wants protobuf.
    protobuf: Option<Box<Frames>>,
}

/// What a watch event says happened.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EventType {
    /// The object is new to the watcher.
    Added = 0,
    /// The watcher knew the object, and it changed.
    Modified = 1,
    /// The object is gone, or no longer matches.
    Deleted = 2,
}

impl EventType {
    /// The value of the event's `type` field.
    pub fn name(self) -> &'static str {
        match self {
            EventType::Added => "ADDED",
            EventType::Modified => "MODIFIED",
            EventType::Deleted => "DELETED",
        }
    }
}

impl Change {
    fn new(revision: u64, new: Option<Arc<Entry>>, old: Option<Arc<Entry>>) -> Self {
        Change {
            revision,
            new,
            old,
            made: Mutex::default(),
        }
    }

    fn size(&self) -> usize {
        self.new
            .as_ref()
            .or(self.old.as_ref())
            .map_or(0, |e| e.stored().len())
    }

    /// The object that an event of this type carries. Where the object is gone, or
    /// no longer matches the watcher's selector, that is the object as the watcher
    /// knew it, at this change's revision.
    pub fn object(&self, event: EventType) -> Option<Arc<Entry>> {
        match event {
            EventType::Deleted => self.old.as_ref().map(|old| Arc::new(old.at(self.revision))),
            EventType::Added | EventType::Modified => self.new.clone(),
        }
    }

    /// The event as one line of JSON: made once, shared by every watcher.
    pub fn frame(&self, event: EventType) -> Option<Bytes> {
        let made = &mut self.made.lock().json[event as usize];
        if made.is_none() {
            let object = self.object(event)?;
            *made = Some(frame(event.name(), &object));
        }
        made.clone()
    }

    /// The same line with an object without `metadata.managedFields`; shared as well.
    pub fn lean_frame(&self, event: EventType) -> Option<Bytes> {
        let lean = &mut self.made.lock().lean;
        let made = &mut lean.get_or_insert_default()[event as usize];
        if made.is_none() {
            let object = self.object(event)?;
            *made = Some(lean_frame(event.name(), &object));
        }
        made.clone()
    }

    /// The event in protobuf, which the caller knows how to `make`: once, for every watcher.
    /// `None` if there is no object to send.
    ///
    /// # Errors
    /// Those of `make`, which are not kept.
    pub fn protobuf_frame<E>(
        &self,
        event: EventType,
        make: impl FnOnce(&Entry) -> Result<Bytes, E>,
    ) -> Option<Result<Bytes, E>> {
        let kept = |made: &EncodedEvents| made.protobuf.as_ref()?[event as usize].clone();
        if let Some(made) = kept(&self.made.lock()) {
            return Some(Ok(made));
        }
        let object = self.object(event)?;
        // If two watchers encode it concurrently, either result is kept; they are equal.
        Some(make(&object).map(|new| {
            let made = &mut self.made.lock().protobuf;
            let place = &mut made.get_or_insert_default()[event as usize];
            place.get_or_insert(new).clone()
        }))
    }

    /// Frees the encoded events and selector attributes, which most watchers no longer need.
    fn forget_frames(&self) {
        *self.made.lock() = EncodedEvents::default();
        for entry in [&self.old, &self.new].into_iter().flatten() {
            entry.forget_attrs();
        }
    }
}

/// A watch event as one line of JSON.
pub(crate) fn frame(event: &str, object: &Entry) -> Bytes {
    line(event, object, Entry::write_json)
}

/// The same without `metadata.managedFields`.
pub(crate) fn lean_frame(event: &str, object: &Entry) -> Bytes {
    line(event, object, Entry::write_lean_json)
}

fn line(event: &str, object: &Entry, write: fn(&Entry, &mut Vec<u8>)) -> Bytes {
    let mut out = Vec::with_capacity(object.value.len() + 96);
    out.extend_from_slice(b"{\"type\":\"");
    out.extend_from_slice(event.as_bytes());
    out.extend_from_slice(b"\",\"object\":");
    write(object, &mut out);
    out.extend_from_slice(b"}\n");
    // Without managed fields, it is half the size of the object.
    out.shrink_to_fit();
    out.into()
}

#[derive(Default)]
struct State {
    objects: Snapshot,
    changes: VecDeque<Arc<Change>>,
    change_bytes: usize,
    /// How many changes have left the ring: the sequence number of its first one.
    first: u64,
    /// The sequence number of the first change whose events are still kept.
    framed: u64,
    /// Changes up to this revision may have left the ring.
    forgotten: u64,
    /// Nothing will change any more: the kind is no longer served from here.
    closed: bool,
    /// Watchers that follow only some of the changes.
    mailboxes: Mailboxes,
}

impl State {
    /// The sequence number of the next change.
    fn next(&self) -> u64 {
        self.first + self.changes.len() as u64
    }

    fn drop_oldest(&mut self) {
        if let Some(gone) = self.changes.pop_front() {
            self.change_bytes -= gone.size();
            self.forgotten = gone.revision;
            self.first += 1;
        }
    }
}

/// The ring has moved past the watcher: it must list again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WatchGap {
    /// Changes up to this revision are gone.
    pub forgotten: u64,
}

/// A position in the ring.
#[derive(Debug)]
pub struct WatchCursor {
    next: u64,
}

/// The cache of one kind.
pub struct ResourceCache {
    kind: Arc<Kind>,
    prefix: String,
    state: RwLock<State>,
    /// The revision of `state`. Read under its lock, but advanced without it when no object of this
    /// kind was written, which is the case for nearly all kinds on every write.
    revision: AtomicU64,
    /// The sequence number after the newest change.
    head: watch::Sender<u64>,
    pub(super) conversion: ConversionLock,
}

impl ResourceCache {
    pub(crate) fn new(kind: Arc<Kind>) -> Self {
        let prefix = prefix(&kind);
        ResourceCache {
            kind,
            prefix,
            state: RwLock::default(),
            revision: AtomicU64::new(0),
            head: watch::Sender::new(0),
            conversion: ConversionLock::default(),
        }
    }

    /// The kind it holds.
    pub fn kind(&self) -> &Arc<Kind> {
        &self.kind
    }

    pub(super) fn prefix(&self) -> &str {
        &self.prefix
    }

    /// The object at `key`.
    pub fn get(&self, key: &ObjectKey) -> Option<Arc<Entry>> {
        self.state.read().objects.get(key).cloned()
    }

    /// The objects of a namespace, by name.
    pub fn within(&self, namespace: &str) -> Vec<Arc<Entry>> {
        let first = ObjectKey::new(Some(namespace), "");
        let objects = self.snapshot();
        let from_there = objects.range(first..);
        from_there
            .map(|(_, entry)| entry)
            .take_while(|entry| entry.namespace() == namespace)
            .cloned()
            .collect()
    }

    /// All objects; constant time.
    pub fn snapshot(&self) -> Snapshot {
        self.state.read().objects.clone()
    }

    /// A snapshot, its revision, and a cursor at the changes that follow it.
    pub fn snapshot_and_cursor(&self) -> (Snapshot, u64, WatchCursor) {
        let state = self.state.read();
        let next = state.next();
        (state.objects.clone(), self.revision(), WatchCursor { next })
    }

    /// A cursor at the first change after `revision`.
    ///
    /// # Errors
    /// If changes after it may have left the ring.
    pub fn cursor_after(&self, revision: u64) -> Result<WatchCursor, WatchGap> {
        let state = self.state.read();
        if revision < state.forgotten {
            return Err(WatchGap {
                forgotten: state.forgotten,
            });
        }
        let skipped = state.changes.partition_point(|c| c.revision <= revision);
        Ok(WatchCursor {
            next: state.first + skipped as u64,
        })
    }

    /// Up to `limit` changes of about `bytes_max` bytes from the cursor on, which moves; and
    /// the revision up to which the watcher has then seen everything. Empty if there are none yet.
    ///
    /// # Errors
    /// If the ring has moved past the cursor.
    pub fn changes(
        &self,
        cursor: &mut WatchCursor,
        limit: usize,
        bytes_max: usize,
    ) -> Result<(Vec<Arc<Change>>, u64), WatchGap> {
        let state = self.state.read();
        let Some(skip) = cursor.next.checked_sub(state.first) else {
            return Err(WatchGap {
                forgotten: state.forgotten,
            });
        };
        let mut bytes = 0;
        let changes: Vec<_> = state
            .changes
            .iter()
            .skip(skip as usize)
            .take(limit)
            // One at least, however large.
            .take_while(|change| {
                let fits = bytes < bytes_max;
                bytes += change.size();
                fits
            })
            .cloned()
            .collect();
        cursor.next += changes.len() as u64;
        let all = cursor.next == state.next();
        let seen = match changes.last() {
            Some(last) if !all => last.revision,
            _ => self.revision(),
        };
        Ok((changes, seen))
    }

    /// A number that moves with every change; equal numbers mean that nothing changed between.
    pub fn head(&self) -> u64 {
        *self.head.borrow()
    }

    /// Wakes whenever there are changes; compare with [`ResourceCache::changes`].
    pub fn subscribe(&self) -> watch::Receiver<u64> {
        self.head.subscribe()
    }

    /// True once the kind is no longer served from here: nothing will change any more.
    pub fn is_closed(&self) -> bool {
        self.state.read().closed
    }

    /// Ends the watches, which read what is there and then stop.
    pub(super) fn close(&self) {
        let mut state = self.state.write();
        state.closed = true;
        // The head does not advance; sending it only wakes the watchers.
        let head = state.next();
        let told = state.mailboxes.all(None);
        drop(state);
        self.head.send_replace(head);
        wake(&told);
    }

    /// Copies the contents of another cache of the same stored objects, presented as this cache's
    /// kind.
    pub(super) fn adopt(&self, other: &ResourceCache) {
        let theirs = other.state.read();
        let own = |entry: &Arc<Entry>| {
            let (key, stored) = (entry.key.clone(), entry.stored().clone());
            Arc::new(Entry::in_cache(&self.kind, key, entry.revision, stored))
        };
        let objects = theirs.objects.iter();
        let mut state = State {
            objects: objects.map(|(k, e)| (k.clone(), own(e))).collect(),
            forgotten: theirs.forgotten,
            ..State::default()
        };
        for change in &theirs.changes {
            let [new, old] = [&change.new, &change.old].map(|e| e.as_ref().map(own));
            let change = Change::new(change.revision, new, old);
            state.change_bytes += change.size();
            state.changes.push_back(Arc::new(change));
        }
        let revision = other.revision();
        drop(theirs);
        let mut mine = self.state.write();
        *mine = state;
        self.revision.store(revision, Ordering::Release);
    }

    /// Replaces all objects: at start, and after the feed lost its position. Existing watchers must
    /// list again.
    pub(super) fn reset(&self, objects: Snapshot, revision: u64) {
        let mut state = self.state.write();
        let lost = state.next();
        state.first = lost + 1;
        state.objects = objects;
        self.revision.store(revision, Ordering::Release);
        state.changes.clear();
        state.change_bytes = 0;
        state.forgotten = revision;
        let head = state.first;
        let told = state.mailboxes.all(Some(lost));
        drop(state);
        self.head.send_replace(head);
        wake(&told);
    }

    fn revision(&self) -> u64 {
        self.revision.load(Ordering::Acquire)
    }

    /// Nothing of this kind was written up to `revision`.
    pub(super) fn pass(&self, revision: u64) {
        self.revision.store(revision, Ordering::Release);
    }

    /// Drops the changes up to the revision `expired`, and the encoded events of the others. Otherwise the last burst of
    /// writes would stay in memory until the next.
    pub(crate) fn expire(&self, expired: u64) {
        let mut state = self.state.write();
        while state.changes.len() > CHANGES_MIN && state.changes[0].revision <= expired {
            state.drop_oldest();
        }
        state.changes.shrink_to_fit();
        let from = state.framed.saturating_sub(state.first) as usize;
        state
            .changes
            .iter()
            .skip(from)
            .for_each(|change| change.forget_frames());
        state.framed = state.next();
    }

    /// Applies one batch of the store's watch; `revision` is the batch's.
    pub(crate) fn apply(&self, writes: Vec<(ObjectKey, Option<Arc<Entry>>, u64)>, revision: u64) {
        if self.state.read().mailboxes.need_values() {
            // Decode before taking the write lock.
            for entry in writes.iter().filter_map(|(_, new, _)| new.as_ref()) {
                entry.attrs(&self.kind);
            }
        }
        let mut told = Vec::new();
        let mut state = self.state.write();
        for (key, new, at) in writes {
            let old = match &new {
                Some(entry) => state.objects.insert(key, entry.clone()),
                None => state.objects.remove(&key),
            };
            if new.is_none() && old.is_none() {
                continue;
            }
            let change = Arc::new(Change::new(at, new, old));
            let (place, first) = (state.next(), state.first);
            let mailboxes = &state.mailboxes;
            mailboxes.deliver(&self.kind, &change, place, first, &mut told);
            state.change_bytes += change.size();
            state.changes.push_back(change);
        }
        self.revision.store(revision, Ordering::Release);
        while state.changes.len() > CHANGES_MAX
            || (state.change_bytes > CHANGE_BYTES_MAX && state.changes.len() > 1)
        {
            state.drop_oldest();
        }
        let head = state.next();
        let from = state.framed.max(state.first);
        let to = head.saturating_sub(FRAMED_MAX).max(from);
        for change in state
            .changes
            .range((from - state.first) as usize..(to - state.first) as usize)
        {
            change.forget_frames();
        }
        state.framed = to;
        drop(state);
        self.head.send_replace(head);
        wake(&told);
    }
}
