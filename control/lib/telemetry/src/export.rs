//! The thread that sends one signal's batches. It has its own runtime, so a collector cannot delay any other task.

use crate::client::Client;
use crate::config::Pairs;
use crate::outcome::Outcome;
use crate::queue::{Control, Queue, Record};
use crate::tally::{Loss, Warning};
use crate::{Error, Source};
use bytes::Bytes;
use euston_retry::Policy;
use std::collections::HashMap;
use std::sync::mpsc;
use std::time::{Duration, Instant};
use tokio::time::timeout;

/// Holds a batch for at least 5 minutes. The bound keeps a batch that the collector never takes from blocking all later ones.
const RETRIES: Policy = Policy {
    attempts: 38,
    first: Duration::from_millis(500),
    max: Duration::from_secs(20),
    max_retry_after: Duration::from_secs(60 * 60),
};

/// Stops an exporter, and disconnects when its thread has ended.
pub(crate) type Running = (&'static Control, mpsc::Receiver<()>);

pub(crate) fn failed(error: impl std::fmt::Display) -> Error {
    Error(format!("cannot start the OTLP exporter: {error}"))
}

pub(crate) fn spawn<T: Record>(
    queue: &'static Queue<T>,
    client: Client,
    resource: &Pairs,
) -> Result<Running, Error> {
    let (running, ended) = mpsc::sync_channel(0);
    let resource = resource.clone();
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = runtime.enable_all().build().map_err(failed)?;
    let thread = std::thread::Builder::new().name(format!("otlp-{}", queue.signal.name));
    let run = move || {
        runtime.block_on(Exporter::new(queue, client, RETRIES).run(&resource));
        drop(running);
    };
    thread.spawn(run).map_err(failed)?;
    Ok((&queue.control, ended))
}

struct Exporter<'a, T> {
    queue: &'a Queue<T>,
    client: Client,
    retries: Policy,
    unavailable: Warning,
    advice: Warning,
    /// The last message in the log says that records are being held.
    reported_unavailable: bool,
}

impl<'a, T: Record> Exporter<'a, T> {
    fn new(queue: &'a Queue<T>, client: Client, retries: Policy) -> Self {
        Self {
            queue,
            client,
            retries,
            unavailable: Warning::default(),
            advice: Warning::default(),
            reported_unavailable: false,
        }
    }

    /// Ends when the queue is closed, and either empty or without a collector.
    async fn run(mut self, process: &Pairs) {
        let queue = self.queue;
        loop {
            if !queue.control.is_closed() && queue.len() < queue.signal.batch_max {
                let _ = timeout(queue.signal.delay, queue.control.wake.notified()).await;
            }
            let is_closed = queue.control.is_closed();
            let batch = queue.take_batch();
            let count = batch.len() as u64;
            match (count, is_closed) {
                (0, true) => return,
                (0, false) => continue,
                _ => {}
            }
            match self.deliver(encode(process, batch)).await {
                Outcome::Accepted { rejected, message } => self.accepted(count, rejected, &message),
                Outcome::Unavailable { cause, .. } if queue.control.is_closed() => {
                    let count = count + queue.len() as u64;
                    return queue.tally.lost(Loss::ExportFailed, count, &cause);
                }
                Outcome::Unavailable { cause, .. } | Outcome::Refused(cause) => {
                    queue.tally.lost(Loss::ExportFailed, count, &cause);
                }
            }
        }
    }

    /// Repeats a request while the collector is unavailable, and returns the last outcome.
    async fn deliver(&mut self, body: Bytes) -> Outcome {
        let (control, signal) = (&self.queue.control, &self.queue.signal);
        let mut attempts = self.retries.start();
        loop {
            let outcome = self.client.send(body.clone()).await;
            let Outcome::Unavailable { cause, retry_after } = &outcome else {
                return outcome;
            };
            if control.is_closed() {
                return outcome;
            }
            if self.unavailable.is_due(Instant::now()) {
                let (name, endpoint) = (signal.name, &signal.endpoint);
                tracing::warn!(
                    endpoint,
                    cause,
                    "cannot export {name}; holding them to retry"
                );
                self.reported_unavailable = true;
            }
            let requested = retry_after.map(|wait| wait.min(self.retries.max_retry_after));
            let delay = attempts.next_delay(requested);
            // The requested wait also applies to the next batch. Shutdown ends a back-off with a last attempt, but only if no wait
            // was requested.
            let wait = delay.or(requested).unwrap_or_default();
            let is_closed = timeout(wait, control.closed()).await.is_ok();
            if delay.is_none() || (is_closed && requested.is_some()) {
                return outcome;
            }
        }
    }

    fn accepted(&mut self, count: u64, rejected: u64, message: &str) {
        let (tally, name) = (&self.queue.tally, self.queue.signal.name);
        if std::mem::take(&mut self.reported_unavailable) {
            tracing::info!("the export of {name} has resumed");
        }
        let rejected = rejected.min(count);
        if rejected > 0 {
            tally.lost(Loss::Rejected, rejected, message);
        } else if !message.is_empty() && self.advice.is_due(Instant::now()) {
            tracing::warn!(
                warning = message,
                "the collector accepted {name} with a warning"
            );
        }
        tally.exported(count - rejected);
    }
}

/// One request, with a resource for each source.
fn encode<T: Record>(process: &Pairs, batch: Vec<(Source, T)>) -> Bytes {
    let mut by_source: HashMap<Source, Vec<T>> = HashMap::new();
    for (source, record) in batch {
        by_source.entry(source).or_default().push(record);
    }
    let mut body = Vec::new();
    for (source, records) in by_source {
        body.extend(T::encode(&source.resource(process), records));
    }
    body.into()
}

#[cfg(test)]
mod tests;
