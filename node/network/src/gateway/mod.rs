//! The gateway: routes HTTP from outside to Services according to Ingresses. Every node runs one,
//! and all are equivalent.
//!
//! - [`routes`] matches a request to an Ingress path, without I/O.
//! - [`certs`] selects certificates by SNI.
//! - [`forward`] converts requests and responses between clients and pods.
//! - [`listen`] owns the ports and connections.
//!
//! Rules and certificates are looked up for each request and each handshake, so a change closes no
//! connection.

mod certs;
mod forward;
mod listen;
mod routes;
#[cfg(test)]
mod tests;

pub use certs::{BadCertificate, Certificates};
pub use listen::{Gateway, GatewayConfig, ListenPort};
pub use routes::{Backend, FORCE_TLS, IngressDef, Route, Routes};
