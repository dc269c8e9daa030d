//! The queue and the open exchanges of a resident container.

use super::exchange::{Exchange, Queued};
use super::throughput::Throughput;
use crate::error::HandleError;
use crate::host::process::Notifier;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;
use tokio::time::Instant;

/// The token that reports a request. The IDs of exchanges follow it.
const ACCEPT: u32 = 0x2000_0000;
const IDS: u32 = 0x1fff_ffff;

#[derive(Default)]
pub(super) struct State {
    exchanges: BTreeMap<u32, Box<Exchange>>,
    /// The gate bounds it.
    queue: VecDeque<(u32, Queued)>,
    /// Those that listen.
    workers: Vec<WorkerState>,
    throughput: Throughput,
    sequence: u32,
    next_scan: Option<Instant>,
    is_closed: bool,
}

struct WorkerState {
    notifier: Notifier,
    /// Its last `accept` found nothing.
    awaits_request: bool,
    /// The first arrival or cancellation since its last call.
    needed_since: Option<Instant>,
}

pub(super) struct Scan {
    pub(super) timed_out: usize,
    pub(super) is_unresponsive: bool,
    pub(super) next: Option<Instant>,
}

impl State {
    pub(super) fn add_worker(&mut self, notifier: Notifier) -> usize {
        self.workers.push(WorkerState {
            notifier,
            awaits_request: false,
            needed_since: None,
        });
        self.workers.len() - 1
    }

    pub(super) fn queued(&self) -> usize {
        self.queue.len()
    }

    /// The responses that a worker may collect before their callers are woken. As many requests remain for it meanwhile.
    pub(super) fn deferred_max(&self) -> usize {
        (self.queue.len() / self.workers.len().max(1)).min(self.throughput.batch_size())
    }

    /// Whether requests wait while a worker handles one that its client has not abandoned.
    pub(super) fn is_occupied(&self) -> bool {
        let mut accepted = self.exchanges.values().filter(|one| one.worker.is_some());
        !self.queue.is_empty() && accepted.any(|one| !one.is_probe && !one.response.is_cancelled())
    }

    /// Returns the exchange's ID, and whether its deadline precedes the next scan.
    pub(super) fn push(
        &mut self,
        exchange: Exchange,
        mut queued: Queued,
        may_batch: bool,
    ) -> Option<(u32, bool)> {
        if self.is_closed {
            return None;
        }
        let now = Instant::now();
        self.throughput.advance(now);
        if may_batch && self.queue.len() < self.throughput.batch_size() {
            queued.start = None;
        }
        let id = loop {
            self.sequence = self.sequence % IDS + 1;
            if !self.exchanges.contains_key(&(ACCEPT + self.sequence)) {
                break ACCEPT + self.sequence;
            }
        };
        match exchange.is_probe {
            true => self.queue.push_front((id, queued)),
            false => self.queue.push_back((id, queued)),
        }
        let is_earliest = self.next_scan.is_none_or(|next| exchange.deadline < next);
        if is_earliest {
            self.next_scan = Some(exchange.deadline);
        }
        self.exchanges.insert(id, Box::new(exchange));
        // All are told, because any of them may have blocked since its last `accept`.
        for worker in &mut self.workers {
            worker.needed_since.get_or_insert(now);
            if std::mem::take(&mut worker.awaits_request) {
                worker.notifier.report(ACCEPT);
            }
        }
        Some((id, is_earliest))
    }

    pub(super) fn withdraw(&mut self, id: u32) {
        if let Some(index) = self.queue.iter().position(|(other, _)| *other == id) {
            self.queue.remove(index);
            self.exchanges.remove(&id);
        }
    }

    pub(super) fn accept(&mut self, worker: usize) -> Option<(u32, Queued, &mut Exchange)> {
        let own = self.workers.get_mut(worker)?;
        own.needed_since = None;
        own.awaits_request |= self.queue.is_empty();
        let (id, queued) = self.queue.pop_front()?;
        let exchange = self.exchanges.get_mut(&id)?;
        exchange.worker = Some(worker);
        Some((id, queued, exchange))
    }

    /// An exchange that the worker has accepted.
    pub(super) fn get(&mut self, worker: usize, id: u32) -> Option<&mut Exchange> {
        self.workers.get_mut(worker)?.needed_since = None;
        let exchange = self.exchanges.get_mut(&id)?;
        (exchange.worker == Some(worker)).then_some(exchange)
    }

    pub(super) fn remove(&mut self, worker: usize, id: u32) -> Option<Box<Exchange>> {
        self.get(worker, id)?;
        self.throughput.record_finish();
        self.exchanges.remove(&id)
    }

    /// Cancels overdue exchanges, and looks for a worker that was needed more than `patience` ago.
    pub(super) fn scan(
        &mut self,
        now: Instant,
        late: &HandleError,
        patience: Duration,
        is_paused: bool,
    ) -> Scan {
        let mut timed_out = 0;
        for (id, exchange) in self.exchanges.extract_if(.., |_, one| one.deadline <= now) {
            timed_out += usize::from(exchange.response.fail(late));
            match exchange
                .worker
                .and_then(|index| self.workers.get_mut(index))
            {
                Some(worker) => {
                    worker.needed_since.get_or_insert(now);
                    worker.notifier.report(id);
                }
                None => self.queue.retain(|(other, _)| *other != id),
            }
        }
        for worker in self.workers.iter_mut().filter(|_| is_paused) {
            worker.needed_since = None;
        }
        let needed = self.workers.iter().filter_map(|one| one.needed_since).min();
        let stall = needed.and_then(|since| since.checked_add(patience));
        let deadlines = self.exchanges.values().map(|one| one.deadline);
        self.next_scan = deadlines.chain(stall).min();
        Scan {
            timed_out,
            is_unresponsive: stall.is_some_and(|at| at <= now),
            next: self.next_scan,
        }
    }

    pub(super) fn close(&mut self, error: &HandleError) {
        self.is_closed = true;
        self.queue.clear();
        for exchange in std::mem::take(&mut self.exchanges).into_values() {
            exchange.response.fail(match exchange.worker {
                Some(_) => error,
                None => &HandleError::Stopped,
            });
        }
    }
}
