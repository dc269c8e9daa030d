//! A revision's changes as watch events.

use std::cell::OnceCell;
use std::sync::Arc;

use crate::kv::{Event, KeyRange};
use crate::mvcc::{Edit, Edits};

/// The events of one revision, shared by all watchers that they concern.
pub(super) type Events = Arc<[Event]>;

/// A revision's edits, and their events, which are built on first use.
pub(super) struct LazyEvents<'a> {
    edits: &'a Edits,
    events: OnceCell<Events>,
    /// Whether a key was changed more than once, which it nearly never is.
    twice: bool,
}

impl<'a> LazyEvents<'a> {
    pub(super) fn new(edits: &'a Edits) -> Self {
        Self {
            edits,
            events: OnceCell::new(),
            twice: edits.iter().any(Edit::is_second),
        }
    }

    /// All events.
    fn all(&self) -> &Events {
        self.events.get_or_init(|| self.edits.events())
    }

    /// The events that fall into a range; `None` if none does. Shared where all do.
    pub(super) fn select(&self, range: &KeyRange) -> Option<Events> {
        let inside = self.edits.iter().filter(|edit| range.contains(edit.key()));
        let count = inside.count();
        if count == 0 {
            None
        } else if count == self.edits.len() {
            Some(Arc::clone(self.all()))
        } else {
            let events = self.all().iter();
            let inside = events.filter(|event| range.contains(&event.kv.key));
            Some(inside.cloned().collect())
        }
    }

    /// The events of the key that the edit of this number changed.
    pub(super) fn of_key(&self, edit: usize) -> Events {
        let all = self.all();
        if all.len() == 1 {
            Arc::clone(all)
        } else if self.twice {
            let key = self.edits[edit].key();
            let events = all.iter().filter(|event| event.kv.key == key);
            events.cloned().collect()
        } else {
            Arc::from([all[edit].clone()])
        }
    }
}
