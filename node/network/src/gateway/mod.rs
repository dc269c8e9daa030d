//! The gateway: routes HTTP from outside to Services according to Ingresses. Every node runs one,
//! and all are equivalent.
//!
//! - [`ingress`] translates an Ingress, [`host`] merges the rules of a host, and [`routes`] matches a request, without I/O.
//! - [`path`] normalises paths, and [`restriction`] recognises every spelling of a restricted one.
//! - [`certs`] selects certificates by SNI.
//! - [`forward`] converts requests and responses between clients and pods.
//! - [`listen`] owns the ports and connections.
//!
//! Rules and certificates are looked up for each request and each handshake, so a change closes no
//! connection.

mod certs;
mod forward;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzz;
mod host;
mod ingress;
mod listen;
mod path;
mod restriction;
mod routes;
#[cfg(test)]
mod tests;

pub use certs::{BadCertificate, CertificateSlot, Certificates};
pub use ingress::{Backend, FORCE_TLS, IngressDef, Route};
pub use listen::{Gateway, GatewayConfig, ListenPort};
pub use restriction::ExactPaths;
pub use routes::Routes;
