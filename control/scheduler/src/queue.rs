//! The scheduling queue. A pod is active, backing off, or unschedulable until a cluster event. The
//! queue does no I/O, and the caller supplies the time.

use std::cmp::{Ordering, Reverse};
use std::collections::BinaryHeap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ahash::{HashMap, HashMapExt};
use euston_client::ObjectKey;

use crate::framework::Events;
use crate::pod::PodInfo;

/// The back-off after the first failed attempt. It doubles with each further failure.
const BACKOFF_FIRST: Duration = Duration::from_secs(1);
const BACKOFF_MOST: Duration = Duration::from_secs(10);
/// An unschedulable pod is retried after this long even without an event, in case one was missed.
const UNSCHEDULABLE_MOST: Duration = Duration::from_secs(5 * 60);

#[derive(Clone, Copy, Debug, PartialEq)]
enum State {
    Active,
    /// Waits until this time.
    BackingOff(Instant),
    /// Waits for one of these events, at most until this time.
    Unschedulable(Events, Instant),
    /// Returned by [`Queue::pop`]. Its binding may be in flight.
    Taken,
}

struct Entry {
    pod: Arc<PodInfo>,
    state: State,
    /// Failed attempts.
    attempts: u32,
    /// When the last attempt failed.
    failed_at: Option<Instant>,
    /// The FIFO position among pods of equal priority.
    order: u64,
    /// Distinguishes the pod's current heap item from stale ones.
    ticket: u64,
}

/// A heap item. Items are deleted lazily: one with a stale ticket is skipped when popped. Each
/// state change adds at most one, so their number is proportional to the work done.
#[derive(PartialEq, Eq)]
struct Ready {
    priority: i32,
    order: Reverse<u64>,
    ticket: u64,
    key: ObjectKey,
}

impl Ord for Ready {
    fn cmp(&self, other: &Self) -> Ordering {
        let rank = |r: &Self| (r.priority, r.order, r.ticket);
        rank(self).cmp(&rank(other))
    }
}

impl PartialOrd for Ready {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// The queue of unscheduled pods. Its size is bounded by the number of such pods in the API.
#[derive(Default)]
pub struct Queue {
    entries: HashMap<ObjectKey, Entry>,
    ready: BinaryHeap<Ready>,
    /// Deadlines of backing-off and unschedulable pods, earliest first.
    timers: BinaryHeap<Reverse<(Instant, u64, ObjectKey)>>,
    /// The number of pods waiting for each kind of event. Avoids a scan for frequent events, such
    /// as placements, that few pods wait for.
    awaited: [usize; Events::KINDS],
    /// The numbers of active, backing-off and unschedulable pods.
    pending: [usize; 3],
    tickets: u64,
}

impl Queue {
    /// Creates an empty queue.
    pub fn new() -> Self {
        Self {
            entries: HashMap::new(),
            ..Self::default()
        }
    }

    /// The number of pods, including those being scheduled or bound.
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Whether no pod waits.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// The numbers of active, backing-off and unschedulable pods.
    pub(crate) fn pending(&self) -> [usize; 3] {
        self.pending
    }

    /// The keys of all pods that wait.
    pub fn pods(&self) -> impl Iterator<Item = &ObjectKey> {
        self.entries.keys()
    }

    /// Adds or updates a pod. A new pod is active immediately. A pod is retried if its scheduling
    /// fields changed.
    pub fn set(&mut self, pod: PodInfo, now: Instant) {
        let key = pod.key.clone();
        if let Some(entry) = self.entries.get_mut(&key)
            && entry.pod.uid == pod.uid
        {
            if *entry.pod == pod {
                return;
            }
            entry.pod = Arc::new(pod);
            match entry.state {
                State::Unschedulable(..) => self.wake(&key, now),
                // The priority may have changed.
                State::Active => self.enter(&key, State::Active),
                State::BackingOff(_) | State::Taken => {}
            }
            return;
        }
        self.remove(&key);
        self.tickets += 1;
        let entry = Entry {
            pod: Arc::new(pod),
            state: State::Taken,
            attempts: 0,
            failed_at: None,
            order: self.tickets,
            ticket: 0,
        };
        self.entries.insert(key.clone(), entry);
        self.enter(&key, State::Active);
    }

    /// Removes a pod that was bound, has terminated or was deleted.
    pub fn remove(&mut self, key: &ObjectKey) {
        if let Some(entry) = self.entries.remove(key) {
            self.count(entry.state, false);
        }
    }

    /// The next pod to try: highest priority first, then longest waiting.
    pub fn pop(&mut self, now: Instant) -> Option<Arc<PodInfo>> {
        self.expire(now);
        while let Some(ready) = self.ready.pop() {
            let Some(entry) = self.entries.get_mut(&ready.key) else {
                continue;
            };
            if entry.ticket == ready.ticket && entry.state == State::Active {
                entry.state = State::Taken;
                let pod = Arc::clone(&entry.pod);
                self.count(State::Active, false);
                return Some(pod);
            }
        }
        None
    }

    /// Marks a popped pod as unschedulable until one of the events in `cured_by`.
    pub fn unschedulable(&mut self, key: &ObjectKey, cured_by: Events, now: Instant) {
        self.failed(
            key,
            now,
            State::Unschedulable(cured_by, now + UNSCHEDULABLE_MOST),
        );
    }

    /// Backs off a popped pod after a transient error, such as an API timeout.
    pub fn retry(&mut self, key: &ObjectKey, now: Instant) {
        let until = match self.entries.get(key) {
            Some(entry) => now + backoff(entry.attempts + 1),
            None => return,
        };
        self.failed(key, now, State::BackingOff(until));
    }

    /// Clears the back-off of a preempting pod, so that it is retried as soon as its victims are
    /// gone.
    pub fn hurry(&mut self, key: &ObjectKey) {
        if let Some(entry) = self.entries.get_mut(key) {
            entry.failed_at = None;
        }
    }

    /// Counts a pod that enters or leaves a state.
    fn count(&mut self, state: State, enters: bool) {
        let step = |count: &mut usize| *count = if enters { *count + 1 } else { *count - 1 };
        match state {
            State::Active => step(&mut self.pending[0]),
            State::BackingOff(_) => step(&mut self.pending[1]),
            State::Unschedulable(events, _) => {
                step(&mut self.pending[2]);
                for kind in events.kinds() {
                    step(&mut self.awaited[kind]);
                }
            }
            State::Taken => {}
        }
    }

    fn failed(&mut self, key: &ObjectKey, now: Instant, state: State) {
        let Some(entry) = self.entries.get_mut(key) else {
            return;
        };
        if entry.state == State::Taken {
            entry.attempts = entry.attempts.saturating_add(1);
            entry.failed_at = Some(now);
            self.enter(key, state);
        }
    }

    /// Retries the pods that wait for one of `events`, after their back-off. This scans all queued
    /// pods, so callers batch events.
    pub fn happened(&mut self, events: Events, now: Instant) {
        if events.kinds().all(|kind| self.awaited[kind] == 0) {
            return;
        }
        let helped: Vec<ObjectKey> = self
            .entries
            .iter()
            .filter(
                |(_, e)| matches!(e.state, State::Unschedulable(by, _) if by.intersects(events)),
            )
            .map(|(key, _)| key.clone())
            .collect();
        for key in helped {
            self.wake(&key, now);
        }
    }

    /// The earliest time at which a timer makes a pod available to [`Queue::pop`], if any.
    pub fn next_timer(&mut self) -> Option<Instant> {
        while let Some(Reverse((at, ticket, key))) = self.timers.peek() {
            if self.entries.get(key).is_some_and(|e| e.ticket == *ticket) {
                return Some(*at);
            }
            self.timers.pop();
        }
        None
    }

    fn expire(&mut self, now: Instant) {
        while self.next_timer().is_some_and(|at| at <= now) {
            if let Some(Reverse((_, _, key))) = self.timers.pop() {
                self.enter(&key, State::Active);
            }
        }
    }

    /// Moves an unschedulable pod to back-off, or to active if its back-off has expired.
    fn wake(&mut self, key: &ObjectKey, now: Instant) {
        let Some(entry) = self.entries.get(key) else {
            return;
        };
        let until = entry.failed_at.map(|at| at + backoff(entry.attempts));
        let state = match until {
            Some(until) if until > now => State::BackingOff(until),
            _ => State::Active,
        };
        self.enter(key, state);
    }

    fn enter(&mut self, key: &ObjectKey, state: State) {
        let Some(entry) = self.entries.get_mut(key) else {
            return;
        };
        self.tickets += 1;
        let before = std::mem::replace(&mut entry.state, state);
        entry.ticket = self.tickets;
        match state {
            State::Active => self.ready.push(Ready {
                priority: entry.pod.priority,
                order: Reverse(entry.order),
                ticket: self.tickets,
                key: key.clone(),
            }),
            State::BackingOff(at) | State::Unschedulable(_, at) => {
                self.timers.push(Reverse((at, self.tickets, key.clone())));
            }
            State::Taken => {}
        }
        self.count(before, false);
        self.count(state, true);
    }
}

fn backoff(attempts: u32) -> Duration {
    euston_retry::exponential(BACKOFF_FIRST, BACKOFF_MOST, attempts.saturating_sub(1))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plugins::testing::named_pod;
    use serde_json::json;

    fn pod(name: &str, priority: i32) -> PodInfo {
        named_pod(name, json!({"priority": priority}))
    }

    fn pop(queue: &mut Queue, now: Instant) -> Option<String> {
        queue.pop(now).map(|p| p.key.name.to_string())
    }

    fn key(name: &str) -> ObjectKey {
        ObjectKey::new("default", name)
    }

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn pending_pods_are_counted_by_state() {
        let (mut queue, now) = (Queue::new(), Instant::now());
        for name in ["a", "b", "c", "d", "d"] {
            queue.set(pod(name, 0), now);
        }
        (0..3).for_each(|_| drop(queue.pop(now)));
        queue.retry(&key("a"), now);
        queue.unschedulable(&key("b"), Events::POD_GONE, now);
        assert_eq!(queue.pending(), [1, 1, 1]);
        queue.happened(Events::POD_GONE, now);
        assert_eq!(queue.pending(), [1, 2, 0]);
        for name in ["a", "b", "c", "d"] {
            queue.remove(&key(name));
        }
        assert_eq!(queue.pending(), [0; 3]);
    }

    #[test]
    fn priority_goes_first_then_age() {
        let (mut queue, now) = (Queue::new(), Instant::now());
        for (name, priority) in [("low", -1), ("first", 0), ("second", 0), ("high", 9)] {
            queue.set(pod(name, priority), now);
        }
        let order: Vec<_> = std::iter::from_fn(|| pop(&mut queue, now)).collect();
        assert_eq!(order, ["high", "first", "second", "low"]);
    }

    #[test]
    fn a_pod_waits_for_the_event_that_may_help_it() {
        let (mut queue, now) = (Queue::new(), Instant::now());
        queue.set(pod("p", 0), now);
        pop(&mut queue, now);
        queue.unschedulable(&key("p"), Events::POD_GONE, now);
        assert_eq!(pop(&mut queue, now + 60 * SECOND), None);
        queue.happened(Events::NODE_LABELS, now + 60 * SECOND);
        assert_eq!(pop(&mut queue, now + 60 * SECOND), None);
        queue.happened(Events::POD_GONE.and(Events::NODE_LABELS), now + 60 * SECOND);
        assert_eq!(pop(&mut queue, now + 60 * SECOND).as_deref(), Some("p"));
    }

    #[test]
    fn an_early_event_does_not_shorten_the_back_off() {
        let (mut queue, now) = (Queue::new(), Instant::now());
        queue.set(pod("p", 0), now);
        pop(&mut queue, now);
        queue.unschedulable(&key("p"), Events::POD_GONE, now);
        queue.happened(Events::POD_GONE, now);
        assert_eq!(queue.next_timer(), Some(now + SECOND));
        assert_eq!(pop(&mut queue, now), None);
        assert_eq!(pop(&mut queue, now + SECOND).as_deref(), Some("p"));
        assert_eq!(queue.next_timer(), None);
    }

    #[test]
    fn back_off_doubles_up_to_ten_seconds() {
        let (mut queue, mut now) = (Queue::new(), Instant::now());
        queue.set(pod("p", 0), now);
        for seconds in [1, 2, 4, 8, 10, 10] {
            assert_eq!(pop(&mut queue, now).as_deref(), Some("p"));
            queue.retry(&key("p"), now);
            assert_eq!(queue.next_timer(), Some(now + seconds * SECOND));
            now += seconds * SECOND;
        }
    }

    #[test]
    fn nothing_waits_longer_than_five_minutes_for_an_event() {
        let (mut queue, now) = (Queue::new(), Instant::now());
        queue.set(pod("p", 0), now);
        pop(&mut queue, now);
        queue.unschedulable(&key("p"), Events::NONE, now);
        assert_eq!(pop(&mut queue, now + UNSCHEDULABLE_MOST - SECOND), None);
        assert_eq!(
            pop(&mut queue, now + UNSCHEDULABLE_MOST).as_deref(),
            Some("p")
        );
    }

    #[test]
    fn a_change_of_the_pod_itself_counts_and_repeats_do_not() {
        let (mut queue, now) = (Queue::new(), Instant::now());
        queue.set(pod("p", 0), now);
        pop(&mut queue, now);
        queue.unschedulable(&key("p"), Events::NODE_ADDED, now);
        queue.set(pod("p", 0), now + 60 * SECOND);
        assert_eq!(pop(&mut queue, now + 60 * SECOND), None);
        queue.set(pod("p", 5), now + 60 * SECOND);
        assert_eq!(pop(&mut queue, now + 60 * SECOND).as_deref(), Some("p"));
        // An update to a popped pod neither queues it twice nor gets lost.
        queue.set(pod("p", 6), now);
        assert_eq!(pop(&mut queue, now), None);
    }

    #[test]
    fn a_pod_of_the_same_name_and_another_uid_starts_afresh() {
        let (mut queue, now) = (Queue::new(), Instant::now());
        queue.set(pod("p", 0), now);
        pop(&mut queue, now);
        queue.unschedulable(&key("p"), Events::NONE, now);
        let mut next = pod("p", 0);
        next.uid = "another".to_owned();
        queue.set(next, now);
        assert_eq!(queue.len(), 1);
        assert_eq!(pop(&mut queue, now).as_deref(), Some("p"));
        queue.remove(&key("p"));
        queue.retry(&key("p"), now);
        assert!(queue.is_empty());
        assert_eq!(pop(&mut queue, now + 60 * SECOND), None);
    }
}
