//! The objects that Ingresses and routes depend on, from this server's caches. They may lag, so nodes decide again.

use std::collections::BTreeMap;
use std::sync::Arc;

use euston_api::ingress::is_ours;
use euston_gateway::api::{self, GROUP, Gateway, Objects, ReferenceGrant, Resolved};
use euston_gateway::class;
use euston_gateway::ingress::References;
use euston_gateway::review::Lookups;
use euston_model::object::AnyObject;
use k8s_openapi::api::core::v1::{Namespace, Service};
use k8s_openapi::api::networking::v1::IngressClass;
use serde::de::DeserializeOwned;

use crate::admission::plugin::Lookup;
use crate::resources::table::Table;
use crate::storage::ObjectKey;

pub(super) const NETWORKING: &str = "networking.k8s.io";

pub(super) struct Cached<'a>(pub(super) &'a Table);

impl Cached<'_> {
    pub(super) fn built_in<T: AnyObject + Clone>(
        &self,
        group: &str,
        plural: &str,
    ) -> Option<Lookup<T>> {
        Some(Lookup::new(self.0.find(group, "v1", plural)?.cache))
    }

    /// The objects of the Gateway API in a namespace.
    pub(super) fn within<T: DeserializeOwned>(&self, plural: &str, namespace: &str) -> Vec<T> {
        let all = self
            .0
            .row_of(GROUP, plural)
            .into_iter()
            .flat_map(|row| row.cache.within(namespace));
        all.filter_map(|entry| serde_json::from_slice(&entry.value).ok())
            .collect()
    }

    fn get<T: DeserializeOwned>(
        &self,
        plural: &str,
        namespace: Option<&str>,
        name: &str,
    ) -> Option<T> {
        let entry = self
            .0
            .row_of(GROUP, plural)?
            .cache
            .get(&ObjectKey::new(namespace, name))?;
        serde_json::from_slice(&entry.value).ok()
    }
}

impl References for Cached<'_> {
    fn class(&self, name: &str) -> Option<Arc<IngressClass>> {
        self.built_in(NETWORKING, "ingressclasses")?.get(name)
    }

    fn service(&self, namespace: &str, name: &str) -> Option<Arc<Service>> {
        self.built_in("", "services")?.get_in(namespace, name)
    }

    fn has_secret(&self, namespace: &str, name: &str) -> bool {
        let secrets = self.0.find("", "v1", "secrets");
        secrets.is_some_and(|row| {
            row.cache
                .get(&ObjectKey::new(Some(namespace), name))
                .is_some()
        })
    }
}

impl Lookups for Cached<'_> {
    fn serves_class(&self, name: &str) -> Option<bool> {
        self.class(name).map(|class| is_ours(&class))
    }

    fn has_service(&self, namespace: &str, name: &str) -> bool {
        self.service(namespace, name).is_some()
    }
}

impl Objects for Cached<'_> {
    fn gateway(&self, namespace: &str, name: &str) -> Option<Arc<Resolved>> {
        let gateway: Gateway = self.get("gateways", Some(namespace), name)?;
        let class = self.get("gatewayclasses", None, &gateway.spec.gateway_class_name)?;
        api::resolve(&gateway, &class, |there| self.grants(there)).map(Arc::new)
    }

    fn grants(&self, namespace: &str) -> Vec<Arc<ReferenceGrant>> {
        self.within("referencegrants", namespace)
            .into_iter()
            .map(Arc::new)
            .collect()
    }

    fn labels(&self, namespace: &str) -> BTreeMap<String, String> {
        let all = self.built_in::<Namespace>("", "namespaces");
        all.and_then(|all| all.get(namespace)?.metadata.labels.clone())
            .unwrap_or_default()
    }

    fn is_isolated(&self) -> bool {
        let classes = self.built_in::<IngressClass>(NETWORKING, "ingressclasses");
        classes.is_some_and(|classes| class::isolates_teams(classes.all().iter().map(|one| &**one)))
    }
}
