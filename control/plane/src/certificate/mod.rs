//! Renewal of a server's certificates, and the routes behind `euston certificate`.

mod missing;
pub mod renewer;
pub mod report;
mod service;

pub use missing::check_ca;
pub(crate) use renewer::Renewer;
pub(crate) use service::Service;
