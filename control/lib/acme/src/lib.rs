//! Obtains and renews the certificates of Ingresses through ACME (RFC 8555), with the HTTP-01 challenge.
//!
//! An ordinary API client that runs on the leader. The unit of work is a Secret, because several Ingresses may share one.
//!
//! - `plan` decides whether a Secret needs a new certificate, and `renewal` asks the CA when (RFC 9773).
//! - `record` is the state of an unfinished order with its retry schedule, and `store` keeps it in a Secret.
//! - `controller` follows Ingresses and Secrets, and `attempt` continues the order of one Secret.
//! - `order` has the steps of the protocol, and `account` keeps the cluster's account in a Secret.
//! - `solver` is the temporary Ingress by which every node responds to the challenges.
//! - `issuer` has the CA's address and the HTTP client for it, and `session` exposes the status of its responses.
//!
//! An order is finalized only after its URL and key are stored, so any leader can collect the certificate.

mod account;
mod attempt;
mod controller;
mod issuer;
mod metrics;
mod order;
mod plan;
mod record;
mod renewal;
mod requester;
mod session;
mod solver;
mod store;

pub use controller::run;
pub use issuer::Issuer;
pub use metrics::metrics;
