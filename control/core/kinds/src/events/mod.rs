//! The API group `events.k8s.io`.

mod event;

use euston_model::kind::Kind;

use crate::core::event::{EventStrategy, register};

/// The kinds of this group.
pub(crate) fn kinds() -> Vec<Kind> {
    let kind = Kind::version(EventStrategy::newer(), event::NewerEvent, "event", true);
    vec![register(kind)]
}
