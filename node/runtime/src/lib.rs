//! The container runtime, in the role of the CRI: it starts an application in sandboxes, runs commands in it, stops it
//! and reports its usage. The agent decides what runs and when, and prepares images, files and environments.
//!
//! An [`ApplicationImage`] is one or more components with their triggers. A plain component is an application with one
//! component and one trigger. [`ContainerRuntime::start`] turns an image into a running [`Application`].
//!
//! A module imports only those in lower rows.
//!
//! | Modules | Responsibility |
//! | --- | --- |
//! | `start` | The entry point, for pods and warm standbys |
//! | `application` | The handle of a running application |
//! | `listener`, `spin`, `standalone` | HTTP requests from the pod network; what the components get, with and without a manifest |
//! | `plan` | The components and triggers that are about to start |
//! | `triggers`, `config` | The running side of each trigger type; the arguments of a start |
//! | `backends`, `host`, `image` | Which backends the allowed capabilities yield; their implementations; an application's code |
//! | `deliveries`, `first_calls`, `site` | The mark and the paths of event deliveries; outcomes for the rollout check; static sites |
//! | `capabilities`, `annotations`, `fencing`, `response`, `error` | Namespace policies; limits from annotations; suspended pods; responses to failed requests |
//! | [`disk`] | File I/O |

mod annotations;
mod application;
mod backends;
mod capabilities;
mod config;
mod deliveries;
pub mod disk;
mod error;
mod fencing;
mod first_calls;
mod host;
mod image;
mod listener;
mod plan;
mod response;
mod site;
mod spin;
mod standalone;
mod start;
mod triggers;

pub use annotations::Limits;
pub use application::Application;
pub use capabilities::{CapabilityPolicies, Confinement};
pub use config::{ContainerConfig, Process, Resources, Role};
pub use error::{ExecError, StartError};
pub use euston_spin::schedule;
pub use host::blobs::ReplicatedBlobs;
pub use host::data_log::DataLogClient;
pub use image::{ApplicationImage, ComponentImage, StandbyNeeds, compose_spin_component};
pub use listener::Listener;
#[doc(hidden)]
pub use site::{Site, SiteIndex};
pub use start::ContainerRuntime;
#[doc(hidden)]
pub use triggers::connection::TriggerStatus;
