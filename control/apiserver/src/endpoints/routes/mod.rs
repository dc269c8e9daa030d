//! The routes that are served beside the Kubernetes API, on its port.
//!
//! A service describes each of its routes as a [`Route`], and mounts it in [`Routes`].
//! [`ApiServer::serve`](crate::ApiServer::serve) puts them behind authentication, audit, priority and fairness,
//! authorization and metrics.
//!
//! ```text
//! route    the description of a route, and path matching
//! port     the route table, its metrics, and the listener
//! chain    the steps before a handler
//! caller   what a handler knows of its request
//! outcome  the result of an operation that outlasts the head of its response
//! ```

mod caller;
mod chain;
mod outcome;
mod port;
mod route;

pub use caller::Caller;
pub(crate) use port::serve;
pub use port::{Port, Routes, Serving};
pub use route::{Access, Flow, Right, Route};
