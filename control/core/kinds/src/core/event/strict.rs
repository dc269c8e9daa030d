//! The stricter validation of Events that are written through `events.k8s.io`.
//! Follows `pkg/apis/core/validation/events.go`.

use euston_api::field::{ErrorList, Path};
use k8s_openapi::api::core::v1::{Event, EventSource};

/// The additional rules for a new event.
pub(super) fn validate_create(event: &Event, errors: &mut ErrorList) {
    validate_series(event, errors);
    if event.event_time.is_none() {
        errors.required(Path::new("eventTime"), "");
    }
    let source = event.source.as_ref();
    let named = |part: fn(&EventSource) -> &Option<String>| {
        source
            .and_then(|s| part(s).as_deref())
            .is_some_and(|t| !t.is_empty())
    };
    let unset = [
        ("firstTimestamp", event.first_timestamp.is_some()),
        ("lastTimestamp", event.last_timestamp.is_some()),
        ("count", event.count.unwrap_or_default() != 0),
        ("source", named(|s| &s.component) || named(|s| &s.host)),
    ];
    for (field, set) in unset {
        if set {
            errors.invalid(Path::new(field), "", "needs to be unset");
        }
    }
}

/// Only the series and the metadata may change.
pub(super) fn validate_update(new: &Event, old: &Event, errors: &mut ErrorList) {
    if new.series != old.series {
        validate_series(new, errors);
    }
    let path = Path::new;
    errors.immutable(
        path("involvedObject"),
        &new.involved_object,
        &old.involved_object,
    );
    errors.immutable(path("reason"), &new.reason, &old.reason);
    errors.immutable(path("message"), &new.message, &old.message);
    errors.immutable(path("source"), &new.source, &old.source);
    errors.immutable(
        path("firstTimestamp"),
        &new.first_timestamp,
        &old.first_timestamp,
    );
    errors.immutable(
        path("lastTimestamp"),
        &new.last_timestamp,
        &old.last_timestamp,
    );
    errors.immutable(path("count"), &new.count, &old.count);
    errors.immutable(path("type"), &new.type_, &old.type_);
    errors.immutable(path("eventTime"), &new.event_time, &old.event_time);
    errors.immutable(path("action"), &new.action, &old.action);
    errors.immutable(path("related"), &new.related, &old.related);
    let (is, was) = (&new.reporting_component, &old.reporting_component);
    errors.immutable(path("reportingController"), is, was);
    let (is, was) = (&new.reporting_instance, &old.reporting_instance);
    errors.immutable(path("reportingInstance"), is, was);
}

fn validate_series(event: &Event, errors: &mut ErrorList) {
    let Some(series) = &event.series else { return };
    let path = Path::new("series");
    if series.count.unwrap_or_default() < 2 {
        errors.invalid(path.child("count"), "", "should be at least 2");
    }
    if series.last_observed_time.is_none() {
        errors.required(path.child("lastObservedTime"), "");
    }
}
