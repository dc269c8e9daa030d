//! The gateway: routes HTTP from outside to Services, by the [model](euston_gateway::model) of Ingresses and routes. Every
//! node runs one, and all are equivalent.
//!
//! - [`entry`] prepares a rule, [`host`] merges the rules of a host, and [`routes`] matches a request, without I/O.
//!   [`ingress`] has the released views of them.
//! - [`path`] normalises paths, and [`restriction`] recognises every spelling of a restricted one.
//!   [`detached`] has the protections of rules that are not served.
//! - [`certs`] selects certificates by SNI.
//! - [`client`] identifies a client, also behind a proxy that uses headers or the [`proxy_protocol`].
//! - [`forward`] converts requests and responses between clients and pods. For a rule with more than a backend,
//!   [`pipeline`] runs each [`guard`] and [`filter`] around that, and writes the [`access_log`].
//! - [`rewritten`] keeps a site's files under their own protections.
//! - [`listen`] owns the ports and connections, and [`sockets`] opens those of Gateways.
//!
//! Rules and certificates are looked up for each request and each handshake, so a change closes no
//! connection.

mod access_log;
mod certs;
mod client;
mod detached;
mod entry;
mod filter;
mod forward;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzz;
mod guard;
mod host;
mod ingress;
mod listen;
mod path;
mod pipeline;
mod proxy_protocol;
mod restriction;
mod rewritten;
mod routes;
mod sockets;
#[cfg(test)]
mod tests;

pub use access_log::AccessLog;
pub use certs::{BadCertificate, CertificateSlot, Certificates};
pub use guard::PasswordSlot;
pub use ingress::{Backend, FORCE_TLS, IngressDef, Route};
pub use listen::{Gateway, GatewayConfig, ListenPort};
pub use restriction::ExactPaths;
pub use routes::{RouteKey, Routes, update_routes};
pub use sockets::Sockets;
