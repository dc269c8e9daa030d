//! Weighted deficit round robin for busy containers on the request threads.
//!
//! In each round a container gets CPU time in proportion to its weight. Its requests run on their connections' threads until that is
//! spent, and then wait for the next round. So only a round's worth of work stands before a light container's request.
//!
//! A task finds the end of a round by going to the back of tokio's run queue. When it runs again, all requests that were ready have
//! either run or begun to wait. It does so when a container has spent half of its time, so that one with a short backlog and no busy
//! neighbour never waits.
//!
//! Each pool of request threads has such a task, which releases only that pool's requests. The balances are common to both.

use super::pool::RequestPool;
use super::scheduler::Share;
use super::task::requeue;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, oneshot};

/// The CPU time of a round for each thread, in nanoseconds.
const ROUND_NANOS: i64 = 500_000;
/// A container's weight halves with each round that it sits out. After this many, it leaves the list.
const IDLE_ROUNDS_MAX: u32 = 32;

/// Resolves when the waiting guest may run.
pub(super) type Wait = oneshot::Receiver<()>;

/// What asks to run.
#[derive(Debug, Clone, Copy)]
pub(super) enum Work {
    /// A request that has not begun. It waits behind its container's earlier ones.
    New,
    /// A guest that already holds a sandbox. It may overdraw by as much as the round granted.
    Begun,
}

/// One container's part in the rounds.
#[derive(Debug)]
pub(super) struct Quota {
    share: Arc<Share>,
    state: Mutex<QuotaState>,
}

#[derive(Debug, Default)]
struct QuotaState {
    balance: Balance,
    /// The balance at the start of this round, if positive.
    granted: i64,
    /// The balance below which the end of the round is looked for; `None` once that is requested.
    low_mark: Option<i64>,
    /// The moving average of its slices, in nanoseconds.
    slice: i64,
    is_listed: bool,
    /// By pool. Bounded by the container's concurrency limit. Cancelled entries leave in their turn.
    waiting: [VecDeque<oneshot::Sender<()>>; 2],
}

impl QuotaState {
    fn waiting(&self) -> usize {
        self.waiting.iter().map(VecDeque::len).sum()
    }

    fn waits_in(&self, pool: RequestPool) -> bool {
        !self.waiting[pool as usize].is_empty()
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Balance {
    /// Nanoseconds that are left of this round; negative for a debt.
    left: i64,
    weight: i64,
    /// It has run or waited during this pass through the run queue.
    is_active: bool,
    idle_rounds: u32,
}

impl Quota {
    pub(super) fn new(share: Arc<Share>) -> Arc<Self> {
        Arc::new(Self {
            share,
            state: Mutex::default(),
        })
    }

    pub(super) fn waiting(&self) -> usize {
        self.state.lock().waiting()
    }
}

#[derive(Debug)]
pub(super) struct Rounds {
    /// The CPU time of a round, in nanoseconds.
    round: i64,
    /// The containers that were busy in recent rounds. Never locked while a quota is.
    listed: Mutex<Vec<Arc<Quota>>>,
    /// By pool.
    due: [Notify; 2],
}

impl Rounds {
    pub(super) fn new(threads: usize) -> Self {
        Self {
            round: ROUND_NANOS.saturating_mul(i64::try_from(threads).unwrap_or(1)),
            listed: Mutex::default(),
            due: Default::default(),
        }
    }

    /// Returns `None` if the work may run now.
    pub(super) fn enter(&self, quota: &Quota, work: Work, pool: RequestPool) -> Option<Wait> {
        let mut state = quota.state.lock();
        let may_run = match work {
            Work::New => state.balance.left > 0 && !state.waits_in(pool),
            Work::Begun => state.balance.left > -state.granted,
        };
        if may_run || !state.is_listed {
            return None;
        }
        let (sender, wait) = oneshot::channel();
        let is_first = !state.waits_in(pool);
        state.waiting[pool as usize].push_back(sender);
        drop(state);
        if is_first {
            self.due[pool as usize].notify_one();
        }
        Some(wait)
    }

    /// Charges a slice.
    pub(super) fn charge(&self, quota: &Arc<Quota>, used: Duration, pool: RequestPool) {
        let used = i64::try_from(used.as_nanos()).unwrap_or(i64::MAX);
        let mut state = quota.state.lock();
        let left = state.balance.left.saturating_sub(used);
        state.balance.left = left;
        state.balance.is_active = true;
        let is_new = !std::mem::replace(&mut state.is_listed, true);
        state.slice += (used - state.slice) / if is_new { 1 } else { 4 };
        let is_low = state.low_mark.take_if(|mark| left < *mark).is_some();
        drop(state);
        if is_new {
            self.listed.lock().push(Arc::clone(quota));
        }
        if is_new || is_low {
            self.due[pool as usize].notify_one();
        }
    }

    /// Ends rounds, forever. Must run on the pool's threads.
    pub(super) async fn run(&self, pool: RequestPool) {
        loop {
            self.due[pool as usize].notified().await;
            self.begin_pass();
            requeue().await;
            while self.end_pass(pool) {
                requeue().await;
            }
        }
    }

    fn begin_pass(&self) {
        for quota in &*self.listed.lock() {
            let balance = &mut quota.state.lock().balance;
            if std::mem::take(&mut balance.is_active) {
                balance.idle_rounds = 0;
            }
        }
    }

    /// Begins a round if this one is over, and releases the pool's guests that fit. Returns whether the pool needs another pass.
    fn end_pass(&self, pool: RequestPool) -> bool {
        let mut listed = self.listed.lock();
        let mut states: Vec<_> = listed.iter().map(|quota| quota.state.lock()).collect();
        let current = states.iter().zip(&*listed).map(|(state, quota)| Balance {
            weight: i64::try_from(quota.share.weight()).unwrap_or(i64::MAX),
            is_active: state.balance.is_active || state.waiting() > 0,
            ..state.balance
        });
        let mut balances: Vec<_> = current.collect();
        let is_refilled = refill(&mut balances, self.round);
        let (mut released, mut has_waiting) = (Vec::new(), false);
        let (mut other_waits, mut other_has_credit) = (false, false);
        // Each container in credit may run one request, which for many would be far more than a round. The others keep their credit,
        // so no round begins before they have run.
        let mut room = self.round.saturating_mul(2);
        for (state, balance) in states.iter_mut().zip(balances) {
            state.balance = Balance {
                is_active: false,
                ..balance
            };
            if is_refilled {
                state.granted = balance.left.max(0);
                state.low_mark = Some(balance.left / 2);
            }
            if balance.left > 0 && room > 0 {
                let fit = usize::try_from(balance.left / state.slice.max(1)).unwrap_or(0) + 1;
                let count = fit.min(state.waiting[pool as usize].len());
                room -= state.slice.saturating_mul(count as i64).min(room);
                released.extend(state.waiting[pool as usize].drain(..count));
            }
            has_waiting |= state.waits_in(pool);
            other_waits |= state.waits_in(pool.other());
            other_has_credit |= balance.left > 0 && state.waits_in(pool.other());
        }
        drop(states);
        listed.retain(|quota| {
            let mut state = quota.state.lock();
            let stays = state.balance.idle_rounds < IDLE_ROUNDS_MAX
                || state.balance.is_active
                || state.waiting() > 0;
            if !stays {
                *state = QuotaState::default();
            }
            stays
        });
        drop(listed);
        // Further passes would only spin until the other pool has ended the round. That pool then wakes this one.
        let continues = has_waiting && (!released.is_empty() || !other_has_credit);
        if other_waits && (is_refilled || !continues) {
            self.due[pool.other() as usize].notify_one();
        }
        for guest in released {
            // A guest that was cancelled leaves its time to the next pass.
            let _ = guest.send(());
        }
        continues
    }
}

/// Begins a new round of `round` nanoseconds, unless several containers are active and one of them can go on. Returns whether it did.
fn refill(balances: &mut [Balance], round: i64) -> bool {
    for balance in balances.iter_mut().filter(|balance| balance.is_active) {
        balance.idle_rounds = 0;
    }
    let active = || balances.iter().filter(|balance| balance.is_active);
    if active().count() > 1 && active().any(|balance| balance.left > 0) {
        return false;
    }
    // One pass can miss a container whose requests are on another thread, so an idle one loses its share gradually.
    let claim = |balance: &Balance| balance.weight.checked_shr(balance.idle_rounds).unwrap_or(0);
    let total: i64 = balances.iter().map(claim).sum();
    for balance in balances {
        let all = total - claim(balance) + balance.weight;
        let grant = (round.saturating_mul(balance.weight) / all.max(1)).max(1);
        // Unused time is not saved.
        balance.left = balance.left.min(0) + grant;
        balance.idle_rounds += u32::from(!balance.is_active);
    }
    true
}

#[cfg(test)]
mod tests {
    use super::*;
    use RequestPool::{Main, Overflow};
    use futures::FutureExt;
    use std::cell::Cell;
    use std::rc::Rc;

    /// A container's CPU request, its number of connections, and the CPU time of a request in microseconds.
    type Load = (u32, usize, u64);

    #[derive(Default)]
    struct Totals {
        micros: Cell<u64>,
        waits: Cell<u64>,
    }

    /// Runs connections that send one request after another on one thread, for a simulated second of CPU time. Returns the totals of
    /// each container, and the most CPU microseconds that a task outside the rounds had to wait for the thread.
    async fn flood(loads: &[Load]) -> (Vec<Rc<Totals>>, u64) {
        let rounds = Rc::new(Rounds::new(1));
        let clock = Rc::new(Cell::new(0));
        let tasks = tokio::task::LocalSet::new();
        let driver = Rc::clone(&rounds);
        tasks.spawn_local(async move { driver.run(Main).await });
        let mut all = Vec::new();
        for &(weight, connections, micros) in loads {
            let quota = Quota::new(Arc::new(Share::new(Some(weight))));
            let totals = Rc::new(Totals::default());
            for _ in 0..connections {
                let (rounds, clock) = (Rc::clone(&rounds), Rc::clone(&clock));
                let (quota, totals) = (Arc::clone(&quota), Rc::clone(&totals));
                tasks.spawn_local(async move {
                    loop {
                        if let Some(wait) = rounds.enter(&quota, Work::New, Main) {
                            totals.waits.set(totals.waits.get() + 1);
                            wait.await.unwrap();
                        }
                        rounds.charge(&quota, Duration::from_micros(micros), Main);
                        clock.set(clock.get() + micros);
                        totals.micros.set(totals.micros.get() + micros);
                        requeue().await;
                    }
                });
            }
            all.push(totals);
        }
        let light = tasks.spawn_local(async move {
            let mut longest = 0;
            while clock.get() < 1_000_000 {
                let before = clock.get();
                requeue().await;
                longest = longest.max(clock.get() - before);
            }
            longest
        });
        (all, tasks.run_until(light).await.unwrap())
    }

    #[tokio::test]
    async fn containers_get_cpu_time_by_weight_and_not_by_connections() {
        for (loads, expect) in [
            (&[(100, 200, 20), (100, 8, 20)][..], &[50, 50][..]),
            (&[(100, 32, 20), (900, 32, 20)], &[10, 90]),
            (&[(100, 32, 300), (100, 32, 10)], &[50, 50]),
            (&[(0, 64, 20), (1000, 4, 20)], &[0, 100]),
            (&[(100, 9, 50), (100, 9, 50), (200, 9, 50)], &[25, 25, 50]),
        ] {
            let (totals, _) = flood(loads).await;
            let got: Vec<_> = totals.iter().map(|one| one.micros.get() / 10_000).collect();
            let fits = got.iter().zip(expect).all(|(a, b)| a.abs_diff(*b) <= 3);
            assert!(fits, "{loads:?}: {got:?}");
            assert!(totals.iter().all(|one| one.micros.get() > 0), "{loads:?}");
        }
    }

    #[tokio::test]
    async fn a_flood_delays_other_tasks_by_about_one_round() {
        for load in [(100, 1000, 20), (100, 100, 300)] {
            let (_, longest) = flood(&[load]).await;
            assert!(longest <= 1200, "{load:?}: {longest} µs");
        }
    }

    #[test]
    fn a_pass_releases_bounded_work_of_many_containers_and_none_twice_in_a_round() {
        let (rounds, slice) = (Rounds::new(1), Duration::from_micros(100));
        let quotas = Vec::from_iter((0..100).map(|_| Quota::new(Arc::new(Share::new(None)))));
        for quota in &quotas {
            rounds.charge(quota, slice, Main);
            assert!((0..2).all(|_| rounds.enter(quota, Work::New, Main).is_some()));
        }
        let mut unserved = quotas.clone();
        for _ in 0..30 {
            rounds.end_pass(Main);
            let released = unserved.extract_if(.., |quota| quota.waiting() < 2);
            assert!(
                released
                    .inspect(|quota| rounds.charge(quota, slice, Main))
                    .count()
                    <= 10
            );
        }
        assert!(quotas.iter().all(|quota| quota.waiting() == 1));
    }

    #[test]
    fn weights_hold_across_pools_and_the_faster_pool_sleeps() {
        let (rounds, slice) = (Rounds::new(1), Duration::from_micros(20));
        let mut loads = [(100, Main), (900, Overflow)].map(|(weight, pool)| {
            let quota = Quota::new(Arc::new(Share::new(Some(weight))));
            rounds.charge(&quota, slice, pool);
            let waits =
                Vec::from_iter((0..50).filter_map(|_| rounds.enter(&quota, Work::New, pool)));
            (quota, pool, waits, false)
        });
        let (mut served, mut passes) = ([0u32; 2], [0u32; 2]);
        // The main pool could make ten passes for each of the other's.
        for index in (0..11_000).map(|step| usize::from(step % 11 == 0)) {
            let (quota, pool, waits, continues) = &mut loads[index];
            if !*continues && rounds.due[index].notified().now_or_never().is_none() {
                continue;
            }
            passes[index] += 1;
            *continues = rounds.end_pass(*pool);
            for mut wait in std::mem::take(waits) {
                let mut is_released = wait.try_recv().is_ok();
                while is_released {
                    rounds.charge(quota, slice, *pool);
                    served[index] += 1;
                    if let Some(next) = rounds.enter(quota, Work::New, *pool) {
                        (wait, is_released) = (next, false);
                    }
                }
                waits.push(wait);
            }
        }
        assert!(served[1] > 10_000, "{served:?}");
        assert!((8..=10).contains(&(served[1] / served[0])), "{served:?}");
        assert!(passes[0] <= 3 * passes[1], "{passes:?}");
    }

    #[tokio::test]
    async fn a_sole_container_with_a_short_backlog_does_not_wait() {
        let (totals, _) = flood(&[(100, 8, 10)]).await;
        // Only until the first round.
        assert!(totals[0].waits.get() < 16, "{}", totals[0].waits.get());
    }

    #[test]
    fn an_idle_container_yields_its_share_and_saves_nothing() {
        let balance = |weight, is_active| Balance {
            weight,
            is_active,
            ..Balance::default()
        };
        let mut balances = [balance(10, true), balance(990, false)];
        assert!(refill(&mut balances, 1000));
        assert_eq!(balances.map(|balance| balance.left), [10, 990]);
        for _ in 0..10 {
            assert!(refill(&mut balances, 1000));
        }
        assert_eq!(balances.map(|balance| balance.left), [1000, 990]);
    }
}
