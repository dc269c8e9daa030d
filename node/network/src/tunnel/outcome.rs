//! The results of a request other than a response, and when it may be sent again.

use crate::body::Body;
use crate::error::SendError;
use crate::handler::Undelivered;
use http::{Method, Request};
use std::net::SocketAddr;

/// Bodies of a known length up to this many bytes are read before sending, so that they can be sent
/// again elsewhere when the pod turns out to be gone. Larger ones stream.
pub(super) const REPLAY_BYTES_MAX: usize = 64 << 10;

/// Why a request to another node brought no response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Failure {
    /// There was no connection, so nothing was sent.
    Unreachable,
    /// No guest has seen the request.
    Refused,
    /// Policies forbid the request.
    Denied(String),
    /// The other node failed to deliver it.
    Failed(String),
    /// The exchange broke, so a guest may have seen the request.
    Broken(String),
}

impl From<Undelivered> for Failure {
    fn from(undelivered: Undelivered) -> Self {
        match undelivered {
            Undelivered::Refused { .. } => Self::Refused,
            Undelivered::Failed(SendError::Denied { why, .. }) => Self::Denied(why),
            Undelivered::Failed(error) => Self::Failed(error.to_string()),
        }
    }
}

impl Failure {
    /// Returns the request for a retry if its body is still available, and either no guest has seen
    /// it or its method is safe (RFC 9110, 9.2.1).
    pub(super) fn undelivered(self, to: SocketAddr, request: Request<Option<Body>>) -> Undelivered {
        let to = to.to_string();
        let why = match self {
            Self::Unreachable => "the node cannot be reached",
            Self::Refused => "the destination is not accepting requests",
            Self::Broken(_) if Method::is_safe(request.method()) => {
                "the connection to its node was interrupted"
            }
            Self::Broken(why) | Self::Failed(why) => {
                return Undelivered::Failed(SendError::Failed { to, why });
            }
            Self::Denied(why) => return Undelivered::Failed(SendError::Denied { to, why }),
        };
        match request.into_parts() {
            (head, Some(body)) => Undelivered::Refused {
                request: Box::new(Request::from_parts(head, body)),
                why,
            },
            (_, None) => Undelivered::Failed(SendError::Refused {
                to,
                why: why.into(),
            }),
        }
    }
}
