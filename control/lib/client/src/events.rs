//! Records core/v1 Events without blocking the caller.

use std::sync::Arc;
use std::time::{Duration, Instant};

use ahash::HashMap;
use futures::StreamExt;
use k8s_openapi::api::core::v1::{Event, ObjectReference};
use kube::api::{Patch, PatchParams, PostParams};
use kube::{Client, Resource};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tracing::{debug, warn};

use crate::api::Api;
use crate::errors;
use crate::event_log::{EventLog, Occurrence, Write};
use crate::round_robin::RoundRobin;

/// Queued occurrences of either type: about 4 MB. Beyond this the oldest of the busiest namespace is
/// dropped and counted, because Events are best effort.
const QUEUE_MAX: usize = 8192;

/// Writes in flight. Few, so that Events do not compete with other requests.
const WRITES_MAX: usize = 4;

/// Occurrences taken from the queue at a time, warnings first. A larger backlog indicates a burst,
/// such as a thousand pods starting. Events are then written one by one, each followed by a pause
/// as long as the write, up to [`PAUSE_MOST`].
const ROUND_MAX: usize = 128;
const PAUSE_MOST: Duration = Duration::from_millis(100);

/// The timeout of one write.
const WRITE_MOST: Duration = Duration::from_secs(10);
const TRIES: u32 = 3;

/// Kubernetes' bound on the length of an event's message, in bytes.
const MESSAGE_BYTES_MAX: usize = 1024;

/// The two kinds of Event that `kubectl describe` shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EventType {
    /// Something went as it should.
    Normal,
    /// Something that a person may have to look at.
    Warning,
}

impl EventType {
    fn as_str(self) -> &'static str {
        match self {
            Self::Normal => "Normal",
            Self::Warning => "Warning",
        }
    }
}

/// What an Event about `object` refers to.
#[must_use]
pub fn reference<K: Resource<DynamicType = ()>>(object: &K) -> ObjectReference {
    let meta = object.meta();
    ObjectReference {
        api_version: Some(K::api_version(&()).into_owned()),
        kind: Some(K::kind(&()).into_owned()),
        name: meta.name.clone(),
        namespace: meta.namespace.clone(),
        uid: meta.uid.clone(),
        resource_version: meta.resource_version.clone(),
        field_path: None,
    }
}

#[derive(Default)]
struct Queue {
    warnings: RoundRobin<Occurrence>,
    /// All others.
    waiting: RoundRobin<Occurrence>,
    dropped: u64,
    closed: bool,
}

impl Queue {
    fn push(&mut self, occurrence: Occurrence, type_: EventType) {
        let queue = match type_ {
            EventType::Warning => &mut self.warnings,
            EventType::Normal => &mut self.waiting,
        };
        if queue.len() >= QUEUE_MAX {
            queue.evict();
            self.dropped += 1;
        }
        let namespace = occurrence.about.namespace.as_deref().map(Arc::from);
        queue.push(namespace, occurrence);
    }

    fn take(&mut self) -> Vec<Occurrence> {
        let next = || self.warnings.pop().or_else(|| self.waiting.pop());
        std::iter::from_fn(next).take(ROUND_MAX).collect()
    }
}

#[derive(Default)]
struct Shared {
    queue: Mutex<Queue>,
    wake: Notify,
}

struct Handle(Arc<Shared>);

impl Drop for Handle {
    fn drop(&mut self) {
        self.0.queue.lock().closed = true;
        self.0.wake.notify_one();
    }
}

/// Records events about objects without blocking. Repeats increment a count, floods are dropped,
/// and an unresponsive server only loses events. Clones share the queue; its task ends once the
/// last clone is dropped and the queue is empty.
#[derive(Clone)]
pub struct EventRecorder {
    handle: Arc<Handle>,
}

impl EventRecorder {
    /// Starts recording as `component` (as `kubectl describe` names it under "From"), on `host` if the
    /// component belongs to a node. Must be called within a tokio runtime.
    #[must_use]
    pub fn new(client: Client, component: &str, host: Option<String>) -> Self {
        let shared = Arc::new(Shared::default());
        tokio::spawn(write_out(
            client,
            shared.clone(),
            EventLog::new(component.to_owned(), host),
        ));
        Self {
            handle: Arc::new(Handle(shared)),
        }
    }

    /// Notes that something happened to the object `about`. `reason` is one CamelCase word,
    /// `message` a sentence for people (cut at 1,024 bytes).
    pub fn event(
        &self,
        about: &ObjectReference,
        type_: EventType,
        reason: &str,
        message: impl Into<String>,
    ) {
        let mut message: String = message.into();
        if message.len() > MESSAGE_BYTES_MAX {
            let mut end = MESSAGE_BYTES_MAX - '…'.len_utf8();
            while !message.is_char_boundary(end) {
                end -= 1;
            }
            message.truncate(end);
            message.push('…');
        }
        let occurrence = Occurrence {
            about: about.clone(),
            type_: type_.as_str(),
            reason: reason.to_owned(),
            message,
            at: euston_clock::now(),
        };
        let shared = &self.handle.0;
        shared.queue.lock().push(occurrence, type_);
        shared.wake.notify_one();
    }
}

async fn write_out(client: Client, shared: Arc<Shared>, mut log: EventLog) {
    loop {
        let (batch, dropped) = {
            let mut queue = shared.queue.lock();
            let batch = queue.take();
            if batch.is_empty() && queue.closed {
                return;
            }
            // Report dropped events once the burst is over.
            let over = batch.len() < ROUND_MAX;
            let dropped = if over {
                std::mem::take(&mut queue.dropped)
            } else {
                0
            };
            (batch, dropped)
        };
        if dropped > 0 {
            warn!(
                dropped,
                "events were recorded faster than the API took them; the oldest were dropped"
            );
        }
        if batch.is_empty() {
            shared.wake.notified().await;
            continue;
        }
        let many = batch.len() == ROUND_MAX;
        // One write per Event object, with its newest count.
        let mut writes: HashMap<String, Write> = HashMap::default();
        for occurrence in batch {
            if let Some(write) = log.record(occurrence) {
                let name = write.event.metadata.name.clone().unwrap_or_default();
                let new = write.new || writes.get(&name).is_some_and(|earlier| earlier.new);
                writes.insert(name, Write { new, ..write });
            }
        }
        let at_once = if many { 1 } else { WRITES_MAX };
        futures::stream::iter(writes.into_values())
            .for_each_concurrent(at_once, |write| {
                let sent = send(client.clone(), write);
                async move {
                    let begun = Instant::now();
                    sent.await;
                    if many {
                        tokio::time::sleep(begun.elapsed().min(PAUSE_MOST)).await;
                    }
                }
            })
            .await;
    }
}

async fn send(client: Client, write: Write) {
    let api: Api<Event> = Api::namespaced(
        client,
        write
            .event
            .metadata
            .namespace
            .as_deref()
            .unwrap_or("default"),
    );
    let name = write.event.metadata.name.as_deref().unwrap_or_default();
    let mut create = write.new;
    for attempt in 1..=TRIES {
        let call = async {
            if create {
                api.create(&PostParams::default(), &write.event).await
            } else {
                let patch = serde_json::json!({
                    "count": write.event.count,
                    "lastTimestamp": write.event.last_timestamp,
                    "message": write.event.message,
                });
                api.patch(name, &PatchParams::default(), &Patch::Merge(patch))
                    .await
            }
        };
        let error = match tokio::time::timeout(WRITE_MOST, call).await {
            Ok(Ok(_)) => return,
            Ok(Err(error)) if create && errors::is_already_exists(&error) => return,
            // The Event has expired, so create it again.
            Ok(Err(error)) if !create && errors::is_not_found(&error) => {
                create = true;
                continue;
            }
            Ok(Err(error)) if !errors::outcome_unknown(&error) => {
                debug!(event = name, reason = write.event.reason, %error, "the API refused an event");
                return;
            }
            Ok(Err(error)) => error.to_string(),
            Err(_elapsed) => format!("no response within {WRITE_MOST:?}"),
        };
        debug!(
            event = name,
            reason = write.event.reason,
            attempt,
            error,
            "cannot write an event"
        );
        tokio::time::sleep(Duration::from_millis(100) * attempt).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warnings_go_first_and_the_oldest_are_dropped() {
        let mut queue = Queue::default();
        let mut push = |type_: EventType, message: usize| {
            let occurrence = Occurrence {
                about: ObjectReference::default(),
                type_: type_.as_str(),
                reason: "Tested".to_owned(),
                message: message.to_string(),
                at: jiff::Timestamp::UNIX_EPOCH,
            };
            queue.push(occurrence, type_);
        };
        (0..QUEUE_MAX + 3).for_each(|n| push(EventType::Normal, n));
        (0..2).for_each(|n| push(EventType::Warning, n));
        assert_eq!(queue.dropped, 3);
        let round = queue.take();
        assert_eq!(round.len(), ROUND_MAX);
        let messages: Vec<&str> = round.iter().map(|o| &*o.message).take(4).collect();
        assert_eq!(messages, ["0", "1", "3", "4"]);
        let mut rest = 0;
        while !queue.take().is_empty() {
            rest += 1;
        }
        assert_eq!(rest, QUEUE_MAX / ROUND_MAX);
    }
}
