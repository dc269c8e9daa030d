//! The node requirements of a pod's claims, computed once per scheduling cycle. Follows
//! kube-scheduler's `VolumeBinding` plugin, including its messages.

use std::sync::Arc;

use euston_api::owners;
use euston_api::volumes::{
    BIND_COMPLETED, NO_PROVISIONER, PodClaim, SELECTED_NODE, WAIT_FOR_FIRST_CONSUMER, annotation,
    best, claim_class, is_for,
};
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use k8s_openapi::api::storage::v1::StorageClass;

use crate::framework::Reason;
use crate::node::NodeFacts;
use crate::pod::PodInfo;
use euston_api::placement::NodeTerms;

/// Where claims, volumes and classes are looked up.
pub trait Storage {
    /// A claim by namespace and name.
    fn claim(&self, namespace: &str, name: &str) -> Option<Arc<PersistentVolumeClaim>>;
    /// A volume by name.
    fn volume(&self, name: &str) -> Option<Arc<PersistentVolume>>;
    /// The unclaimed volumes of the claim's class, and those reserved for the claim.
    fn candidates(&self, claim: &PersistentVolumeClaim) -> Vec<Arc<PersistentVolume>>;
    /// A class by name.
    fn class(&self, name: &str) -> Option<Arc<StorageClass>>;
    /// Whether the claim is used by a scheduled pod other than `pod_uid`.
    fn used_by_another(&self, namespace: &str, claim: &str, pod_uid: &str) -> bool;
}

/// The combined requirements of a pod's claims.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Demand {
    /// A reason that rules out every node.
    pub nowhere: Option<Reason>,
    /// The node affinity of each bound volume.
    reach: Vec<NodeTerms>,
    /// Unbound claims that wait for a node to be selected.
    open: Vec<Open>,
}

/// A claim that is bound only after a node is selected.
#[derive(Clone, Debug)]
struct Open {
    claim: Arc<PersistentVolumeClaim>,
    /// The node selected by an earlier attempt whose volume was not ready in time.
    node: Option<String>,
    /// Available volumes that match the claim.
    volumes: Vec<(Arc<PersistentVolume>, NodeTerms)>,
    /// The nodes on which a volume can be provisioned. `None` if the class has no provisioner.
    made: Option<NodeTerms>,
}

impl PartialEq for Open {
    fn eq(&self, other: &Self) -> bool {
        self.claim == other.claim && self.volumes == other.volumes && self.made == other.made
    }
}

/// How an unbound claim gets its volume on the selected node.
#[derive(Clone, Debug)]
pub enum Choice {
    /// Bind it to this available volume.
    Take(Arc<PersistentVolumeClaim>, Arc<PersistentVolume>),
    /// Provision a volume on the node.
    Make(Arc<PersistentVolumeClaim>),
}

impl Choice {
    /// The claim that needs the volume.
    pub fn claim(&self) -> &PersistentVolumeClaim {
        match self {
            Self::Take(claim, _) | Self::Make(claim) => claim,
        }
    }
}

/// Whether the claim's binding is complete.
pub fn is_bound(claim: &PersistentVolumeClaim) -> bool {
    let name = claim.spec.as_ref().and_then(|s| s.volume_name.as_deref());
    name.is_some_and(|name| !name.is_empty())
        && annotation(&claim.metadata, BIND_COMPLETED).is_some()
}

impl Demand {
    /// Looks up what `pod` needs.
    pub fn of(pod: &PodInfo, storage: &impl Storage) -> Self {
        let mut demand = Self::default();
        for wanted in &pod.claims {
            if let Err(why) = demand.add(pod, wanted, storage) {
                demand.nowhere = Some(why);
                break;
            }
        }
        demand
    }

    fn add(
        &mut self,
        pod: &PodInfo,
        wanted: &PodClaim,
        storage: &impl Storage,
    ) -> Result<(), Reason> {
        let (namespace, name) = (&*pod.key.namespace, wanted.claim.as_str());
        let Some(claim) = storage.claim(namespace, name) else {
            return Err(Reason::from(if wanted.ephemeral {
                format!(
                    "waiting for ephemeral volume controller to create the persistentvolumeclaim {name:?}"
                )
            } else {
                format!("persistentvolumeclaim {name:?} not found")
            }));
        };
        if claim.metadata.deletion_timestamp.is_some() {
            let why = format!("persistentvolumeclaim {name:?} is being deleted");
            return Err(why.into());
        }
        if wanted.ephemeral && !owners::is_controlled_by(&claim.metadata, &pod.uid) {
            let why = format!(
                "PVC {namespace}/{name} was not created for pod {} (pod is not owner)",
                pod.key
            );
            return Err(why.into());
        }
        let modes = claim.spec.as_ref().and_then(|s| s.access_modes.as_ref());
        if modes.is_some_and(|m| m.iter().any(|m| m == "ReadWriteOncePod"))
            && storage.used_by_another(namespace, name, &pod.uid)
        {
            return Err(Reason::Fixed(
                "node has pod using PersistentVolumeClaim with the same name and ReadWriteOncePod access mode",
            ));
        }
        let volume = claim.spec.as_ref().and_then(|s| s.volume_name.as_deref());
        let volume = volume.unwrap_or_default();
        if is_bound(&claim) {
            let Some(volume) = storage.volume(volume) else {
                let why = format!(
                    "persistentvolumeclaim {name:?} bound to non-existent persistentvolume {volume:?}"
                );
                return Err(why.into());
            };
            self.reach.extend(NodeTerms::of_volume(&volume));
            return Ok(());
        }
        let class = storage.class(claim_class(&claim));
        let mode = class
            .as_ref()
            .and_then(|c| c.volume_binding_mode.as_deref());
        let (Some(class), Some(WAIT_FOR_FIRST_CONSUMER), "") = (&class, mode, volume) else {
            return Err(Reason::Fixed(
                "pod has unbound immediate PersistentVolumeClaims",
            ));
        };
        let mut left = storage.candidates(&claim);
        let mut volumes = Vec::new();
        // Sort the volumes from best to worst match. The order does not depend on the node.
        while let Some(next) = best(&claim, &left).cloned() {
            left.retain(|volume| volume.metadata.name != next.metadata.name);
            let meant = is_for(&next, &claim);
            let terms = NodeTerms::of_volume(&next).unwrap_or_default();
            volumes.push((next, terms));
            if meant {
                break;
            }
        }
        self.open.push(Open {
            node: annotation(&claim.metadata, SELECTED_NODE).map(str::to_owned),
            volumes,
            made: (class.provisioner != NO_PROVISIONER).then(|| NodeTerms::of_class(class)),
            claim,
        });
        Ok(())
    }

    /// Whether the claims place no requirement on nodes.
    pub fn is_empty(&self) -> bool {
        self.nowhere.is_none() && self.reach.is_empty() && self.open.is_empty()
    }

    /// Chooses a volume for each unbound claim, assuming that the pod runs on `node`.
    ///
    /// # Errors
    /// Returns the reason if the node is not feasible.
    pub fn choose(&self, node: &NodeFacts) -> Result<Vec<Choice>, Reason> {
        if !self
            .reach
            .iter()
            .all(|terms| terms.matches(&node.name, &node.labels))
        {
            return Err(Reason::Fixed(
                "node(s) didn't match PersistentVolume's node affinity",
            ));
        }
        let mut choices: Vec<Choice> = Vec::new();
        for open in &self.open {
            let taken = |volume: &PersistentVolume| {
                let name = &volume.metadata.name;
                choices
                    .iter()
                    .any(|c| matches!(c, Choice::Take(_, other) if other.metadata.name == *name))
            };
            let elsewhere = open.node.as_ref().is_some_and(|n| **n != *node.name);
            let mut free = open.volumes.iter();
            let free = free
                .find(|(volume, terms)| terms.matches(&node.name, &node.labels) && !taken(volume));
            let choice = match (free, &open.made) {
                _ if elsewhere => None,
                (Some((volume, _)), _) if open.node.is_none() => {
                    Some(Choice::Take(open.claim.clone(), volume.clone()))
                }
                (_, Some(made)) if made.matches(&node.name, &node.labels) => {
                    Some(Choice::Make(open.claim.clone()))
                }
                _ => None,
            };
            choices.push(choice.ok_or(Reason::Fixed(
                "node(s) didn't find available persistent volumes to bind",
            ))?);
        }
        Ok(choices)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cache::Cache;
    use crate::cycle::Scheduler;
    use crate::default_plugins;
    use crate::plugins::testing::{pod, requesting};
    use serde::de::DeserializeOwned;
    use serde_json::{Value, json};

    /// An in-memory list of API objects.
    struct FakeObjects(Vec<Value>);

    impl FakeObjects {
        fn find<T: DeserializeOwned>(&self, kind: &str, name: &str) -> Option<Arc<T>> {
            let mut all = self.0.iter();
            let found = all.find(|o| o["kind"] == kind && o["metadata"]["name"] == name)?;
            Some(Arc::new(serde_json::from_value(found.clone()).unwrap()))
        }
    }

    impl Storage for FakeObjects {
        fn claim(&self, _: &str, name: &str) -> Option<Arc<PersistentVolumeClaim>> {
            self.find("PersistentVolumeClaim", name)
        }
        fn volume(&self, name: &str) -> Option<Arc<PersistentVolume>> {
            self.find("PersistentVolume", name)
        }
        fn candidates(&self, _: &PersistentVolumeClaim) -> Vec<Arc<PersistentVolume>> {
            let all = self.0.iter().filter(|o| o["kind"] == "PersistentVolume");
            all.map(|o| Arc::new(serde_json::from_value(o.clone()).unwrap()))
                .collect()
        }
        fn class(&self, name: &str) -> Option<Arc<StorageClass>> {
            self.find("StorageClass", name)
        }
        fn used_by_another(&self, _: &str, claim: &str, _: &str) -> bool {
            claim == "busy"
        }
    }

    fn node(name: &str) -> NodeFacts {
        NodeFacts {
            name: name.into(),
            labels: [("host".to_owned(), name.to_owned())].into(),
            ..NodeFacts::default()
        }
    }

    fn claim(name: &str, class: &str, volume: &str) -> Value {
        let annotations = match volume {
            "" => json!({}),
            _ => json!({(BIND_COMPLETED): "yes"}),
        };
        json!({"kind": "PersistentVolumeClaim", "apiVersion": "v1", "metadata": {"name": name, "namespace": "default", "annotations": annotations},
            "spec": {"accessModes": ["ReadWriteOnce"], "storageClassName": class, "volumeName": volume,
                "resources": {"requests": {"storage": "1Gi"}}}})
    }

    fn volume(name: &str, class: &str, host: &str) -> Value {
        json!({"kind": "PersistentVolume", "apiVersion": "v1", "metadata": {"name": name},
            "spec": {"capacity": {"storage": "1Gi"}, "accessModes": ["ReadWriteOnce"], "storageClassName": class,
                "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [{"key": "host", "operator": "In", "values": [host]}]}]}}},
            "status": {"phase": "Available"}})
    }

    fn class(name: &str, provisioner: &str, mode: &str) -> Value {
        json!({"kind": "StorageClass", "apiVersion": "storage.k8s.io/v1", "metadata": {"name": name},
            "provisioner": provisioner, "volumeBindingMode": mode})
    }

    /// The outcome on nodes a and b for a pod with these claims.
    fn decided(claims: &[&str], known: &FakeObjects) -> [String; 2] {
        let volumes: Vec<Value> = claims
            .iter()
            .map(|c| json!({"name": c, "persistentVolumeClaim": {"claimName": c}}))
            .collect();
        let demand = Demand::of(&pod(json!({"volumes": volumes})), known);
        ["a", "b"].map(|name| {
            if let Some(why) = &demand.nowhere {
                return why.to_string();
            }
            match demand.choose(&node(name)) {
                Err(why) => why.to_string(),
                Ok(choices) => choices
                    .iter()
                    .map(|choice| match choice {
                        Choice::Take(_, volume) => volume.metadata.name.clone().unwrap(),
                        Choice::Make(_) => "new".to_owned(),
                    })
                    .collect::<Vec<_>>()
                    .join(","),
            }
        })
    }

    #[test]
    fn volumes_choose_the_node_or_the_node_chooses_them() {
        let later = "WaitForFirstConsumer";
        let mut chosen = claim("chosen", "made", "");
        chosen["metadata"]["annotations"] = json!({(SELECTED_NODE): "b"});
        let mut going = claim("going", "made", "");
        going["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
        let mut busy = claim("busy", "made", "");
        busy["spec"]["accessModes"] = json!(["ReadWriteOncePod"]);
        let known = FakeObjects(vec![
            class("made", "x.com/y", later),
            class("found", NO_PROVISIONER, later),
            class("now", "x.com/y", "Immediate"),
            volume("pv-a", "found", "a"),
            volume("pv-b", "found", "b"),
            volume("pv-b2", "found", "b"),
            claim("bound", "found", "pv-a"),
            claim("lost", "found", "pv-x"),
            claim("new", "made", ""),
            claim("one", "found", ""),
            claim("two", "found", ""),
            claim("early", "now", ""),
            claim("classless", "", ""),
            chosen,
            going,
            busy,
        ]);
        let check = |claims: &[&str], on_a: &str, on_b: &str| {
            assert_eq!(decided(claims, &known), [on_a, on_b], "{claims:?}");
        };
        let nowhere = |claims: &[&str], why: &str| check(claims, why, why);
        let none = "node(s) didn't find available persistent volumes to bind";
        check(&[], "", "");
        check(
            &["bound"],
            "",
            "node(s) didn't match PersistentVolume's node affinity",
        );
        check(&["new"], "new", "new");
        check(&["one"], "pv-a", "pv-b");
        check(&["one", "two"], none, "pv-b,pv-b2");
        check(&["chosen"], none, "new");
        nowhere(
            &["early"],
            "pod has unbound immediate PersistentVolumeClaims",
        );
        nowhere(
            &["new", "classless"],
            "pod has unbound immediate PersistentVolumeClaims",
        );
        nowhere(&["none"], "persistentvolumeclaim \"none\" not found");
        nowhere(
            &["going"],
            "persistentvolumeclaim \"going\" is being deleted",
        );
        nowhere(
            &["lost"],
            "persistentvolumeclaim \"lost\" bound to non-existent persistentvolume \"pv-x\"",
        );
        nowhere(
            &["busy"],
            "node has pod using PersistentVolumeClaim with the same name and ReadWriteOncePod access mode",
        );
    }

    #[test]
    fn room_is_made_for_a_pod_on_a_node_that_its_volumes_can_be_reached_from() {
        let known = FakeObjects(vec![
            claim("data", "found", "pv-b"),
            volume("pv-b", "found", "b"),
        ]);
        let mut cache = Cache::new();
        for name in ["a", "b", "c"] {
            let facts = node(name);
            let resources = json!({"status": {"allocatable": {"cpu": "1", "pods": "9"}}});
            let resources = NodeFacts::new(&serde_json::from_value(resources).unwrap());
            cache.set_node(NodeFacts {
                allocatable: resources.allocatable,
                ..facts
            });
            cache.set_pod(requesting(&format!("on-{name}"), json!({"cpu": "1"})), name);
        }
        let mut new = requesting("new", json!({"cpu": "1"}));
        new.priority = 1;
        new.claims = pod(
            json!({"volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": "data"}}]}),
        )
        .claims;
        new.volumes = Demand::of(&new, &known);
        let found = Scheduler::new(default_plugins(), 1).preempt(&new, &mut cache, &[]);
        let found = found.expect("there is a way");
        assert_eq!(&*cache.nodes()[found.node].facts.name, "b");
        assert_eq!(&*found.victims[0].key.name, "on-b");
    }
}
