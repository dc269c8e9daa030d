//! A node's end of the link to the event dispatcher: it publishes the events of its pods, and performs deliveries.
//!
//! | Module | Responsibility |
//! | --- | --- |
//! | `serve` | [`Events`]: runs each link |
//! | `ingress`, `deliver` | Requests to Brokers; requests to subscribers |
//! | `links` | [`Links`]: the open links, and the publishes that wait on them |
//! | `budget`, `node` | Limits memory per namespace; what the agent knows |

mod budget;
mod deliver;
mod ingress;
mod links;
mod node;
mod serve;

pub use links::{Links, Messaging};
pub use node::Node;
pub use serve::Events;
