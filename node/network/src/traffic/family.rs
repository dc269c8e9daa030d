//! A bounded set of series that expire. Updating an existing series takes no lock.

use crate::workload::Workload;
use ahash::RandomState;
use arc_swap::ArcSwap;
use euston_shares::{Permit, Pool, Tenant};
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

type Map<S> = imbl::GenericHashMap<u64, Arc<S>, RandomState, imbl::shared_ptr::DefaultSharedPtr>;

/// Series with labels `L` and `N` counters each, keyed by a hash of their labels.
pub(super) struct Family<L, const N: usize> {
    series: ArcSwap<Map<Series<L, N>>>,
    writer: Mutex<()>,
    room: Pool,
    /// A series is removed when it has not changed for this many marks.
    idle_marks_max: u32,
}

struct Series<L, const N: usize> {
    labels: L,
    counters: [AtomicU64; N],
    marks: Mutex<Marks<N>>,
    _room: Option<Permit>,
}

/// The counters at the last two marks.
struct Marks<const N: usize> {
    older: [u64; N],
    newer: [u64; N],
    idle: u32,
}

/// The start of the period that counts cover.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Since {
    Start,
    OlderMark,
    NewerMark,
}

impl<L, const N: usize> Series<L, N> {
    fn add(&self, amounts: &[(usize, u64)]) {
        for (counter, amount) in amounts {
            self.counters[*counter].fetch_add(*amount, Relaxed);
        }
    }

    fn totals(&self) -> [u64; N] {
        self.counters.each_ref().map(|one| one.load(Relaxed))
    }
}

impl<L: Clone, const N: usize> Family<L, N> {
    /// One namespace may have `series_max` series.
    pub(super) fn new(series_max: usize, idle_marks_max: u32) -> Self {
        Self {
            series: ArcSwap::default(),
            writer: Mutex::default(),
            room: Pool::new(series_max + series_max.div_ceil(7)),
            idle_marks_max,
        }
    }

    /// Adds to counters, given by index. Returns false, and does nothing, if the series is new and the namespace of
    /// `owner` has used its share.
    pub(super) fn add(
        &self,
        key: u64,
        owner: &Workload,
        labels: impl Fn() -> L,
        amounts: &[(usize, u64)],
    ) -> bool {
        let all = self.series.load();
        match all.get(&key) {
            Some(series) => series.add(amounts),
            None => match self
                .room
                .try_acquire(&Tenant::namespace(owner.parts()[0]), 1)
            {
                None => return false,
                room => self.insert(key, labels(), amounts, room),
            },
        }
        true
    }

    /// Adds to the overflow series, which does not count against the limit.
    pub(super) fn overflow(&self, labels: impl Fn() -> L, amounts: &[(usize, u64)]) {
        match self.series.load().get(&0) {
            Some(series) => series.add(amounts),
            None => self.insert(0, labels(), amounts, None),
        }
    }

    #[cold]
    fn insert(&self, key: u64, labels: L, amounts: &[(usize, u64)], room: Option<Permit>) {
        let _writer = self.writer.lock();
        let mut all = Map::clone(&self.series.load());
        let series = all.entry(key).or_insert_with(|| {
            Arc::new(Series {
                _room: room,
                labels,
                counters: [const { AtomicU64::new(0) }; N],
                marks: Mutex::new(Marks {
                    older: [0; N],
                    newer: [0; N],
                    idle: 0,
                }),
            })
        });
        series.add(amounts);
        self.series.store(Arc::new(all));
    }

    /// Advances the window, and removes idle series.
    pub(super) fn mark(&self) {
        let _writer = self.writer.lock();
        let mut all = Map::clone(&self.series.load());
        all.retain(|_, series| {
            let mut marks = series.marks.lock();
            marks.older = std::mem::replace(&mut marks.newer, series.totals());
            marks.idle = match marks.older == marks.newer {
                true => marks.idle + 1,
                false => 0,
            };
            marks.idle < self.idle_marks_max
        });
        self.series.store(Arc::new(all));
    }

    /// The counters that changed in the period.
    pub(super) fn read(&self, since: Since) -> Vec<(L, [u64; N])> {
        let read = |series: &Arc<Series<L, N>>| {
            let before = match since {
                Since::Start => [0; N],
                Since::OlderMark => series.marks.lock().older,
                Since::NewerMark => series.marks.lock().newer,
            };
            let totals = series.totals();
            let values = std::array::from_fn(|at| totals[at].saturating_sub(before[at]));
            (values != [0; N]).then(|| (series.labels.clone(), values))
        };
        self.series.load().values().filter_map(read).collect()
    }
}
