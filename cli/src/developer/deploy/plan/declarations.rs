//! The Broker, Triggers and PingSources that `[events]` of `euston.toml` declares. No I/O.

use euston_api::release::{Declaration, EVENTS, Kind};
use serde_json::{Value, json};

use super::Plan;
use crate::developer::deploy::settings::Settings;

pub(crate) fn of(plan: &Plan, settings: &Settings) -> Vec<Declaration> {
    let Some(events) = &plan.events else {
        return Vec::new();
    };
    let declare = |kind: Kind, name: &str, path: &Option<String>, mut spec: Value| {
        let annotations = match kind {
            Kind::Trigger => &settings.subscription_annotations,
            Kind::PingSource => &settings.schedule_annotations,
        };
        remove_nulls(&mut spec);
        Declaration {
            kind,
            name: format!("{}-{name}", plan.name),
            path: path.clone(),
            annotations: annotations.get(name).cloned().unwrap_or_default(),
            spec,
        }
    };
    let subscriptions = events.subscriptions.iter().map(|one| {
        let has_filter = one.type_.is_some() || one.source.is_some();
        let filter =
            has_filter.then(|| json!({"attributes": {"type": one.type_, "source": one.source}}));
        let spec = json!({"broker": events.broker, "filter": filter});
        declare(Kind::Trigger, &one.name, &one.path, spec)
    });
    let schedules = events.schedules.iter().map(|one| {
        let content_type = one.data.as_ref().map(|data| match serde_json::from_str::<Value>(data) {
            Ok(_) => "application/json",
            Err(_) => "text/plain",
        });
        let spec = json!({"schedule": one.schedule, "timezone": one.timezone, "contentType": content_type, "data": one.data});
        declare(Kind::PingSource, &one.name, &one.path, spec)
    });
    subscriptions.chain(schedules).collect()
}

/// The Broker is first. It has no label, because applications share it.
pub(crate) fn manifests(plan: &Plan, settings: &Settings) -> Vec<Value> {
    let Some(events) = &plan.events else {
        return Vec::new();
    };
    let mut objects = vec![
        json!({"apiVersion": "eventing.knative.dev/v1", "kind": "Broker", "metadata": {"name": events.broker}}),
    ];
    for declared in of(plan, settings) {
        let mut object = Value::Null;
        declared.write(&plan.name, &mut object);
        // Without the record, the controller leaves it alone until its release arrives.
        object["metadata"]["annotations"] =
            json!(Some(&declared.annotations).filter(|all| !all.is_empty()));
        objects.push(object);
    }
    for object in &mut objects {
        object["metadata"]["namespace"] = json!(settings.namespace);
        remove_nulls(object);
    }
    objects
}

fn remove_nulls(value: &mut Value) {
    if let Some(fields) = value.as_object_mut() {
        fields.retain(|_, value| !value.is_null());
        fields.values_mut().for_each(remove_nulls);
    }
}

/// The annotation of a Deployment's or ReplicaSet's template.
pub(crate) fn listed(workload: &Value) -> Option<&str> {
    workload["spec"]["template"]["metadata"]["annotations"][EVENTS].as_str()
}

/// Those of a ReplicaSet.
pub(crate) fn of_release(set: &Value) -> Option<Vec<Declaration>> {
    Declaration::parse_all(listed(set).or(set["metadata"]["annotations"][EVENTS].as_str())?).ok()
}
