//! An index of the cached APIServices that delegate to a Service.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use euston_kinds::FromJson;
use euston_tls::Identity;
use k8s_openapi::api::admissionregistration::v1::ServiceReference;
use k8s_openapi::kube_aggregator::pkg::apis::apiregistration::v1::{APIService, APIServiceSpec};

use crate::outbound::webhook::WebhookClient;
use crate::storage::{Derive, Entry, ObjectKey};

/// An aggregated API server for one group version.
pub struct Remote {
    /// The APIService's name: `v1beta1.custom.metrics.k8s.io`.
    pub name: String,
    /// The group.
    pub group: String,
    /// Its version.
    pub version: String,
    /// The Service that serves it.
    pub service: ServiceReference,
    /// The APIService's spec.
    spec: APIServiceSpec,
    /// Created on first use.
    callee: OnceLock<WebhookClient>,
}

impl Remote {
    fn read(name: &str, entry: &Entry) -> Option<Self> {
        let service = APIService::from_json(&entry.value).ok()?;
        let spec = service.spec?;
        let to = spec.service.clone()?;
        Some(Remote {
            name: name.to_owned(),
            group: spec.group.clone().unwrap_or_default(),
            version: spec.version.clone().unwrap_or_default(),
            service: ServiceReference {
                name: to.name.unwrap_or_default(),
                namespace: to.namespace.unwrap_or_default(),
                path: None,
                port: to.port,
            },
            spec,
            callee: OnceLock::new(),
        })
    }

    /// The client for this server. `identity` is the client certificate and must be the same on
    /// every call.
    pub fn callee(&self, identity: Option<&Identity>) -> &WebhookClient {
        self.callee.get_or_init(|| {
            WebhookClient::api_server(
                self.service.clone(),
                self.spec.ca_bundle.as_ref(),
                self.spec.insecure_skip_tls_verify != Some(true),
                identity,
            )
        })
    }

    /// Where the version is served.
    pub fn path(&self) -> String {
        format!("/apis/{}/{}", self.group, self.version)
    }
}

/// All of them, by the APIService's name.
#[derive(Default)]
pub struct Index(BTreeMap<String, Arc<Remote>>);

impl Index {
    /// The server for a group version.
    pub fn find(&self, group: &str, version: &str) -> Option<Arc<Remote>> {
        if self.0.is_empty() {
            return None;
        }
        self.0.get(&format!("{version}.{group}")).cloned()
    }

    /// All servers.
    pub fn all(&self) -> Vec<Arc<Remote>> {
        self.0.values().cloned().collect()
    }
}

impl Derive for Index {
    fn take(&mut self, _source: usize, key: &ObjectKey, object: Option<&Entry>) {
        let name = key.as_str();
        match object.and_then(|entry| Remote::read(name, entry)) {
            // Only the status changed. Keep the entry and its connections.
            Some(remote) if self.0.get(name).is_some_and(|old| old.spec == remote.spec) => {}
            Some(remote) => {
                self.0.insert(name.to_owned(), Arc::new(remote));
            }
            None => {
                self.0.remove(name);
            }
        }
    }
}
