//! Tracks the Secrets of Gateways and of passwords, so that nodes can read those and no others.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use crate::annotations::{self, Defaults};
use crate::api::{Gateway, GatewayClass, ReferenceGrant, SecretName};
use crate::model::Kind;

/// A kind, a namespace and a name.
type Object = (&'static str, Arc<str>, Arc<str>);

/// The objects that name each Secret.
#[derive(Debug, Default)]
pub struct NeededSecrets {
    classes: HashSet<String>,
    /// By namespace, then name.
    grants: BTreeMap<(String, String), ReferenceGrant>,
    /// The Secrets of each, and the class of a Gateway.
    objects: HashMap<Object, (Vec<SecretName>, Option<String>)>,
    by_secret: HashMap<SecretName, BTreeSet<Object>>,
}

/// In each setter, `None` removes the object.
impl NeededSecrets {
    /// Adds or updates a class.
    pub fn set_class(&mut self, name: &str, class: Option<&GatewayClass>) {
        match class.is_some_and(GatewayClass::is_ours) {
            true => self.classes.insert(name.to_owned()),
            false => self.classes.remove(name),
        };
    }

    /// Adds or updates a grant.
    pub fn set_grant(&mut self, namespace: &str, name: &str, grant: Option<ReferenceGrant>) {
        let key = (namespace.to_owned(), name.to_owned());
        match grant {
            Some(grant) => self.grants.insert(key, grant),
            None => self.grants.remove(&key),
        };
    }

    /// Adds or updates a Gateway.
    pub fn set_gateway(&mut self, namespace: &str, name: &str, gateway: Option<&Gateway>) {
        let secrets = gateway.into_iter().flat_map(Gateway::secrets);
        let class = gateway.map(|gateway| gateway.spec.gateway_class_name.clone());
        let object = ("Gateway", namespace.into(), name.into());
        self.set(object, secrets.map(|(secret, _)| secret).collect(), class);
    }

    /// Adds or updates an Ingress or a route.
    pub fn set_route(
        &mut self,
        kind: Kind,
        (namespace, name): (&str, &str),
        meta: Option<&ObjectMeta>,
    ) {
        let auth = meta.and_then(|meta| {
            annotations::read(kind, meta, Defaults::Euston)
                .policy
                .basic_auth
        });
        let secrets = Vec::from_iter(auth.map(|auth| (namespace.into(), auth.secret)));
        self.set((kind.name(), namespace.into(), name.into()), secrets, None);
    }

    fn set(&mut self, object: Object, secrets: Vec<SecretName>, class: Option<String>) {
        for secret in self
            .objects
            .remove(&object)
            .into_iter()
            .flat_map(|(old, _)| old)
        {
            let users = self.by_secret.entry(secret.clone()).or_default();
            users.remove(&object);
            if users.is_empty() {
                self.by_secret.remove(&secret);
            }
        }
        for secret in &secrets {
            self.by_secret
                .entry(secret.clone())
                .or_default()
                .insert(object.clone());
        }
        if !secrets.is_empty() {
            self.objects.insert(object, (secrets, class));
        }
    }

    /// Whether a route has its passwords from this Secret, or a Gateway of the nodes may take its certificate from it.
    pub fn need(&self, namespace: &str, secret: &str) -> bool {
        let is_granted = |from: &str| {
            let grants = self.grants.range((namespace.to_owned(), String::new())..);
            let mut grants = grants.take_while(|((there, _), _)| there == namespace);
            grants.any(|(_, grant)| grant.allows(("Gateway", from), ("Secret", secret)))
        };
        let users = self.by_secret.get(&(namespace.into(), secret.into()));
        users.into_iter().flatten().any(|object| {
            let class = self
                .objects
                .get(object)
                .and_then(|(_, class)| class.as_ref());
            class.is_none_or(|class| self.classes.contains(class))
                && (*object.1 == *namespace || is_granted(&object.1))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::GROUP;
    use serde_json::{from_value, json};

    #[test]
    fn a_gateway_opens_another_namespaces_secret_only_with_a_grant() {
        let references = json!([{"name": "own"}, {"name": "key", "namespace": "bank"}]);
        let listener = json!({"protocol": "HTTPS", "tls": {"certificateRefs": references}});
        let gateway = json!({"metadata": {"namespace": "shop"}, "spec": {"gatewayClassName": "a", "listeners": [listener]}});
        let class = from_value(json!({"spec": {"controllerName": "euston.dev/gateway"}})).unwrap();
        let grant = json!({"spec": {"from": [{"group": GROUP, "kind": "Gateway", "namespace": "shop"}], "to": [{"kind": "Secret"}]}});
        let mut all = NeededSecrets::default();
        let needed = |all: &NeededSecrets| {
            [
                all.need("shop", "own"),
                all.need("bank", "key"),
                all.need("bank", "own"),
            ]
        };
        all.set_gateway("shop", "web", Some(&from_value(gateway).unwrap()));
        assert_eq!(needed(&all), [false; 3]);
        all.set_class("a", Some(&class));
        all.set_grant("banks", "g", from_value(grant.clone()).unwrap());
        assert_eq!(needed(&all), [true, false, false]);
        all.set_grant("bank", "g", from_value(grant).unwrap());
        assert_eq!(needed(&all), [true, true, false]);
        all.set_gateway("shop", "web", None);
        assert!(all.objects.is_empty() && all.by_secret.is_empty());
    }
}
