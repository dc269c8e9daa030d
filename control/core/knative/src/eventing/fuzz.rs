//! The fuzz targets of this crate; see docs/internals/fuzzing.md.

use fuzz_support::Target;
use serde_json::json;

use super::{Kind, Spec};

/// All targets of this crate.
pub const TARGETS: &[Target] = &[("eventing_spec", eventing_spec)];

/// Reads the input as the JSON spec of each kind.
///
/// # Panics
/// If an accepted spec lacks a part that the controller needs, or its schedule does not advance.
pub fn eventing_spec(data: &[u8]) {
    let Ok(spec) = serde_json::from_slice::<serde_json::Value>(data) else {
        return;
    };
    let object = json!({"spec": spec});
    for kind in Kind::ALL {
        let (spec, report) = Spec::read(kind, &object);
        if !report.errors.is_empty() || kind == Kind::Broker {
            continue;
        }
        let url = spec.destination.and_then(|destination| {
            destination.url(destination.reference.as_ref().map(|_| "http://shop"))
        });
        assert!(url.is_some_and(|url| url.starts_with("http")));
        assert_eq!(spec.broker.is_some(), kind == Kind::Trigger);
        assert_eq!(spec.ping.is_some(), kind == Kind::PingSource);
        if let Some(ping) = spec.ping {
            assert!(ping.schedule.next(1_800_000_000) > Some(1_800_000_000));
        }
    }
}
