//! Allocates the node's sandbox slots among containers.
//!
//! A few containers with endless requests could otherwise hold all slots and starve the rest. So a
//! container may hold at most [`FAVOUR`] times as many as are free: the fuller the pool, the
//! smaller each share, and a container without slots can still get some. Switches share memory
//! between ports in this way (Choudhury and Hahne, "Dynamic queue length thresholds for
//! shared-memory packet switches", 1998). Among waiting containers, the one with the fewest slots
//! is served first.

use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use tokio::sync::oneshot;

/// How many slots a container may hold for each free one. A single container gets two thirds of the
/// pool; ten greedy ones leave 1/21 of it free.
const FAVOUR: u32 = 2;

/// The slots of a runtime.
#[derive(Debug)]
pub(crate) struct Pool(Mutex<State>);

/// A container's account in the pool.
#[derive(Debug)]
pub(crate) struct Holder {
    id: u64,
    /// Changes only under the lock of [`Pool`].
    held: AtomicU32,
}

/// The slots of one sandbox; released on drop.
#[derive(Debug)]
pub(crate) struct SlotPermit {
    pool: Arc<Pool>,
    holder: Arc<Holder>,
    slots: u32,
}

#[derive(Debug)]
struct State {
    free: u32,
    /// The sequence number of the last queued request.
    last: u64,
    waiting: HashMap<u64, Queue>,
    /// Containers with queued requests, ordered by [`State::rank`].
    order: BTreeSet<Rank>,
}

/// The slots that a container holds, the number of its oldest request, and its ID.
type Rank = (u32, u64, u64);

/// One container's queued requests, oldest first.
#[derive(Debug)]
struct Queue {
    holder: Arc<Holder>,
    wishes: BTreeMap<u64, SlotRequest>,
}

#[derive(Debug)]
struct SlotRequest {
    slots: u32,
    grant: oneshot::Sender<SlotPermit>,
}

impl Holder {
    pub(crate) fn new() -> Arc<Self> {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        Arc::new(Self {
            id: NEXT.fetch_add(1, Ordering::Relaxed),
            held: AtomicU32::new(0),
        })
    }

    fn held(&self) -> u32 {
        self.held.load(Ordering::Relaxed)
    }
}

impl Pool {
    pub(crate) fn new(slots: u32) -> Arc<Self> {
        Arc::new(Self(Mutex::new(State {
            free: slots,
            last: 0,
            waiting: HashMap::new(),
            order: BTreeSet::new(),
        })))
    }

    /// The number of free slots.
    pub(crate) fn free(&self) -> u32 {
        self.0.lock().free
    }

    /// Whether a container waits for slots.
    pub(crate) fn has_waiters(&self) -> bool {
        !self.0.lock().waiting.is_empty()
    }

    /// Takes slots for a sandbox, unless the container has enough for now or others come first.
    pub(crate) fn try_take(
        self: &Arc<Self>,
        holder: &Arc<Holder>,
        slots: u32,
    ) -> Option<SlotPermit> {
        let mut state = self.0.lock();
        if state.waiting.contains_key(&holder.id) || state.first_lacks_room() {
            return None;
        }
        may_have(holder.held(), slots, state.free).then(|| {
            state.give(holder, slots);
            self.room(holder, slots)
        })
    }

    /// Takes slots as soon as the container may have them. Dropping the future cancels the request.
    pub(crate) async fn take(self: &Arc<Self>, holder: &Arc<Holder>, slots: u32) -> SlotPermit {
        let (grant, granted) = oneshot::channel();
        let number = self.0.lock().wish(holder, SlotRequest { slots, grant });
        let _guard = QueueGuard {
            pool: self,
            holder,
            number,
        };
        // Slots may have become free since `try_take` failed.
        self.serve();
        match granted.await {
            Ok(room) => room,
            // Unreachable: only `_guard` removes the request, and it is still alive.
            Err(_) => std::future::pending().await,
        }
    }

    fn room(self: &Arc<Self>, holder: &Arc<Holder>, slots: u32) -> SlotPermit {
        SlotPermit {
            pool: Arc::clone(self),
            holder: Arc::clone(holder),
            slots,
        }
    }

    /// Grants free slots to eligible queued requests.
    fn serve(self: &Arc<Self>) {
        loop {
            // Send without the lock: if the receiver is gone, the slots are released immediately.
            let next = self.0.lock().next();
            let Some((holder, SlotRequest { slots, grant })) = next else {
                return;
            };
            let _ = grant.send(self.room(&holder, slots));
        }
    }
}

impl Drop for SlotPermit {
    fn drop(&mut self) {
        self.pool.0.lock().take_back(&self.holder, self.slots);
        self.pool.serve();
    }
}

/// Removes a queued request on drop.
struct QueueGuard<'a> {
    pool: &'a Arc<Pool>,
    holder: &'a Arc<Holder>,
    number: u64,
}

impl Drop for QueueGuard<'_> {
    fn drop(&mut self) {
        let wish = self.pool.0.lock().forget(self.holder, self.number);
        if wish.is_some() {
            // This request may have blocked others.
            self.pool.serve();
        }
    }
}

/// Whether a container that holds `held` slots may take `slots` more. One that holds none may take
/// the last free ones.
fn may_have(held: u32, slots: u32, free: u32) -> bool {
    match free.checked_sub(slots) {
        None => false,
        Some(left) => held == 0 || held.saturating_add(slots) <= left.saturating_mul(FAVOUR),
    }
}

impl State {
    fn rank(&self, holder: &Holder) -> Option<Rank> {
        let (oldest, _) = self.waiting.get(&holder.id)?.wishes.first_key_value()?;
        Some((holder.held(), *oldest, holder.id))
    }

    /// Changes a container's slots or requests, and updates its rank.
    fn change<T>(&mut self, holder: &Arc<Holder>, change: impl FnOnce(&mut Self) -> T) -> T {
        if let Some(rank) = self.rank(holder) {
            self.order.remove(&rank);
        }
        let changed = change(self);
        match self.rank(holder) {
            Some(rank) => {
                self.order.insert(rank);
            }
            None => {
                self.waiting.remove(&holder.id);
            }
        }
        changed
    }

    fn give(&mut self, holder: &Arc<Holder>, slots: u32) {
        self.change(holder, |state| {
            state.free -= slots;
            holder.held.fetch_add(slots, Ordering::Relaxed);
        });
    }

    fn take_back(&mut self, holder: &Arc<Holder>, slots: u32) {
        self.change(holder, |state| {
            state.free += slots;
            holder.held.fetch_sub(slots, Ordering::Relaxed);
        });
    }

    fn wish(&mut self, holder: &Arc<Holder>, wish: SlotRequest) -> u64 {
        self.last += 1;
        let number = self.last;
        self.change(holder, |state| {
            let queue = state.waiting.entry(holder.id).or_insert_with(|| Queue {
                holder: Arc::clone(holder),
                wishes: BTreeMap::new(),
            });
            queue.wishes.insert(number, wish);
        });
        number
    }

    fn forget(&mut self, holder: &Arc<Holder>, number: u64) -> Option<SlotRequest> {
        self.change(holder, |state| {
            let queue = state.waiting.get_mut(&holder.id)?;
            queue.wishes.remove(&number)
        })
    }

    /// The first container in the order, and the number and size of its oldest request.
    fn first(&self) -> Option<(&Arc<Holder>, u64, u32)> {
        let (_, number, id) = self.order.first()?;
        let queue = self.waiting.get(id)?;
        Some((&queue.holder, *number, queue.wishes.get(number)?.slots))
    }

    /// Whether the first request needs more slots than are free. Free slots are then reserved for
    /// it, so that large requests do not starve.
    fn first_lacks_room(&self) -> bool {
        self.first().is_some_and(|(_, _, slots)| slots > self.free)
    }

    /// Dequeues the next request that can be granted, and takes its slots.
    fn next(&mut self) -> Option<(Arc<Holder>, SlotRequest)> {
        let (holder, number, slots) = self.first()?;
        if !may_have(holder.held(), slots, self.free) {
            // No other waiting container holds fewer slots.
            return None;
        }
        let holder = Arc::clone(holder);
        let wish = self.forget(&holder, number)?;
        self.give(&holder, wish.slots);
        Some((holder, wish))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;

    /// Lets containers take slots in turns until none gets any more.
    fn grab(pool: &Arc<Pool>, containers: usize) -> Vec<Vec<SlotPermit>> {
        let holders: Vec<_> = (0..containers).map(|_| Holder::new()).collect();
        let mut rooms: Vec<Vec<SlotPermit>> = holders.iter().map(|_| Vec::new()).collect();
        loop {
            let mut any = false;
            for (holder, rooms) in holders.iter().zip(&mut rooms) {
                let room = pool.try_take(holder, 1);
                any |= room.is_some();
                rooms.extend(room);
            }
            if !any {
                return rooms;
            }
        }
    }

    #[test]
    fn something_is_left_for_who_has_nothing() {
        for (slots, containers, each, left) in [
            (64, 1, 42, 22),
            (4096, 1, 2730, 1366),
            (4096, 10, 390, 196),
            (4096, 100, 40, 20),
            // More containers than slots.
            (64, 100, 1, 0),
        ] {
            let pool = Pool::new(slots);
            let rooms = grab(&pool, containers);
            let most = rooms.iter().map(Vec::len).max().unwrap();
            assert!(most.abs_diff(each) <= 1, "{containers}: {most}");
            assert!(pool.free().abs_diff(left) <= 10, "{containers}: {pool:?}");
            let newcomer = pool.try_take(&Holder::new(), 1);
            assert_eq!(newcomer.is_some(), left > 0, "{containers}");
            drop((rooms, newcomer));
            assert_eq!(pool.free(), slots, "all came back");
        }
    }

    #[tokio::test]
    async fn who_holds_least_is_next_and_who_leaves_is_forgotten() {
        let pool = Pool::new(3);
        let (rich, poor, gone) = (Holder::new(), Holder::new(), Holder::new());
        let mut rooms = vec![
            pool.try_take(&rich, 1).unwrap(),
            pool.try_take(&poor, 1).unwrap(),
            pool.try_take(&Holder::new(), 1).unwrap(),
        ];
        let mut second_of_rich = Box::pin(pool.take(&rich, 1));
        let mut of_newcomer = Box::pin(pool.take(&gone, 1));
        assert!((&mut second_of_rich).now_or_never().is_none());
        assert!((&mut of_newcomer).now_or_never().is_none());
        drop(of_newcomer);
        drop(rooms.remove(0));
        // It holds nothing any more, and is first.
        let room = (&mut second_of_rich).now_or_never().expect("its turn");
        let mut third = Box::pin(pool.take(&rich, 1));
        let mut fourth = Box::pin(pool.take(&gone, 1));
        assert!((&mut third).now_or_never().is_none());
        assert!((&mut fourth).now_or_never().is_none());
        drop(rooms);
        assert!((&mut fourth).now_or_never().is_some());
        drop((room, third, fourth));
        let state = pool.0.lock();
        assert!(state.waiting.is_empty() && state.order.is_empty());
        assert_eq!(state.free, 3);
    }

    #[tokio::test]
    async fn who_needs_many_at_once_gets_them() {
        let pool = Pool::new(8);
        let mut rooms: Vec<_> = (0..8).map(|_| pool.try_take(&Holder::new(), 1)).collect();
        let large = Holder::new();
        let mut wish = Box::pin(pool.take(&large, 4));
        assert!((&mut wish).now_or_never().is_none());
        for _ in 0..4 {
            let before = (&mut wish).now_or_never();
            assert!(before.is_none() && pool.try_take(&Holder::new(), 1).is_none());
            rooms.pop();
        }
        assert!(wish.now_or_never().is_some());
    }
}
