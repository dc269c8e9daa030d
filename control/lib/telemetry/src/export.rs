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

/// Below nginx's default limit. A proxy may close the connection on a larger request before its 413 can be read.
const BODY_BYTES_MAX: usize = 1_000_000;
/// Keeps a collector that responds 413 to everything from getting a request for each record.
const BODY_BYTES_MIN: usize = 16_000;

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
    /// For requests with several records. A 413 lowers it.
    body_bytes_max: usize,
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
            body_bytes_max: BODY_BYTES_MAX,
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
            if batch.is_empty() && is_closed {
                return;
            }
            let (mut rest, mut length) = (&batch[..], batch.len());
            while !rest.is_empty() {
                length = length.min(rest.len());
                let body = encode(process, &rest[..length]);
                let (count, bytes) = (length as u64, body.len());
                if bytes > self.body_bytes_max && length > 1 {
                    length = length.div_ceil(2);
                    continue;
                }
                match self.deliver(body).await {
                    Outcome::Accepted { rejected, message } => {
                        self.accepted(count, rejected, &message)
                    }
                    Outcome::TooLarge(_) if length > 1 && bytes > BODY_BYTES_MIN => {
                        self.body_bytes_max = BODY_BYTES_MIN.max(bytes / 2);
                        continue;
                    }
                    Outcome::Unavailable { cause, .. } if queue.control.is_closed() => {
                        let count = (rest.len() + queue.len()) as u64;
                        return queue.tally.lost(Loss::ExportFailed, count, &cause);
                    }
                    Outcome::Unavailable { cause, .. }
                    | Outcome::Refused(cause)
                    | Outcome::TooLarge(cause) => {
                        queue.tally.lost(Loss::ExportFailed, count, &cause);
                    }
                }
                rest = &rest[length..];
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
fn encode<T: Record>(process: &Pairs, batch: &[(Source, T)]) -> Bytes {
    let mut by_source: HashMap<&Source, Vec<T>> = HashMap::new();
    for (source, record) in batch {
        by_source.entry(source).or_default().push(record.clone());
    }
    let mut body = Vec::new();
    for (source, records) in by_source {
        body.extend(T::encode(&source.resource(process), records));
    }
    body.into()
}

#[cfg(test)]
mod tests;
