//! The Ingresses and Gateways that ask for certificates.

use std::collections::BTreeSet;

use euston_client::reference;
use euston_gateway::api::Gateway;
use euston_gateway::ingress::wants_acme;
use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::api::networking::v1::Ingress;

use crate::plan;

/// An object that asks for the certificate in one Secret.
pub(crate) struct Requester {
    pub(crate) object: ObjectReference,
    pub(crate) hosts: BTreeSet<String>,
}

/// The Secrets of a Gateway's listeners, each with the host name. One in another namespace is not written, whatever grant
/// allows reading it.
pub(crate) fn listeners(gateway: &Gateway) -> Vec<(String, Option<&str>)> {
    let meta = &gateway.metadata;
    let is_wanted = wants_acme(meta) && meta.deletion_timestamp.is_none();
    let own = gateway
        .secrets()
        .filter(|((namespace, _), _)| is_wanted && meta.namespace.as_deref() == Some(namespace));
    own.map(|((_, name), host)| (name.to_string(), host))
        .collect()
}

impl Requester {
    pub(crate) fn ingress(ingress: &Ingress, secret: &str) -> Self {
        Self {
            object: reference(ingress),
            hosts: plan::hosts([ingress].into_iter(), secret),
        }
    }

    pub(crate) fn gateway(gateway: &Gateway, secret: &str) -> Self {
        let named = listeners(gateway)
            .into_iter()
            .filter(|(name, _)| name == secret);
        Self {
            object: reference(gateway),
            hosts: named
                .filter_map(|(_, host)| host.map(str::to_owned))
                .collect(),
        }
    }
}
