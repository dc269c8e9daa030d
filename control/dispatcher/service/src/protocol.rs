//! The routes between `euston event` and a server.

use std::time::Duration;

use euston_events::config::{Kind, Name, SubscriptionKey};
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// A response header: the idempotency key was known, so the event was discarded.
pub const DUPLICATE: &str = "euston-duplicate";
/// The most dead letters in one list.
pub const LIST_MAX: u64 = 1000;
/// A tail has a line break after this time without an event.
pub const KEEP_ALIVE: Duration = Duration::from_secs(5);

/// `POST` takes a CloudEvent. `GET` streams one [`TailLine`] per line.
pub fn events_path(broker: &Name) -> String {
    format!("/euston/v1/brokers/{broker}/events")
}

/// `GET` lists dead letters, `DELETE` deletes them, and `POST` to `/replay` below it moves them to the backlog.
pub fn dead_letters_path(key: &SubscriptionKey) -> String {
    let (_, resource) = resource(key.kind);
    format!("/euston/v1/{resource}/{}/deadletters", key.name)
}

/// `DELETE` purges the backlog.
pub fn backlog_path(key: &SubscriptionKey) -> String {
    let (_, resource) = resource(key.kind);
    format!("/euston/v1/{resource}/{}/backlog", key.name)
}

/// The API group and the resource.
pub fn resource(kind: Kind) -> (&'static str, &'static str) {
    match kind {
        Kind::Trigger => ("eventing.knative.dev", "triggers"),
        Kind::PingSource => ("sources.knative.dev", "pingsources"),
    }
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum TailLine {
    /// In the JSON format of CloudEvents.
    Event(Value),
    /// The number of events that the reader was too slow for.
    Skipped(u64),
}
