//! The evidence and the verdict of a rollout check; see [`euston_api::canary`].
//!
//! [`Reports`] collects what the nodes count, `activity` tells whether a Service has traffic, and `verdict` judges. The
//! Deployment controller applies the verdict.

mod activity;
mod first_calls;
mod reports;
mod verdict;

use euston_api::canary::{STATE, State};
use euston_client::{Informer, ObjectKey};
use k8s_openapi::api::apps::v1::{Deployment, ReplicaSet};
use k8s_openapi::api::core::v1::Service;

pub(crate) use reports::Reports;
pub(crate) use verdict::{Class, Evidence, Verdict, decide_alone, decide_both};

use crate::informers::services_for;

/// The latest check of a ReplicaSet.
pub(crate) fn state(rs: &ReplicaSet) -> Option<State> {
    State::parse(rs.metadata.annotations.as_ref()?.get(STATE)?)
}

/// The Services whose requests nodes can split between a Deployment's old and new pods.
pub(crate) fn services(all: &Informer<Service>, deployment: &Deployment) -> Vec<ObjectKey> {
    let template = deployment.spec.template.metadata.as_ref();
    let Some(labels) = template.and_then(|meta| meta.labels.as_ref()) else {
        return Vec::new();
    };
    let is_split = |service: &Service| {
        service.spec.as_ref().is_some_and(|spec| {
            let mut selector = spec.selector.iter().flatten();
            selector.all(|(name, value)| labels.get(name) == Some(value))
                && spec.type_.as_deref() != Some("ExternalName")
                && spec.cluster_ip.as_deref() != Some("None")
                && spec.session_affinity.as_deref() != Some("ClientIP")
        })
    };
    let namespace = deployment.metadata.namespace.as_deref().unwrap_or_default();
    let candidates = services_for(all, namespace, labels);
    let split = candidates.iter().filter(|service| is_split(service));
    split.map(|one| ObjectKey::of(&one.metadata)).collect()
}
