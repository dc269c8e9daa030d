//! Events and messages between applications: what the dispatcher on the leader, the controllers and the nodes have in common.
//!
//! | Module | Content |
//! | --- | --- |
//! | [`config`] | What the controllers tell the dispatcher, and what it reports |
//! | [`link`] | The connection from the dispatcher to each node |
//! | [`messaging`] | Subjects and frames of `wasmcloud:messaging` |
//! | [`outbox`], [`idempotency`] | Events of SQL transactions; keys that make a publish repeatable |
//! | `event`, `filter` | CloudEvents and their HTTP binding; the filters of Triggers |
//! | `refusal` | Why an event was not accepted |

pub mod config;
mod event;
mod filter;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzz;
#[doc(hidden)]
pub mod idempotency;
pub mod link;
pub mod messaging;
#[doc(hidden)]
pub mod outbox;
mod refusal;

pub use event::{EVENT_BYTES_MAX, Event, InvalidEvent, MESSAGE_BYTES_MAX};
pub use filter::Filter;
pub use refusal::{Refusal, RefusalKind};

/// The extension attribute that delays an event's delivery: seconds, or a duration such as `1h30m`. The Broker removes it.
pub const DELAY_ATTRIBUTE: &str = "eustondelay";

/// The host of every Broker's URL, whose path is `/NAMESPACE/NAME`. Knative's default Broker has the same one.
pub const BROKER_HOST: &str = "broker-ingress.knative-eventing.svc.cluster.local";
