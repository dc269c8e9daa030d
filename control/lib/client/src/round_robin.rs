//! A queue in which one namespace's backlog does not delay the others.

use std::collections::VecDeque;
use std::sync::Arc;

use ahash::HashMap;

/// A namespace; `None` for items without one.
pub(crate) type Group = Option<Arc<str>>;

/// First in, first out within a group. The groups take turns.
pub(crate) struct RoundRobin<T> {
    /// No queue is empty, and each has one entry in `turns`.
    queues: HashMap<Group, VecDeque<T>>,
    turns: VecDeque<Group>,
    len: usize,
}

impl<T> Default for RoundRobin<T> {
    fn default() -> Self {
        Self {
            queues: HashMap::default(),
            turns: VecDeque::new(),
            len: 0,
        }
    }
}

impl<T> RoundRobin<T> {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub(crate) fn push(&mut self, group: Group, item: T) {
        let queue = self.queues.entry(group).or_insert_with_key(|group| {
            self.turns.push_back(group.clone());
            VecDeque::new()
        });
        queue.push_back(item);
        self.len += 1;
    }

    pub(crate) fn pop(&mut self) -> Option<T> {
        self.pop_at(0)
    }

    /// Removes the oldest item of the largest group.
    pub(crate) fn evict(&mut self) -> Option<T> {
        let length = |turn: &usize| self.queues.get(&self.turns[*turn]).map(VecDeque::len);
        self.pop_at((0..self.turns.len()).max_by_key(length)?)
    }

    fn pop_at(&mut self, turn: usize) -> Option<T> {
        let group = self.turns.remove(turn)?;
        let queue = self.queues.get_mut(&group)?;
        let item = queue.pop_front()?;
        self.len -= 1;
        match queue.is_empty() {
            true => drop(self.queues.remove(&group)),
            false => self.turns.push_back(group),
        }
        Some(item)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_small_group_is_neither_delayed_nor_evicted() {
        let mut queue = RoundRobin::default();
        for item in ["quiet1", "other1", "other2", "other3", "quiet2", "other4"] {
            queue.push(Some(item[..5].into()), item);
        }
        assert_eq!(queue.evict(), Some("other1"));
        let rest: Vec<_> = std::iter::from_fn(|| queue.pop()).collect();
        assert_eq!(rest, ["quiet1", "other2", "quiet2", "other3", "other4"]);
        assert!(queue.is_empty() && queue.queues.is_empty());
    }
}
