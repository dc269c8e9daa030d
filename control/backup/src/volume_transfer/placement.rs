//! Choosing a node for a claim's volume by the node selectors, affinities and tolerations of its workloads.

use std::cmp::Reverse;

use euston_api::placement::{NodeTerms, is_tolerated};
use euston_api::volumes::{local_path_node, pod_claims};
use euston_client::Api;
use k8s_openapi::api::apps::v1::{Deployment, StatefulSet};
use k8s_openapi::api::batch::v1::CronJob;
use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim, PodSpec};
use kube::api::ListParams;
use kube::{Client, ResourceExt};

use super::pods;

/// A pod or pod template, and the names of its claims.
struct Workload {
    spec: PodSpec,
    claims: Vec<String>,
    /// It is a replica of a StatefulSet, and within the set's size.
    is_expected: bool,
}

impl Workload {
    fn of(spec: PodSpec) -> Self {
        let claims = pod_claims("", &spec).into_iter();
        let claims = claims.map(|one| one.claim).collect();
        Self {
            spec,
            claims,
            is_expected: false,
        }
    }

    /// The replica of a StatefulSet that `claim` belongs to, or else any replica.
    fn of_set(set: StatefulSet, claim: &str) -> Option<Self> {
        let (name, spec) = (set.name_any(), set.spec);
        let mut workload = Self::of(spec.template.spec?);
        let (_, ordinal) = claim.rsplit_once('-').unwrap_or_default();
        let first = spec.ordinals.and_then(|all| all.start).unwrap_or_default();
        let replicas = first..first.saturating_add(spec.replicas.unwrap_or(1));
        workload.is_expected = ordinal.parse().is_ok_and(|one| replicas.contains(&one));
        let templates = spec.volume_claim_templates.into_iter().flatten();
        let claims = templates.map(|one| format!("{}-{name}-{ordinal}", one.name_any()));
        workload.claims.extend(claims);
        Some(workload)
    }

    fn can_run_on(&self, node: &Node) -> bool {
        let taints = node
            .spec
            .iter()
            .flat_map(|spec| spec.taints.iter().flatten());
        let mut taints = taints.filter(|taint| taint.effect != "PreferNoSchedule");
        let tolerations = self.spec.tolerations.as_deref().unwrap_or_default();
        NodeTerms::of_pod(&self.spec).matches(&node.name_any(), node.labels())
            && taints.all(|taint| is_tolerated(taint, tolerations))
    }
}

/// What the choice for one claim depends on.
pub(crate) struct PlacementInputs {
    namespace: String,
    /// Those that use the claim.
    workloads: Vec<Workload>,
    nodes: Vec<Node>,
    volumes: Vec<PersistentVolume>,
}

pub(super) fn is_ready(node: &Node) -> bool {
    let status = node.status.iter();
    let mut conditions = status.flat_map(|status| status.conditions.iter().flatten());
    conditions.any(|condition| condition.type_ == "Ready" && condition.status == "True")
}

impl PlacementInputs {
    pub(crate) async fn read(
        client: &Client,
        claim: &PersistentVolumeClaim,
    ) -> anyhow::Result<Self> {
        let (namespace, name) = (claim.namespace().unwrap_or_default(), claim.name_any());
        let all = ListParams::default();
        let deployments = Api::<Deployment>::namespaced(client.clone(), &namespace);
        let sets = Api::<StatefulSet>::namespaced(client.clone(), &namespace);
        let jobs = Api::<CronJob>::namespaced(client.clone(), &namespace);
        let pods = pods::using(client, claim).await?.into_iter();
        let mut specs: Vec<PodSpec> = pods.filter_map(|pod| pod.spec).collect();
        let deployments = deployments.list(&all).await?.items.into_iter();
        specs.extend(deployments.filter_map(|one| one.spec.template.spec));
        let jobs = jobs.list(&all).await?.items.into_iter();
        specs.extend(jobs.filter_map(|one| one.spec.job_template.spec?.template.spec));
        let sets = sets.list(&all).await?.items.into_iter();
        let sets = sets.filter_map(|set| Workload::of_set(set, &name));
        let mut workloads: Vec<_> = specs.into_iter().map(Workload::of).chain(sets).collect();
        workloads.retain(|workload| workload.claims.contains(&name));
        Ok(Self {
            namespace,
            workloads,
            nodes: Api::all(client.clone()).list(&all).await?.items,
            volumes: Api::all(client.clone()).list(&all).await?.items,
        })
    }

    /// Whether a StatefulSet is going to create a pod for the claim.
    pub(crate) fn expects_pod(&self) -> bool {
        self.workloads.iter().any(|workload| workload.is_expected)
    }

    pub(super) fn node(&self, name: &str) -> Option<&Node> {
        self.nodes.iter().find(|node| node.name_any() == name)
    }

    /// Whether the claim's pods can be scheduled on the node, apart from its free resources.
    pub(super) fn suits(&self, node: &Node) -> bool {
        let is_cordoned = node.spec.as_ref().and_then(|spec| spec.unschedulable) == Some(true);
        is_ready(node) && !is_cordoned && self.workloads.iter().all(|one| one.can_run_on(node))
    }

    /// The node that has the most other volumes of the same pods, and then the fewest volumes.
    pub(crate) fn choose(&self, is_eligible: impl Fn(&str) -> bool) -> Option<String> {
        let is_sibling = |volume: &&PersistentVolume| {
            let claim = volume.spec.as_ref().and_then(|s| s.claim_ref.as_ref());
            let claim = claim.filter(|claim| claim.namespace.as_ref() == Some(&self.namespace));
            let is_bound = volume.status.as_ref().and_then(|s| s.phase.as_deref()) == Some("Bound");
            let name = claim.and_then(|claim| claim.name.as_ref().filter(|_| is_bound));
            name.is_some_and(|name| self.workloads.iter().any(|one| one.claims.contains(name)))
        };
        let rank = |name: &String| {
            let volumes = self.volumes.iter();
            let volumes = volumes.filter(|volume| local_path_node(volume) == Some(name.as_str()));
            let siblings = volumes.clone().filter(is_sibling).count();
            (Reverse(siblings), volumes.count())
        };
        let suitable = self.nodes.iter().filter(|node| self.suits(node));
        let names = suitable.map(Node::name_any);
        names.filter(|name| is_eligible(name)).min_by_key(rank)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use euston_api::local_path::Directory;
    use serde_json::{Value, from_value, json};

    #[test]
    fn a_volume_goes_where_its_pods_can_run_and_to_their_other_volumes() {
        let check = |pod: Value, volumes: &[(&str, &str)], expect: Option<&str>| {
            let node = |name: &str, ready: &str, spec: Value| {
                let status = json!({"conditions": [{"type": "Ready", "status": ready}]});
                let metadata = json!({"name": name, "labels": {"disk": name}});
                from_value(json!({"metadata": metadata, "spec": spec, "status": status})).unwrap()
            };
            let volume = |(claim, node): &(&str, &str)| {
                let spec = json!({"claimRef": {"namespace": "shop", "name": claim}});
                let volume = json!({"spec": spec, "status": {"phase": "Bound"}});
                let (mut volume, node) = (from_value(volume).unwrap(), (*node).to_owned());
                let handle = String::new();
                Directory { node, handle }.apply(&mut volume);
                volume
            };
            let templates = ["data", "log"].map(|name| json!({"metadata": {"name": name}}));
            let spec = json!({"template": {"spec": pod}, "volumeClaimTemplates": templates});
            let set = from_value(json!({"metadata": {"name": "db"}, "spec": spec})).unwrap();
            let taints = json!({"taints": [{"key": "k", "effect": "NoSchedule"}]});
            let survey = PlacementInputs {
                namespace: "shop".to_owned(),
                workloads: vec![Workload::of_set(set, "data-db-1").unwrap()],
                nodes: vec![
                    node("down", "Unknown", json!({})),
                    node("cordoned", "True", json!({"unschedulable": true})),
                    node("tainted", "True", taints),
                    node("a", "True", json!({})),
                    node("b", "True", json!({})),
                ],
                volumes: volumes.iter().map(volume).collect(),
            };
            assert_eq!(survey.choose(|_| true).as_deref(), expect, "{pod}");
        };
        check(json!({}), &[], Some("a"));
        check(json!({}), &[("log-db-0", "a")], Some("b"));
        check(json!({}), &[("log-db-1", "b")], Some("b"));
        check(json!({"nodeSelector": {"disk": "b"}}), &[], Some("b"));
        check(json!({"nodeSelector": {"disk": "tainted"}}), &[], None);
        let tolerant = json!({"tolerations": [{"operator": "Exists"}]});
        check(tolerant, &[], Some("tainted"));
    }
}
