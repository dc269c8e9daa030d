//! Weighted fair scheduling on the low-priority threads.
//!
//! Each container has a virtual time: the CPU time that it used, divided by its weight. The
//! container with the lowest virtual time gets the next slice, as in Linux's fair scheduler.
//! Fairness applies to containers, not sandboxes: a hundred spinning requests of one container get
//! as much as one spinning command of another. A container does not accumulate credit while it is
//! idle.

use parking_lot::Mutex;
use std::collections::{BTreeSet, HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::Waker;
use std::time::{Duration, Instant};

/// The weight, in millicores, of a container without a CPU request. The kubelet gives such a
/// container 2 shares of 1024.
const WEIGHT_MIN: u32 = 2;
/// What a slice is expected to take. It is charged when it begins, so that a container with many sandboxes does not
/// get all threads at once, and corrected when it has ended.
const EXPECTED: Duration = Duration::from_millis(1);

/// A container's scheduling state.
#[derive(Debug)]
pub(crate) struct Share {
    id: u64,
    weight: AtomicU64,
    /// The containers of a namespace that have no CPU request divide one weight between them.
    divisor: AtomicU64,
    /// Virtual nanoseconds. This field and the following ones change only under the lock of
    /// [`FairScheduler`].
    spent: AtomicU64,
    /// Turns in progress.
    running: AtomicU64,
    /// The virtual time that they were charged in advance, since the weight may change meanwhile.
    advance: AtomicU64,
}

impl Share {
    /// A share for a container that requests so many thousandths of a CPU.
    pub(crate) fn new(request_millis: Option<u32>) -> Self {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        Self {
            id: NEXT.fetch_add(1, Ordering::Relaxed),
            weight: AtomicU64::new(weight(request_millis)),
            divisor: AtomicU64::new(1),
            spent: AtomicU64::new(0),
            running: AtomicU64::new(0),
            advance: AtomicU64::new(0),
        }
    }

    /// Identifies the container.
    pub(crate) fn id(&self) -> u64 {
        self.id
    }

    /// In millionths of a CPU.
    pub(super) fn weight(&self) -> u64 {
        (self.weight.load(Ordering::Relaxed) * 1000 / self.divisor.load(Ordering::Relaxed)).max(1)
    }

    /// Divides the weight by `count`, unless the container has a CPU request.
    pub(super) fn divide(&self, count: impl FnOnce() -> u64) {
        let has_request = self.weight.load(Ordering::Relaxed) > WEIGHT_MIN.into();
        let divisor = if has_request { 1 } else { count() };
        if self.divisor.load(Ordering::Relaxed) != divisor {
            self.divisor.store(divisor, Ordering::Relaxed);
        }
    }

    /// Applies a new CPU request to future usage.
    pub(crate) fn resize(&self, request_millis: Option<u32>) {
        self.weight.store(weight(request_millis), Ordering::Relaxed);
    }

    /// Converts CPU time to virtual time. They are equal for a weight of one CPU.
    fn of(&self, time: Duration) -> u64 {
        u64::try_from(time.as_nanos() * 1_000_000 / u128::from(self.weight())).unwrap_or(u64::MAX)
    }
}

fn weight(request_millis: Option<u32>) -> u64 {
    u64::from(request_millis.unwrap_or(0).max(WEIGHT_MIN))
}

/// A sandbox that waits for its turn, or has it.
#[derive(Debug)]
pub(crate) struct Ticket {
    share: Arc<Share>,
    /// Changes only under the lock of [`FairScheduler`].
    state: Mutex<(State, Waker)>,
    /// For a paced request, when it began to compute. Those finish in that order.
    resumed: Option<Instant>,
}

impl Ticket {
    /// The caller must hold no lock. The woken thread can preempt this one, which may then wait long for a CPU at its low priority.
    fn wake(&self) {
        let waker = self.state.lock().1.clone();
        waker.wake();
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Waiting,
    /// The sandbox may run, and holds a thread until it reports the slice.
    Granted,
    /// Cancelled.
    Left,
}

/// The run queue of the low-priority threads.
#[derive(Debug)]
pub(crate) struct FairScheduler(Mutex<Order>);

#[derive(Debug)]
struct Order {
    /// How many more sandboxes may run now. The total equals the number of threads.
    free: usize,
    /// Containers with waiting sandboxes, lowest virtual time first.
    first: BTreeSet<(u64, u64)>,
    waiting: HashMap<u64, VecDeque<Arc<Ticket>>>,
    /// The virtual time of the container that was chosen last.
    floor: u64,
}

impl FairScheduler {
    pub(crate) fn new(threads: usize) -> Self {
        Self(Mutex::new(Order {
            free: threads.max(1),
            first: BTreeSet::new(),
            waiting: HashMap::new(),
            floor: 0,
        }))
    }

    /// Requests a turn. Returns `None` if the sandbox may run immediately; otherwise the waker is
    /// called when it may.
    pub(crate) fn ask(&self, share: &Arc<Share>, waker: &Waker) -> Option<Arc<Ticket>> {
        let order = &mut *self.0.lock();
        if share.running.load(Ordering::Relaxed) == 0 && !order.waiting.contains_key(&share.id) {
            // Idle time earns no credit.
            share.spent.fetch_max(order.floor, Ordering::Relaxed);
        }
        if order.free > 0 {
            order.free -= 1;
            order.begin(share);
            return None;
        }
        Some(order.queue(share, waker, None))
    }

    /// Whether a ticket's turn has come. If not, the waker is called when it does.
    pub(crate) fn may_run(&self, ticket: &Ticket, waker: &Waker) -> bool {
        let _order = self.0.lock();
        let (state, known) = &mut *ticket.state.lock();
        known.clone_from(waker);
        *state == State::Granted
    }

    /// Ends a turn that took `used`. With `again`, queues the guest for another one, with its [`Ticket::resumed`].
    pub(crate) fn ran(
        &self,
        share: &Arc<Share>,
        used: Duration,
        again: Option<(&Waker, Option<Instant>)>,
    ) -> Option<Arc<Ticket>> {
        let mut order = self.0.lock();
        order.end(share, used);
        let ticket = again.map(|(waker, resumed)| order.queue(share, waker, resumed));
        let next = order.release();
        drop(order);
        // A guest that is next again wakes itself.
        if let Some(next) = next
            && ticket
                .as_ref()
                .is_none_or(|ticket| !Arc::ptr_eq(ticket, &next))
        {
            next.wake();
        }
        ticket
    }

    /// Cancels a ticket, and passes on its turn if it was granted.
    pub(crate) fn leave(&self, ticket: &Ticket) {
        let mut order = self.0.lock();
        let before = std::mem::replace(&mut ticket.state.lock().0, State::Left);
        if before == State::Granted {
            order.end(&ticket.share, Duration::ZERO);
            let next = order.release();
            drop(order);
            if let Some(next) = next {
                next.wake();
            }
        }
    }
}

impl Order {
    fn queue(
        &mut self,
        share: &Arc<Share>,
        waker: &Waker,
        resumed: Option<Instant>,
    ) -> Arc<Ticket> {
        let ticket = Arc::new(Ticket {
            share: Arc::clone(share),
            state: Mutex::new((State::Waiting, waker.clone())),
            resumed,
        });
        if !self.waiting.contains_key(&share.id) {
            self.first
                .insert((share.spent.load(Ordering::Relaxed), share.id));
        }
        let waiting = self.waiting.entry(share.id).or_default();
        waiting.push_back(Arc::clone(&ticket));
        ticket
    }

    fn begin(&mut self, share: &Share) {
        share.running.fetch_add(1, Ordering::Relaxed);
        let expected = share.of(EXPECTED);
        share.advance.fetch_add(expected, Ordering::Relaxed);
        self.charge(share, expected, 0);
    }

    fn end(&mut self, share: &Share, used: Duration) {
        let turns = share.running.fetch_sub(1, Ordering::Relaxed);
        let expected = share.advance.load(Ordering::Relaxed) / turns.max(1);
        share.advance.fetch_sub(expected, Ordering::Relaxed);
        self.charge(share, share.of(used), expected);
    }

    /// Adds `used` to what a container has spent, and takes off what was `expected` before.
    fn charge(&mut self, share: &Share, used: u64, expected: u64) {
        let before = share.spent.load(Ordering::Relaxed);
        let after = before.saturating_add(used).saturating_sub(expected);
        share.spent.store(after, Ordering::Relaxed);
        if self.first.remove(&(before, share.id)) {
            self.first.insert((after, share.id));
        }
    }

    /// Gives a free thread to the next waiting sandbox.
    fn release(&mut self) -> Option<Arc<Ticket>> {
        while let Some((spent, id)) = self.first.pop_first() {
            let Some(waiting) = self.waiting.get_mut(&id) else {
                continue;
            };
            let next = loop {
                match next_ticket(waiting) {
                    Some(ticket) if ticket.state.lock().0 == State::Left => {}
                    next => break next,
                }
            };
            if waiting.is_empty() {
                self.waiting.remove(&id);
            } else {
                self.first.insert((spent, id));
            }
            if let Some(next) = next {
                self.floor = self.floor.max(spent);
                next.state.lock().0 = State::Granted;
                let share = Arc::clone(&next.share);
                self.begin(&share);
                return Some(next);
            }
        }
        self.free += 1;
        None
    }
}

/// Takes the first ticket. If it is of a paced request, the one that resumed first gets its turn instead.
fn next_ticket(waiting: &mut VecDeque<Arc<Ticket>>) -> Option<Arc<Ticket>> {
    if waiting.front()?.resumed.is_some() {
        let paced = (0..waiting.len()).filter_map(|index| Some((waiting[index].resumed?, index)));
        let (_, oldest) = paced.min()?;
        waiting.swap(0, oldest);
    }
    waiting.pop_front()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;

    /// Simulates spinning guests on `threads` threads. Each container is a weight and a number of
    /// sandboxes. Returns each container's percentage of the CPU time.
    fn spin(threads: usize, containers: &[(u32, usize)]) -> Vec<u64> {
        let turns = FairScheduler::new(threads);
        let waker = Waker::noop();
        let shares: Vec<_> = containers
            .iter()
            .map(|(weight, _)| Arc::new(Share::new(Some(*weight))))
            .collect();
        let mut used = BTreeMap::new();
        let mut running = VecDeque::new();
        let mut tickets = Vec::new();
        for (share, (_, sandboxes)) in shares.iter().zip(containers) {
            for _ in 0..*sandboxes {
                match turns.ask(share, waker) {
                    None => running.push_back(Arc::clone(share)),
                    Some(ticket) => tickets.push(ticket),
                }
            }
        }
        const SLICES: u64 = 20_000;
        for _ in 0..SLICES {
            let share = running.pop_front().expect("someone runs");
            *used.entry(share.id).or_insert(0) += 1;
            tickets.extend(turns.ran(&share, EXPECTED, Some((waker, None))));
            let granted = tickets
                .iter()
                .position(|ticket| turns.may_run(ticket, waker));
            let next = tickets.swap_remove(granted.expect("someone is next"));
            running.push_back(Arc::clone(&next.share));
        }
        let part = |share: &Arc<Share>| used.get(&share.id).copied().unwrap_or(0) * 100 / SLICES;
        shares.iter().map(part).collect()
    }

    #[test]
    fn containers_get_cpu_by_their_weight() {
        for (threads, containers, expect) in [
            (1, &[(100, 1), (100, 1)][..], &[50, 50][..]),
            (1, &[(300, 1), (100, 1)], &[75, 25]),
            // The number of sandboxes does not matter.
            (1, &[(100, 50), (100, 1)], &[50, 50]),
            (2, &[(100, 50), (100, 2), (200, 2)], &[25, 25, 50]),
            // One sandbox cannot use more than one thread.
            (2, &[(1000, 1), (100, 1), (100, 1)], &[50, 25, 25]),
        ] {
            let got = spin(threads, containers);
            let fits = got
                .iter()
                .zip(expect)
                .all(|(got, want)| got.abs_diff(*want) <= 1);
            assert!(fits, "{containers:?} on {threads}: {got:?}");
        }
    }

    #[test]
    fn a_pause_earns_nothing() {
        let turns = FairScheduler::new(1);
        let waker = Waker::noop();
        let (busy, idle) = (Share::new(Some(100)), Share::new(Some(100)));
        let (busy, idle) = (Arc::new(busy), Arc::new(idle));
        let mut mine = turns.ask(&busy, waker);
        assert!(mine.is_none());
        for _ in 0..1000 {
            mine = turns.ran(&busy, EXPECTED, Some((waker, None)));
            assert!(turns.may_run(mine.as_ref().unwrap(), waker), "it is alone");
        }
        let other = turns.ask(&idle, waker).expect("the thread is taken");
        let mut rows = 0;
        // The newcomer gets its turn soon, and then they alternate.
        let mine = turns.ran(&busy, EXPECTED, Some((waker, None))).unwrap();
        let mut tickets = [(mine, &busy), (other, &idle)];
        for _ in 0..100 {
            let at = usize::from(!turns.may_run(&tickets[0].0, waker));
            assert!(turns.may_run(&tickets[at].0, waker));
            rows += at;
            tickets[at].0 = turns
                .ran(tickets[at].1, EXPECTED, Some((waker, None)))
                .unwrap();
        }
        assert!((49..=52).contains(&rows), "{rows}");
    }

    #[test]
    fn a_cancelled_ticket_passes_its_turn_on() {
        let turns = FairScheduler::new(1);
        let waker = Waker::noop();
        let share = || Arc::new(Share::new(None));
        let (a, b, c) = (share(), share(), share());
        assert!(turns.ask(&a, waker).is_none());
        let second = turns.ask(&b, waker).unwrap();
        let third = turns.ask(&c, waker).unwrap();
        turns.leave(&second);
        assert!(turns.ran(&a, EXPECTED, None).is_none());
        assert!(turns.may_run(&third, waker));
        // It was killed before it could use its turn.
        turns.leave(&third);
        assert!(turns.ask(&a, waker).is_none(), "the thread is free again");
        let order = turns.0.lock();
        assert!(order.first.is_empty() && order.waiting.is_empty() && order.free == 0);
    }

    #[test]
    fn the_next_guest_is_woken_outside_the_lock() {
        struct Observer(Arc<FairScheduler>, Mutex<Vec<bool>>);
        impl std::task::Wake for Observer {
            fn wake(self: Arc<Self>) {
                self.1.lock().push(self.0.0.is_locked());
            }
        }
        let (turns, share) = (Arc::new(FairScheduler::new(1)), Arc::new(Share::new(None)));
        let observer = Arc::new(Observer(Arc::clone(&turns), Mutex::default()));
        let waker = Waker::from(Arc::clone(&observer));
        let [_, second, _] = [(); 3].map(|()| turns.ask(&share, &waker));
        turns.ran(&share, EXPECTED, None);
        turns.leave(&second.unwrap());
        assert_eq!(*observer.1.lock(), [false; 2]);
    }

    #[test]
    fn the_oldest_paced_request_continues_and_others_keep_their_places() {
        let (scheduler, share) = (FairScheduler::new(1), Arc::new(Share::new(None)));
        let (order, now) = (&mut *scheduler.0.lock(), Instant::now());
        let [first, second, third] = [1, 2, 3].map(|n| Some(now + EXPECTED * n));
        for resumed in [third, None, second, first] {
            order.queue(&share, Waker::noop(), resumed);
        }
        let granted: Vec<_> = std::iter::from_fn(|| Some(order.release()?.resumed)).collect();
        assert_eq!(granted, [first, None, second, third]);
    }
}
