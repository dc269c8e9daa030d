//! The scheduler: filter, score, bind.
//!
//! One task owns the cache of nodes and pods and the queue of unscheduled pods. For each pod it
//! runs every [`framework::Filter`] until it has enough feasible nodes, ranks those with every
//! [`framework::Score`], and immediately counts the pod on the best one ("assumes" it). The binding
//! is sent to the API in the background. A decision takes microseconds and does no I/O, so
//! decisions are sequential and never block. Bindings take most of the time and run concurrently.
//!
//! If no node has room for a pod, the scheduler preempts lower-priority pods on the node where that
//! is least disruptive.
//!
//! Stale decisions are fenced: the binding carries the pod's UID, and the API rejects it if the pod
//! is deleted, terminating or already bound.
//!
//! Behaviour follows <https://kubernetes.io/docs/concepts/scheduling-eviction/kube-scheduler/>.

mod bind;
mod cache;
mod compat;
pub mod cycle;
mod default_constraints;
mod evict;
pub mod framework;
pub mod inter_pod;
mod journal;
mod locality;
mod metrics;
mod node;
mod plugins;
mod pod;
mod preempt;
mod profile;
pub mod queue;
mod random;
mod ranking;
mod report;
mod resize;
mod resources;
mod run;
mod settings;
pub mod simulation;
mod storage;
mod topology_counts;
pub mod volumes;

pub use cache::Cache;
pub use compat::company;
pub use metrics::metrics;
pub use node::{NodeFacts, NodeInfo, Usage};
pub use plugins::default_plugins;
pub use pod::PodInfo;
pub use preempt::{Budget, Preemption};
pub use profile::{Profile, ProfileError};
pub use resources::Resources;
pub use run::{Error, Options, run};
