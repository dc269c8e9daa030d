//! Assembles a control plane from the store, the API server, the controllers and the services beside them.
//!
//! | Module | Responsibility |
//! | --- | --- |
//! | [`server`] | A member of a cluster: joining, its store and peers, its node's process, backups and retirement |
//! | `plane` | What `euston server` and `euston dev` share: the API's port, and the components that run on the leader |
//! | [`certificate`], [`encryption`], [`acme`] | Certificates and keys, and their routes |
//! | `library_routes` | The routes for joining, members, heartbeats, compiled code and image blobs |

// The interface is for this workspace, and is not covered by the compatibility promise.
#![doc(hidden)]

pub mod acme;
pub mod certificate;
pub mod encryption;
mod library_routes;
mod plane;
pub mod releases;
pub mod server;

pub use plane::{Config, Parts, Pki, Plane, open_registry};
