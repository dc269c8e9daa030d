//! The warnings about subscriptions, schedules and their backlogs. No I/O.

use std::time::Duration;

use euston_knative::eventing::{DRAINING, HELD, PAUSED};
use euston_project::Subscription;
use serde_json::Value;

use super::limits::REQUEST_TIMEOUT_DEFAULT;
use crate::developer::deploy::cluster::json::{number, text};

/// The controller lists in it the filters of releases that were rolled back.
const WITHHELD: &str = "euston.dev/withheld";

pub(crate) fn has(object: &Value, flag: &str) -> bool {
    object["metadata"]["annotations"][flag] == "true"
}

/// What a Trigger or PingSource stores, such as "3 undelivered events and 1 dead letter".
pub(crate) fn contents(object: &Value) -> Option<String> {
    let count = |(field, noun): (&str, &str)| match number(&object["status"]["queue"][field]) {
        0 => None,
        1 => Some(format!("1 {noun}")),
        count => Some(format!("{count} {noun}s")),
    };
    let fields = [
        ("backlog", "undelivered event"),
        ("deadLetters", "dead letter"),
    ];
    let parts = Vec::from_iter(fields.into_iter().filter_map(count));
    (!parts.is_empty()).then(|| parts.join(" and "))
}

/// The object, as a command takes it.
fn arguments(kind: &str, object: &Value) -> String {
    let meta = &object["metadata"];
    format!(
        "{}/{} -n {}",
        kind.to_lowercase(),
        text(&meta["name"]),
        text(&meta["namespace"])
    )
}

pub(crate) fn paused(kind: &str, object: &Value) -> Option<String> {
    has(object, PAUSED).then(|| {
        format!(
            "is paused, and delivers nothing until `euston event resume {}`",
            arguments(kind, object)
        )
    })
}

/// For a Trigger after a rollback.
pub(crate) fn withheld(trigger: &Value) -> Option<String> {
    let meta = &trigger["metadata"];
    Some(format!(
        "Trigger {} does not deliver remaining events of its former filters {}. They count as delayed until a release subscribes again",
        text(&meta["name"]),
        meta["annotations"][WITHHELD].as_str()?
    ))
}

/// For an object that is no longer declared, to follow its name. `None` if it is about to be deleted.
pub(crate) fn remaining(kind: &str, object: &Value) -> Option<String> {
    let delete = format!("`kubectl delete {}`", arguments(kind, object));
    if !has(object, DRAINING) {
        return Some(format!(
            "still gets new events; upgrade the servers, or run {delete} when its backlog is empty"
        ));
    }
    let state = if has(object, HELD) {
        "is held until a release subscribes again".to_owned()
    } else {
        paused(kind, object).unwrap_or_else(|| "is deleted once it is empty".to_owned())
    };
    Some(format!(
        "gets no new events, and keeps {}. It {state}; {delete} discards its events",
        contents(object)?
    ))
}

/// For settings that are valid, but unlikely to do what is meant.
pub(crate) fn of_subscription(
    one: &Subscription,
    request_timeout: Option<Duration>,
) -> Vec<String> {
    let (name, mut warnings) = (&one.name, Vec::new());
    for (key, value) in [("type", &one.type_), ("source", &one.source)] {
        if let Some(value) = value.as_ref().filter(|value| value.contains('*')) {
            warnings.push(format!(
                "subscription {name}: {key} = {value:?} is an exact match; * is not a wildcard"
            ));
        }
    }
    let limit = request_timeout.unwrap_or(REQUEST_TIMEOUT_DEFAULT);
    if let Some(own) = one.timeout.filter(|own| *own > limit) {
        warnings.push(format!("subscription {name}: its timeout is {own:?}, but limits.request-timeout ends a job after {limit:?}"));
    }
    warnings
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_remaining_trigger_is_described_with_its_counts_and_state() {
        let describe = |flag: &str, backlog: u8, dead: u8| {
            let metadata = json!({"name": "a", "namespace": "n", "annotations": {DRAINING: "true", flag: "true"}});
            let queue = json!({"backlog": backlog, "deadLetters": dead});
            remaining(
                "Trigger",
                &json!({"metadata": metadata, "status": {"queue": queue}}),
            )
        };
        assert_eq!(describe(DRAINING, 0, 0), None);
        for (flag, backlog, dead, expect) in [
            (
                DRAINING,
                1,
                4,
                "keeps 1 undelivered event and 4 dead letters.",
            ),
            (HELD, 0, 1, "keeps 1 dead letter. It is held"),
            (PAUSED, 2, 0, "until `euston event resume trigger/a -n n`"),
        ] {
            let text = describe(flag, backlog, dead).unwrap();
            assert!(text.contains(expect), "{text}");
        }
    }

    #[test]
    fn a_wildcard_and_an_unreachable_timeout_cause_warnings() {
        for (type_, seconds, expect) in [("a.b", 30, 0), ("a.*", 30, 1), ("a.b", 31, 1)] {
            let one = Subscription {
                name: "a".into(),
                type_: Some(type_.into()),
                source: None,
                path: None,
                retries: None,
                timeout: Some(Duration::from_secs(seconds)),
            };
            assert_eq!(
                of_subscription(&one, Some(Duration::from_secs(30))).len(),
                expect
            );
        }
    }
}
