//! Which nodes may publish events for which namespaces.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use euston_api::standby::{GRANT, Grant};
use euston_client::{Api, Informer, without_managed_fields};
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::Pod;
use parking_lot::RwLock;
use tokio_util::sync::CancellationToken;

/// A standby serves for at most a minute after the request that wakes its Deployment.
const STANDBY_WINDOW: Duration = Duration::from_secs(60);

/// Follows pods and standby grants.
pub(super) struct Placement(Arc<RwLock<Index>>);

impl euston_dispatcher::Placement for Placement {
    fn runs_namespace(&self, node: &str, namespace: &str) -> bool {
        self.0.read().allows(node, namespace, Instant::now())
    }
}

/// Keeps a [`Placement`] current until `stop`.
pub(super) fn follow(
    client: &kube::Client,
    pods: &Informer<Pod>,
    stop: CancellationToken,
) -> Placement {
    let index = Arc::new(RwLock::new(Index::default()));
    let of_pods = index.clone();
    pods.on_change(move |delta| {
        let [old, new] = [delta.old, delta.new].map(|pod| location(pod?));
        if old != new {
            of_pods.write().replace(old, new);
        }
    });
    let deployments = Api::<Deployment>::all(without_managed_fields(client));
    let deployments = Informer::builder(deployments).trim(trim).start(stop);
    let of_grants = index.clone();
    deployments.on_change(move |delta| {
        let [old, new] = [delta.old, delta.new].map(|one| one.map(Arc::as_ref));
        let mut index = of_grants.write();
        index.replace_deployment(old, new, Instant::now());
    });
    Placement(index)
}

/// Keeps only the grant and the number of replicas.
fn trim(deployment: &mut Deployment) {
    let mut kept = Deployment::default();
    kept.spec.replicas = deployment.spec.replicas;
    kept.metadata = std::mem::take(&mut deployment.metadata);
    (kept.metadata.labels, kept.metadata.owner_references) = (None, None);
    if let Some(annotations) = &mut kept.metadata.annotations {
        annotations.retain(|name, _| name == GRANT);
    }
    *deployment = kept;
}

/// The node and namespace of a pod that can run. A terminating one can.
fn location(pod: &Pod) -> Option<(&str, &str)> {
    let phase = pod.status.as_ref().and_then(|one| one.phase.as_deref());
    if matches!(phase, Some("Succeeded" | "Failed")) {
        return None;
    }
    let node = pod.spec.as_ref()?.node_name.as_deref()?;
    Some((node, pod.metadata.namespace.as_deref()?))
}

fn grant(deployment: Option<&Deployment>) -> Option<&String> {
    deployment?.metadata.annotations.as_ref()?.get(GRANT)
}

#[derive(Default)]
struct Index {
    /// The number of pods and granted standbys, by node and namespace.
    counts: HashMap<Box<str>, HashMap<Box<str>, u32>>,
    /// When a Deployment without a grant last left zero replicas, by namespace. A standby that needs no grant may serve it then, and
    /// no object names that standby's node.
    woken: HashMap<Box<str>, Instant>,
}

impl Index {
    fn allows(&self, node: &str, namespace: &str, now: Instant) -> bool {
        let of_node = self.counts.get(node);
        of_node.is_some_and(|counts| counts.contains_key(namespace))
            || (self.woken.get(namespace)).is_some_and(|at| now < *at + STANDBY_WINDOW)
    }

    /// Each item is a node and a namespace.
    fn replace<'a>(
        &mut self,
        old: impl IntoIterator<Item = (&'a str, &'a str)>,
        new: impl IntoIterator<Item = (&'a str, &'a str)>,
    ) {
        for (node, namespace) in new {
            let counts = self.counts.entry(node.into()).or_default();
            *counts.entry(namespace.into()).or_default() += 1;
        }
        for (node, namespace) in old {
            let Some(counts) = self.counts.get_mut(node) else {
                continue;
            };
            match counts.get_mut(namespace) {
                Some(count @ 2..) => *count -= 1,
                _ => drop(counts.remove(namespace)),
            }
            if counts.is_empty() {
                self.counts.remove(node);
            }
        }
    }

    fn replace_deployment(
        &mut self,
        old: Option<&Deployment>,
        new: Option<&Deployment>,
        now: Instant,
    ) {
        let namespace = new.or(old).and_then(|one| one.metadata.namespace.as_ref());
        let namespace = namespace.map_or("", String::as_str);
        if grant(old) != grant(new) {
            let pods = |one| grant(one).map_or(Vec::new(), |text| Grant::parse(text).pods);
            let (old, new) = (pods(old), pods(new));
            self.replace(
                old.iter().map(|pod| (pod.node.as_str(), namespace)),
                new.iter().map(|pod| (pod.node.as_str(), namespace)),
            );
        }
        let is_zero = |one: Option<&Deployment>| one.map(|one| one.spec.replicas == Some(0));
        if (is_zero(old), is_zero(new)) == (Some(true), Some(false)) && grant(new).is_none() {
            self.woken.retain(|_, at| now < *at + STANDBY_WINDOW);
            self.woken.insert(namespace.into(), now);
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn deployment(replicas: i32, standby: Option<&str>) -> Deployment {
        let mut deployment = Deployment::default();
        deployment.metadata.namespace = Some("shop".to_owned());
        deployment.spec.replicas = Some(replicas);
        let grant = standby.map(|node| json!({"pods": [{"uid": "1", "node": node, "ip": ""}]}));
        deployment.metadata.annotations =
            grant.map(|grant| [(GRANT.to_owned(), grant.to_string())].into());
        trim(&mut deployment);
        deployment
    }

    #[test]
    fn a_pod_counts_from_its_binding_to_its_end() {
        for (node, phase, counts) in [
            (None, "Pending", false),
            (Some("a"), "Pending", true),
            (Some("a"), "Running", true),
            (Some("a"), "Succeeded", false),
        ] {
            let pod = json!({
                "metadata": {"namespace": "shop", "deletionTimestamp": "2026-01-01T00:00:00Z"},
                "spec": {"nodeName": node, "containers": []}, "status": {"phase": phase},
            });
            let pod = serde_json::from_value(pod).unwrap();
            assert_eq!(location(&pod), counts.then_some(("a", "shop")), "{phase}");
        }
    }

    #[test]
    fn a_node_is_allowed_until_its_last_pod_and_grant_are_gone() {
        let (mut index, now) = (Index::default(), Instant::now());
        let (idle, awake) = (deployment(0, Some("a")), deployment(1, Some("a")));
        index.replace(None, Some(("a", "shop")));
        index.replace_deployment(None, Some(&idle), now);
        index.replace(Some(("a", "shop")), None);
        index.replace_deployment(Some(&idle), Some(&awake), now);
        assert!(index.allows("a", "shop", now));
        assert!(!index.allows("b", "shop", now) && !index.allows("a", "bank", now));
        index.replace_deployment(Some(&awake), None, now);
        assert!(index.counts.is_empty() && !index.allows("a", "shop", now));
    }

    #[test]
    fn a_standby_without_a_grant_may_publish_while_its_deployment_wakes() {
        let (mut index, now) = (Index::default(), Instant::now());
        let (idle, awake) = (deployment(0, None), deployment(1, None));
        index.replace_deployment(None, Some(&awake), now);
        index.replace_deployment(Some(&awake), Some(&idle), now);
        assert!(!index.allows("a", "shop", now));
        index.replace_deployment(Some(&idle), Some(&awake), now);
        assert!(index.allows("a", "shop", now) && !index.allows("a", "bank", now));
        assert!(!index.allows("a", "shop", now + STANDBY_WINDOW));
    }
}
