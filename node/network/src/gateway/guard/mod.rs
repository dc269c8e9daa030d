//! The checks that refuse clients.

pub(super) mod external;
mod hashes;
mod passwords;
mod rate;

pub use passwords::PasswordSlot;
pub(super) use passwords::{Checks, PasswordSlots};
pub(super) use rate::Limiter;

use crate::body::{Body, plain};
use crate::traffic::RouteFault;
use euston_gateway::model::Origin;
use http::{Response, StatusCode};
use std::net::IpAddr;

/// The response to a client that the object does not serve, whatever it sends.
pub(super) fn refuse_source(origin: &Origin, client: IpAddr) -> Option<Response<Body>> {
    let policy = &origin.policy;
    if let Some(key) = &policy.unenforced {
        let why = format!(
            "the gateway cannot enforce the {}'s setting {key}",
            origin.kind.name()
        );
        return Some(RouteFault::Closed.mark(plain(StatusCode::FORBIDDEN, &why)));
    }
    let is_in = |ranges: &[ipnet::IpNet]| ranges.iter().any(|range| range.contains(&client));
    let is_allowed = policy.allowed_sources.is_empty() || is_in(&policy.allowed_sources);
    (!is_allowed || is_in(&policy.denied_sources))
        .then(|| plain(StatusCode::FORBIDDEN, "this address is not allowed"))
}
