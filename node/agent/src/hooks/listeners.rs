//! Keeps a server unready while other pods cannot reach it, and says where it listens.
//!
//! Probes also reach a socket on 127.0.0.1, as Ingresses do for the guests of earlier releases. Requests to an HTTP port do not.

use super::{ProbeError, Target};
use crate::pod::bound::BoundPod;
use crate::pod::probe::Check;
use euston_api::release::RELEASE;
use std::net::SocketAddr;

/// Addresses in one message.
const LISTED_MAX: usize = 8;

/// Whether `euston deploy` has given the pod's Service an HTTP port for its socket.
pub(crate) fn is_http_server(pod: &BoundPod) -> bool {
    let annotations = pod.shared_metadata().annotations.as_ref();
    let release = annotations.and_then(|all| all.get(RELEASE));
    let release = release.and_then(|text| serde_json::from_str::<serde_json::Value>(text).ok());
    release.is_some_and(|release| release["protocol"].is_string())
}

/// The failure of a probe whose pod listens only on other ports, or on loopback. `euston deploy` reads the message.
pub(crate) fn misplaced(target: Target<'_>, check: &Check) -> Option<ProbeError> {
    let port = match check {
        Check::Listening { port } | Check::Grpc { port, .. } => *port,
        Check::Http { port, host, .. } if host.is_none() => *port,
        _ => return None,
    };
    let to = SocketAddr::new(target.ip?, port);
    let mut open = target.net.listening_sockets(to.ip());
    let mut on_port = open.iter().filter(|at| at.port() == port).peekable();
    let is_misplaced = match on_port.peek() {
        Some(_) => on_port.all(|at| at.ip().is_loopback()),
        None => !open.is_empty() && !target.net.is_listening(to),
    };
    is_misplaced.then(|| {
        open.sort_by_key(|at| (at.port() != port, *at));
        let listed = open.iter().take(LISTED_MAX).map(SocketAddr::to_string);
        let listed = Vec::from_iter(listed).join(", ");
        ProbeError::Failed(format!(
            "dial tcp {to}: connect: connection refused; the pod listens on {listed}"
        ))
    })
}
