//! The standby grants, as the cache of Deployments has them.

use euston_access::node::{DataAnnotations, Standbys};
use euston_api::standby::Grant;
use serde::Deserialize;

use crate::storage::{Derive, Entry, ObjectKey};

/// Follows the Deployments.
#[derive(Default)]
pub struct StandbyIndex(pub Standbys);

#[derive(Deserialize)]
struct Deployment {
    metadata: Metadata,
}

#[derive(Deserialize)]
struct Metadata {
    annotations: Option<Annotations>,
}

#[derive(Deserialize)]
struct Annotations {
    #[serde(rename = "euston.dev/standby")]
    grant: Option<String>,
}

/// Decoded only for a Deployment with a grant.
#[derive(Deserialize)]
struct WithTemplate {
    spec: Spec,
}

#[derive(Deserialize)]
struct Spec {
    template: Template,
}

#[derive(Deserialize)]
struct Template {
    metadata: TemplateMetadata,
}

#[derive(Deserialize)]
struct TemplateMetadata {
    annotations: Option<DataAnnotations>,
}

impl Derive for StandbyIndex {
    fn take(&mut self, _source: usize, key: &ObjectKey, object: Option<&Entry>) {
        let (namespace, name) = key.as_str().split_once('/').unwrap_or_default();
        let grant = object.and_then(|entry| {
            let deployment: Deployment = euston_json::from_slice(&entry.value).ok()?;
            Some(Grant::parse(&deployment.metadata.annotations?.grant?))
        });
        let data = object.filter(|_| grant.is_some()).and_then(|entry| {
            let deployment: WithTemplate = euston_json::from_slice(&entry.value).ok()?;
            deployment.spec.template.metadata.annotations?.bindings()
        });
        self.0
            .set_with_data(namespace, name, grant.as_ref(), data.as_ref());
    }
}
