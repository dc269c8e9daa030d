//! Obtains and renews the certificates of Ingresses through ACME (RFC 8555), with the HTTP-01 challenge.
//!
//! An ordinary API client that runs on the leader. The unit of work is a Secret, because several Ingresses may share one.
//!
//! - `plan` decides whether a Secret needs a new certificate.
//! - `controller` follows Ingresses and Secrets, and limits retries.
//! - `order` takes one order through the protocol, and `account` keeps the cluster's account in a Secret.
//! - `solver` is the temporary Ingress by which every node responds to the challenges.
//! - `issuer` has the CA's address and the HTTP client for it.

mod account;
mod controller;
mod issuer;
mod order;
mod plan;
mod solver;

pub use controller::run;
pub use issuer::Issuer;
