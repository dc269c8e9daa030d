//! The gateway: routes HTTP from outside to Services according to Ingresses. Every node runs one,
//! and all are equivalent.
//!
//! - [`routes`] matches a request to an Ingress path, without I/O.
//! - [`certs`] selects certificates by SNI.
//! - [`forward`] converts requests and responses between clients and pods.
//! - [`listen`] owns the ports and connections; [`timeout_stream`] disconnects stalled clients.
//!
//! Rules and certificates are looked up for each request and each handshake, so a change closes no
//! connection.

mod certs;
mod forward;
mod listen;
mod routes;
#[cfg(test)]
mod tests;
mod timeout_stream;

pub use certs::{BadCertificate, Certificates};
pub(crate) use forward::closing;
pub use listen::{Gateway, GatewayConfig, ListenPort};
pub use routes::{Backend, FORCE_TLS, IngressDef, PortRef, Route, Routes};
pub(crate) use timeout_stream::{TimeoutStream, arriving};
