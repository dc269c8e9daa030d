//! API discovery, for controllers that handle every kind.

use euston_client::Api;
use k8s_openapi::kube_aggregator::pkg::apis::apiregistration::v1::APIService;
use kube::Client;
use kube::api::ListParams;
use kube::core::PartialObjectMeta;
use kube::core::discovery::{Scope, verbs};
use kube::core::{ApiResource, DynamicObject};
use kube::discovery::Discovery;

use crate::error::{Attempt, Error};

/// Metadata of an object of any kind.
pub(crate) type Meta = PartialObjectMeta<DynamicObject>;

/// A kind that can be listed and deleted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Kind {
    pub(crate) resource: ApiResource,
    pub(crate) namespaced: bool,
    pub(crate) watchable: bool,
    pub(crate) delete_collection: bool,
}

impl Kind {
    /// `pods`, or `deployments.apps`: how kubectl and messages name it.
    pub(crate) fn qualified(&self) -> String {
        let ApiResource { plural, group, .. } = &self.resource;
        if group.is_empty() {
            plural.clone()
        } else {
            format!("{plural}.{group}")
        }
    }

    /// Reads and writes metadata of objects of this kind.
    pub(crate) fn api(&self, client: &Client, namespace: &str) -> Api<Meta> {
        if self.namespaced && !namespace.is_empty() {
            Api::namespaced_with(client.clone(), namespace, &self.resource)
        } else {
            Api::all_with(client.clone(), &self.resource)
        }
    }
}

/// All kinds that can be listed and deleted, each once, in its most stable version.
pub(crate) async fn discover(client: &Client) -> Result<Vec<Kind>, Error> {
    let discovery = match Discovery::new(client.clone()).run_aggregated().await {
        Ok(discovery) => discovery,
        // Fall back to legacy discovery if the server has no aggregated discovery.
        Err(_) => Discovery::new(client.clone())
            .run()
            .await
            .attempting(|| "discover the kinds of the API".to_owned())?,
    };
    let mut kinds: Vec<Kind> = discovery
        .groups()
        .flat_map(|group| group.resources_by_stability())
        .filter(|(resource, capabilities)| {
            let can = |verb| capabilities.supports_operation(verb);
            // The same Events are served by two groups; one of them is enough.
            can(verbs::LIST) && can(verbs::DELETE) && resource.group != "events.k8s.io"
        })
        .map(|(resource, capabilities)| Kind {
            namespaced: capabilities.scope == Scope::Namespaced,
            watchable: capabilities.supports_operation(verbs::WATCH),
            delete_collection: capabilities.supports_operation(verbs::DELETE_COLLECTION),
            resource,
        })
        .collect();
    kinds.sort_by_key(Kind::qualified);
    Ok(kinds)
}

/// The group versions of unavailable aggregated API servers. Their objects cannot be listed.
pub(crate) async fn unanswered(client: &Client) -> Result<Vec<String>, Error> {
    let services: Api<APIService> = Api::all(client.clone());
    let services = services.list(&ListParams::default()).await;
    let services = services.attempting(|| "list the APIServices".to_owned())?;
    let silent = services.items.into_iter().filter_map(|service| {
        let spec = service.spec.filter(|spec| spec.service.is_some())?;
        let conditions = service.status.and_then(|status| status.conditions);
        let mut conditions = conditions.into_iter().flatten();
        let answers = conditions.any(|c| c.type_ == "Available" && c.status == "True");
        let [group, version] = [spec.group, spec.version].map(Option::unwrap_or_default);
        (!answers).then(|| format!("{group}/{version}"))
    });
    Ok(silent.collect())
}
