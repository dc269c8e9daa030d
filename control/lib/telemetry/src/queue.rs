//! The queue between requests and an exporter. Adding to it never waits for the collector.

use crate::Source;
use crate::config::Signal;
use crate::tally::{Loss, Tally};
use opentelemetry_sdk::Resource;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::Notify;

/// A span or log line.
pub(crate) trait Record: Clone + Send + 'static {
    /// What counts toward the queue's limit in bytes.
    fn bytes(&self) -> usize;

    /// Encodes an export request. Requests can be concatenated, because protobuf merges their repeated fields.
    fn encode(resource: &Resource, records: Vec<Self>) -> Vec<u8>;
}

/// Wakes and stops the exporter.
#[derive(Default)]
pub(crate) struct Control {
    pub(crate) wake: Notify,
    closed: AtomicBool,
}

impl Control {
    pub(crate) fn close(&self) {
        self.closed.store(true, Ordering::SeqCst);
        self.wake.notify_one();
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.closed.load(Ordering::SeqCst)
    }

    pub(crate) async fn closed(&self) {
        while !self.is_closed() {
            self.wake.notified().await;
        }
    }
}

struct Waiting<T> {
    records: VecDeque<(Source, T)>,
    bytes: usize,
}

pub(crate) struct Queue<T> {
    waiting: Mutex<Waiting<T>>,
    pub(crate) tally: Tally,
    pub(crate) signal: Signal,
    pub(crate) control: Control,
}

impl<T: Record> Queue<T> {
    pub(crate) fn new(signal: &Signal) -> Self {
        let records = VecDeque::new();
        Self {
            waiting: Mutex::new(Waiting { records, bytes: 0 }),
            tally: Tally::new(signal.name),
            signal: signal.clone(),
            control: Control::default(),
        }
    }

    /// Drops the record if the queue is full.
    pub(crate) fn push(&self, source: Source, record: T) {
        let mut waiting = self.waiting.lock();
        let bytes = waiting.bytes + record.bytes();
        if waiting.records.len() >= self.signal.queue_max || bytes > self.signal.queue_bytes_max {
            drop(waiting);
            let cause = "they are produced faster than the collector accepts them";
            return self.tally.lost(Loss::QueueFull, 1, cause);
        }
        waiting.records.push_back((source, record));
        waiting.bytes = bytes;
        let has_batch = waiting.records.len() == self.signal.batch_max;
        drop(waiting);
        if has_batch {
            self.control.wake.notify_one();
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.waiting.lock().records.len()
    }

    pub(crate) fn take_batch(&self) -> Vec<(Source, T)> {
        let mut waiting = self.waiting.lock();
        let length = waiting.records.len().min(self.signal.batch_max);
        let batch: Vec<_> = waiting.records.drain(..length).collect();
        waiting.bytes -= batch.iter().map(|(_, one)| one.bytes()).sum::<usize>();
        if waiting.records.is_empty() {
            waiting.records.shrink_to(2 * self.signal.batch_max);
        }
        batch
    }
}
