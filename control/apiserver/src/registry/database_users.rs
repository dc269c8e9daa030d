//! The warning for deleting a Database that is in use.

use std::collections::BTreeMap;

use euston_data::names::{Bindings, DATABASES, GROUP};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::Deserialize;

use crate::resources::Resource;
use crate::resources::table::Table;

/// A workload uses its databases also while it has no pod.
const USERS: [(&str, &str); 3] = [
    ("apps", "deployments"),
    ("apps", "statefulsets"),
    ("", "pods"),
];

#[derive(Default, Deserialize)]
#[serde(default)]
struct Workload {
    metadata: Metadata,
    spec: Spec,
    status: Status,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Metadata {
    annotations: BTreeMap<String, String>,
    deletion_timestamp: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Spec {
    template: Option<Box<Workload>>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Status {
    phase: String,
}

impl Workload {
    fn application_using(&self, database: &str) -> Option<String> {
        let has_ended = self.metadata.deletion_timestamp.is_some()
            || matches!(self.status.phase.as_str(), "Succeeded" | "Failed");
        let pod = self.spec.template.as_deref().unwrap_or(self);
        let bindings = Bindings::of(&pod.metadata.annotations).ok()??;
        (!has_ended && bindings.allows(database)).then(|| bindings.application().to_owned())
    }
}

/// `None` for other kinds.
pub(super) fn warning(
    table: &Table,
    resource: Resource<'_>,
    object: &ObjectMeta,
) -> Option<String> {
    if resource.kind.stored_as() != (GROUP, DATABASES) || object.deletion_timestamp.is_some() {
        return None;
    }
    let (namespace, name) = (object.namespace.as_deref()?, object.name.as_deref()?);
    let kinds = USERS
        .iter()
        .filter_map(|(group, plural)| table.row_of(group, plural));
    let application = kinds
        .flat_map(|kind| kind.cache.within(namespace))
        .find_map(|entry| {
            let workload: Workload = serde_json::from_slice(&entry.parts().lean).ok()?;
            workload.application_using(name)
        })?;
    Some(format!(
        "the database {name} is in use by the application {application}, which will get an empty one; see `euston db list --deleted`"
    ))
}
