//! The server side of SPDY/3.1, as far as Kubernetes' streams use it.
//!
//! Follows the SPDY draft 3.1
//! (<https://www.chromium.org/spdy/spdy-protocol/spdy-protocol-draft3-1/>). `frame` and `headers`
//! are the wire format, `machine` tracks stream states, `window` implements flow control, and
//! `connection` does the I/O.

pub(crate) mod connection;
mod dictionary;
pub mod frame;
#[cfg(any(test, feature = "fuzzing"))]
pub(crate) mod fuzz;
mod headers;
mod machine;
pub(crate) mod window;

pub use headers::{BlockError, Headers};
