//! The annotation [`euston_api::release::PRIVATE`] of an EndpointSlice.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use euston_gateway::annotations::{AUTH_URL, BASIC_AUTH_SECRET};
use euston_gateway::model::Origin;
use euston_gateway::policy::Policy;

/// Marks a request from an Ingress that has its Service's name.
#[derive(Debug, Clone)]
pub(crate) struct OwnRoute(pub(crate) Arc<Origin>);

/// The pods that the application's Ingress must not reach, by its annotation and that annotation's value.
#[derive(Debug)]
pub(super) struct Private(BTreeMap<String, BTreeMap<String, Vec<IpAddr>>>);

impl Private {
    pub(super) fn parse(text: &str) -> Self {
        Self(serde_json::from_str(text).unwrap_or_default())
    }

    /// The pods whose release has another authentication than this policy.
    pub(super) fn withheld<'a>(&'a self, policy: &'a Policy) -> impl Iterator<Item = &'a IpAddr> {
        let values = [
            (
                BASIC_AUTH_SECRET,
                policy.basic_auth.as_ref().map(|auth| &*auth.secret),
            ),
            (
                AUTH_URL,
                policy.external_auth.as_ref().map(|auth| &*auth.url),
            ),
        ];
        let lists = values.into_iter().filter_map(|(key, value)| {
            let by_value = self.0.get(key)?;
            by_value.get(value.unwrap_or_default()).or(by_value.get(""))
        });
        lists.flatten()
    }
}
