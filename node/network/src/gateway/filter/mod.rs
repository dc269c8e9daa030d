//! The steps that change a request or its response.

pub(super) mod compress;
pub(super) mod cors;
pub(super) mod limits;
pub(super) mod location;
pub(super) mod mirror;

use euston_gateway::model::HeaderChanges;
use http::HeaderMap;

/// Headers beyond the capacity of the map, which is thousands, are dropped.
pub(super) fn change_headers(headers: &mut HeaderMap, changes: &HeaderChanges) {
    for name in &changes.remove {
        headers.remove(name);
    }
    for (name, value) in &changes.set {
        let _ = headers.try_insert(name, value.clone());
    }
    for (name, value) in &changes.add {
        let _ = headers.try_append(name, value.clone());
    }
}
