//! The kubelet: runs the pods that are bound to this node.
//!
//! It decides what runs and when, and prepares images, files and environments. `euston_runtime` runs the containers. A
//! module imports only those in lower rows, and [`Agent::start`] gives each task the handles that it needs.
//!
//! | Modules | Responsibility |
//! | --- | --- |
//! | [`start`] | Creates the parts below and spawns their tasks |
//! | [`handover`] | The change from one process of the node to the next |
//! | [`agent`] | The handle of a running agent, and its stop |
//! | [`server`], [`checkpoint`], [`pressure`], [`shutdown`], [`hollow`] | The node's API; state on disk for a start without the control plane; node-pressure eviction; the graceful stop; simulated nodes |
//! | [`manager`] | Runs a worker for each pod |
//! | [`worker`] | One task per pod, which performs the actions that [`pod`] plans |
//! | [`launch`], [`hooks`] | Prepares and starts containers and warm standbys; probes and lifecycle hooks |
//! | [`network`], [`standby`], [`events`] | Network configuration and the transport between nodes; which pods can have a warm standby; the link to the event dispatcher |
//! | [`node`], [`streams`], [`informers`] | The Node object and its lease; standard streams; cached API objects |
//! | [`images`] | Pulls, stores and compiles images |
//! | [`volumes`] | Volumes and their contents |
//! | [`mod@env`] | Environment variables, the downward API, `/etc/hosts` |
//! | [`configs`] | ConfigMaps and Secrets |
//! | [`heartbeat`], [`allocations`] | Heartbeats and fencing; the resource requests of pods |
//! | [`config`], [`addresses`], [`clock`], [`succession`] | The agent's settings; pod addresses; time; the state of a handover |
//! | [`eviction`], [`metrics`], [`logs`], [`capabilities`] | Eviction decisions; metric formats; container logs; the policies of namespaces |
//! | [`pod`], [`health`], [`status_writer`], [`checkpoint_queue`], [`layout`] | The pod lifecycle as pure functions; node conditions; pod statuses; pending checkpoint records; paths |

mod addresses;
mod agent;
mod allocations;
mod capabilities;
mod checkpoint;
mod checkpoint_queue;
mod clock;
mod compat;
mod config;
mod configs;
mod env;
mod events;
mod eviction;
mod handover;
mod health;
mod heartbeat;
mod hollow;
mod hooks;
mod images;
mod informers;
mod launch;
mod layout;
mod logs;
mod manager;
mod metrics;
mod network;
mod node;
mod pod;
mod pressure;
mod server;
mod shutdown;
mod standby;
mod start;
mod status_writer;
mod streams;
mod succession;
mod volumes;
mod worker;

pub use agent::Agent;
pub use compat::*;
pub use config::{AgentConfig, AgentError, Capacity, Heartbeat};
pub use euston_network::{ListenPort, SocketKey, SocketStore};
pub use euston_runtime::compose_spin_component;
pub use eviction::threshold::{BadThreshold, EvictionThresholds};
pub use handover::{HandoverStep, preload};
pub use hollow::{HollowConfig, HollowNodes, TAINT as HOLLOW_TAINT};
pub use succession::{Predecessor, Supervision};

#[doc(hidden)]
pub mod internal {
    pub use crate::pod::desired::OWN_SOCKET;
    pub use crate::volumes::claims::set_accessible_host_paths;
}
