//! Finds the application behind a subscriber's URL.

use std::time::Duration;

use euston_api::split::{self, SPLIT};
use euston_client::{Informer, ObjectKey};
use euston_knative::template::REQUEST_TIMEOUT;
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::Service;

use crate::informers::Informers;

/// The default and the limit of [`REQUEST_TIMEOUT`].
const TIMEOUT_SECONDS: (u64, u64) = (600, 86_400);

/// The Service that a URL names, if it is in `namespace`. A backlog must not scale the workloads of another team, whose
/// policies may refuse its deliveries.
pub(super) fn service_of(url: &str, namespace: &str) -> Option<ObjectKey> {
    let url: http::Uri = url.parse().ok()?;
    let host = url.host()?.trim_end_matches('.');
    let (name, domain) = host.split_once('.').unwrap_or((host, namespace));
    let suffix = domain.strip_prefix(namespace)?;
    let is_local = ["", ".svc", ".svc.cluster.local"].contains(&suffix);
    is_local.then(|| ObjectKey::new(namespace, name))
}

/// The Services that get a Service's requests, with their weights.
pub(super) fn weights(services: &Informer<Service>, key: &ObjectKey) -> Vec<(Box<str>, u32)> {
    let parts = services
        .get_key(key)
        .and_then(|service| split::read(service.metadata.annotations.as_ref()?.get(SPLIT)?).ok());
    parts.unwrap_or_else(|| vec![(Box::from(&*key.name), 1)])
}

/// The longest request timeout of the Deployments behind a URL.
pub(super) fn application_timeout(
    informers: &Informers,
    url: &str,
    namespace: &str,
) -> Option<Duration> {
    let parts = weights(&informers.services, &service_of(url, namespace)?);
    let timeouts = parts.iter().filter_map(|(name, _)| {
        let service = informers.services.get(namespace, name)?;
        let selector = service
            .spec
            .as_ref()?
            .selector
            .as_ref()
            .filter(|all| !all.is_empty())?;
        let deployments = informers.deployments.list_namespace(namespace);
        let selected = deployments.iter().filter_map(|one| {
            let labels = one.spec.template.metadata.as_ref()?.labels.as_ref()?;
            let is_selected = selector
                .iter()
                .all(|(key, value)| labels.get(key) == Some(value));
            is_selected.then(|| request_timeout(one))
        });
        selected.max()
    });
    timeouts.max()
}

pub(super) fn request_timeout(deployment: &Deployment) -> Duration {
    let meta = deployment.spec.template.metadata.as_ref();
    let seconds = meta.and_then(|meta| {
        meta.annotations
            .as_ref()?
            .get(REQUEST_TIMEOUT)?
            .parse()
            .ok()
    });
    Duration::from_secs(
        seconds
            .unwrap_or(TIMEOUT_SECONDS.0)
            .clamp(1, TIMEOUT_SECONDS.1),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_service_of_the_same_namespace_is_scaled() {
        for (url, is_scaled) in [
            ("http://shop", true),
            ("http://shop.team:8080/a", true),
            ("http://shop.team.svc.cluster.local/a?b", true),
            ("http://shop.other.svc.cluster.local", false),
            ("http://shop.teams", false),
            ("https://shop.team.example.com", false),
            ("", false),
        ] {
            let expect = is_scaled.then(|| ObjectKey::new("team", "shop"));
            assert_eq!(service_of(url, "team"), expect, "{url}");
        }
    }
}
