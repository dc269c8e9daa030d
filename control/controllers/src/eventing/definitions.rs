//! The built-in CustomResourceDefinitions of Knative Eventing. Admission validates the values.

use euston_knative::eventing::Kind;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use serde_json::{Value, json};

use super::object::resource;
use crate::knative::definitions::{column, number, with_conditions};

/// All definitions.
///
/// # Errors
/// Only if the JSON in this file is invalid.
pub(crate) fn all() -> serde_json::Result<Vec<CustomResourceDefinition>> {
    let all = Kind::ALL.map(definition);
    all.iter().map(euston_json::from_value).collect()
}

fn definition(kind: Kind) -> Value {
    let date = |name: &str, path: &str| json!({"name": name, "type": "date", "jsonPath": path});
    let (spec, mut columns) = match kind {
        Kind::Broker => (broker(), vec![column("URL", ".status.address.url")]),
        Kind::Trigger => {
            let subscriber = column("Subscriber_URI", ".status.subscriberUri");
            (
                trigger(),
                vec![column("Broker", ".spec.broker"), subscriber],
            )
        }
        Kind::PingSource => {
            let schedule = column("Schedule", ".spec.schedule");
            (ping(), vec![column("Sink", ".status.sinkUri"), schedule])
        }
    };
    if kind != Kind::Broker {
        columns.extend([
            number("Backlog", ".status.queue.backlog"),
            date("Oldest", ".status.queue.oldestTime"),
            number("Failures", ".status.queue.failures"),
            number("Dead_Letters", ".status.queue.deadLetters"),
        ]);
    }
    columns.push(date("Age", ".metadata.creationTimestamp"));
    with_conditions(&resource(kind), &[], &spec, columns, Vec::new())
}

fn text(description: &str) -> Value {
    json!({"type": "string", "description": description})
}

fn object(description: &str, properties: Value) -> Value {
    json!({"type": "object", "description": description, "properties": properties})
}

fn texts(description: &str) -> Value {
    json!({"type": "object", "description": description, "additionalProperties": {"type": "string"}})
}

fn reference(description: &str) -> Value {
    let fields = [
        "address",
        "apiVersion",
        "group",
        "kind",
        "name",
        "namespace",
    ];
    let fields = fields.map(|name| (name, json!({"type": "string"})));
    object(description, Value::from_iter(fields))
}

fn destination(description: &str) -> Value {
    let properties = json!({
        "ref": reference("A Service, or an object with status.address.url."),
        "uri": text("An absolute URL, or one relative to the address of ref."),
        "CACerts": text("Has no effect."),
        "audience": text("Has no effect."),
    });
    object(description, properties)
}

fn delivery(description: &str) -> Value {
    let properties = json!({
        "retry": {"type": "integer", "format": "int32", "description": "Attempts after the first."},
        "backoffPolicy": text("exponential, or linear for a constant delay."),
        "backoffDelay": text("The delay before the first retry, as an ISO 8601 duration."),
        "timeout": text("The limit of one attempt, as an ISO 8601 duration."),
        "deadLetterSink": destination("Receives the events that cannot be delivered."),
        "retryAfterMax": text("Has no effect."),
        "format": text("binary, or json for structured mode."),
    });
    object(description, properties)
}

fn broker() -> Value {
    let properties = json!({
        "config": reference("Has no effect. Immutable."),
        "delivery": delivery("Applies to the Triggers that have no delivery options."),
    });
    object("Accepts CloudEvents for its Triggers.", properties)
}

fn trigger() -> Value {
    let attributes = texts("Exact values. An empty one matches any value.");
    let properties = json!({
        "broker": text("A Broker in the same namespace. Immutable."),
        "brokerRef": reference("Not supported."),
        "filter": object("Selects events by their attributes.", json!({"attributes": attributes})),
        "filters": {
            "type": "array", "items": {"type": "object", "x-kubernetes-preserve-unknown-fields": true},
            "description": "Expressions that must all match: exact, prefix, suffix, all, any or not. Replaces filter.",
        },
        "subscriber": destination("Receives the events."),
        "delivery": delivery("Replaces all delivery options of the Broker."),
    });
    object("Delivers some of a Broker's events.", properties)
}

fn ping() -> Value {
    let mut schedule = text("A cron schedule, with an optional first field for the second.");
    schedule["default"] = "* * * * *".into();
    let extensions = texts("Extension attributes.");
    let properties = json!({
        "schedule": schedule,
        "timezone": text("An IANA time zone. The default is UTC."),
        "contentType": text("The media type of the data."),
        "data": text("The data of each event."),
        "dataBase64": text("Binary data, instead of data."),
        "ceOverrides": object("Added to each event.", json!({"extensions": extensions})),
        "sink": destination("Receives the events."),
    });
    object("Sends an event on a schedule.", properties)
}
