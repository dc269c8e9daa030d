//! Errors of sending a request. The messages are written for the guest's developer.

use http::StatusCode;
use std::time::Duration;

/// A request that was sent into the pod network and brought no response.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SendError {
    /// The request's URI has no host to send it to.
    #[error("the request has no usable authority: {0}")]
    BadRequest(String),
    /// The name does not resolve, in the cluster or outside.
    #[error("no such host: {0}")]
    NoSuchName(String),
    /// Nothing listens at the address.
    #[error("connection to {to} refused: {why}")]
    Refused {
        /// Address or name, with the port.
        to: String,
        /// The reason.
        why: String,
    },
    /// The Service exists, and no endpoint of it is ready.
    #[error("the Service {service} has no ready endpoint")]
    NoEndpoints {
        /// `namespace/name`.
        service: String,
    },
    /// The Service has no pod with spare capacity, and too many requests are waiting for one.
    #[error("too many requests are waiting for a pod of the Service {service}; retry later")]
    Overloaded {
        /// `namespace/name`.
        service: String,
    },
    /// A timeout expired.
    #[error("{what} timed out after {} ms", .after.as_millis())]
    Timeout {
        /// What was waited for.
        what: &'static str,
        /// How long.
        after: Duration,
    },
    /// The network's policy forbids it.
    #[error("sending to {to} is not allowed: {why}")]
    Denied {
        /// Address or name.
        to: String,
        /// Which rule, and what would be allowed.
        why: String,
    },
    /// The server's certificate was rejected.
    #[error("TLS handshake with {to} failed: invalid peer certificate: {why}")]
    Certificate {
        /// Address or name.
        to: String,
        /// The failed check.
        why: String,
    },
    /// The connection broke, or the other side broke the protocol.
    #[error("the exchange with {to} failed: {why}")]
    Failed {
        /// Address or name.
        to: String,
        /// The causes, joined.
        why: String,
    },
}

/// Joins the causes of an error into one line, as `a: b: c`, without repeating messages.
pub(crate) fn chain(error: &(dyn std::error::Error + 'static)) -> String {
    let mut line = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        let text = error.to_string();
        if !line.contains(&text) {
            line.push_str(": ");
            line.push_str(&text);
        }
        cause = error.source();
    }
    line
}

/// The status that a client outside the cluster gets for an error.
pub(crate) fn failure_status(error: &SendError) -> StatusCode {
    match error {
        SendError::Denied { .. } => StatusCode::FORBIDDEN,
        SendError::NoEndpoints { .. }
        | SendError::Refused { .. }
        | SendError::Overloaded { .. } => StatusCode::SERVICE_UNAVAILABLE,
        SendError::Timeout { .. } => StatusCode::GATEWAY_TIMEOUT,
        SendError::BadRequest(_) => StatusCode::BAD_REQUEST,
        _ => StatusCode::BAD_GATEWAY,
    }
}
