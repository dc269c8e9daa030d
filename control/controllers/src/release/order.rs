//! Makes the objects of one subscription deliver one after another, because the dispatcher applies limits to each. No I/O.

use euston_api::release::Kind;
use euston_knative::eventing::{CONCURRENCY, DRAINING, HELD, OVERLAP, PAUSED, RATE_LIMIT};
use serde_json::Value;

/// Annotation on a draining object: the name of the one that has taken over its events.
pub(super) const SUCCESSOR: &str = "euston.dev/successor";
/// If true, the object stores its events but delivers none, because another one of the same subscription goes first, or
/// because its filter is being rolled back.
pub(crate) const WAITING: &str = "euston.dev/waiting";
/// Of the Trigger that collects for a changed filter. No name in `euston.toml` has a dot.
pub(super) const NEXT_SUFFIX: &str = ".next";

pub(super) fn name(object: &Value) -> &str {
    object["metadata"]["name"].as_str().unwrap_or_default()
}

pub(super) fn annotation<'a>(object: &'a Value, key: &str) -> Option<&'a str> {
    object["metadata"]["annotations"][key].as_str()
}

pub(super) fn has(object: &Value, flag: &str) -> bool {
    annotation(object, flag) == Some("true")
}

fn is_limited(object: &Value) -> bool {
    [CONCURRENCY, RATE_LIMIT]
        .iter()
        .any(|key| annotation(object, key).is_some())
        || matches!(annotation(object, OVERLAP), Some("wait" | "skip"))
}

/// For a draining object.
fn may_have_due_events(object: &Value) -> bool {
    let queue = &object["status"]["queue"];
    match queue["state"].as_str() {
        None | Some("Drained") => false,
        Some("Draining") => queue["backlog"].as_u64() > queue["delayed"].as_u64(),
        // The counts may be from before the switch.
        Some(_) => true,
    }
}

/// Draining objects go first, and of those the oldest.
fn rank(object: &Value) -> (bool, Option<&str>, &str) {
    (
        !has(object, DRAINING),
        object["metadata"]["creationTimestamp"].as_str(),
        name(object),
    )
}

/// `all` are the application's objects.
pub(super) fn must_wait(kind: Kind, object: &Value, all: &[(Kind, Value)]) -> bool {
    let mut others = all.iter().filter(|one| one.0 == kind).map(|one| &one.1);
    let subscription = annotation(object, SUCCESSOR).unwrap_or(name(object));
    let Some(current) = others.clone().find(|one| name(one) == subscription) else {
        return false;
    };
    // A pause of NAME covers NAME.next.
    let is_paused_with = |one: &Value| {
        has(current, PAUSED) && name(one).strip_suffix(NEXT_SUFFIX) == Some(subscription)
    };
    let goes_first = |one: &Value| {
        annotation(one, SUCCESSOR) == Some(subscription)
            && rank(one) < rank(object)
            && !(has(one, PAUSED) || has(one, HELD) || is_paused_with(one))
            && may_have_due_events(one)
    };
    is_paused_with(object) || is_limited(current) && others.any(goes_first)
}
