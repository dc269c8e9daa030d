//! An index of the nodes that have pods or images of a workload. All other nodes score the same for
//! any workloads with equal requirements.

use std::collections::HashSet;
use std::sync::Arc;

use ahash::{HashMap, RandomState};

use crate::node::NodeFacts;
use crate::pod::PodInfo;

/// Nodes indexed by the owners of their pods and by their images.
#[derive(Default)]
pub(crate) struct LocalityIndex {
    /// How many pods an owner has on a node.
    owners: HashMap<Arc<str>, HashMap<Arc<str>, u32>>,
    images: HashMap<String, HashSet<Arc<str>, RandomState>>,
}

impl LocalityIndex {
    /// Records that a pod was added to a node or removed from it.
    pub fn pod(&mut self, pod: &PodInfo, node: &Arc<str>, came: bool) {
        let Some(owner) = &pod.owner else { return };
        if came {
            let nodes = self.owners.entry(Arc::clone(owner)).or_default();
            *nodes.entry(Arc::clone(node)).or_insert(0) += 1;
            return;
        }
        let Some(nodes) = self.owners.get_mut(owner) else {
            return;
        };
        if let Some(count) = nodes.get_mut(node) {
            *count -= 1;
            if *count == 0 {
                nodes.remove(node);
            }
        }
        if nodes.is_empty() {
            self.owners.remove(owner);
        }
    }

    /// Adds or removes the images of a node.
    pub fn images(&mut self, node: &NodeFacts, has: bool) {
        for image in &node.images {
            if has {
                let nodes = self.images.entry(image.clone()).or_default();
                nodes.insert(Arc::clone(&node.name));
            } else if let Some(nodes) = self.images.get_mut(image) {
                nodes.remove(&node.name);
                if nodes.is_empty() {
                    self.images.remove(image);
                }
            }
        }
    }

    /// The names of the nodes that have pods or images of the pod's workload. May contain
    /// duplicates.
    pub fn to<'a>(&'a self, pod: &'a PodInfo) -> impl Iterator<Item = &'a Arc<str>> {
        let owner = pod
            .owner
            .iter()
            .filter_map(move |owner| self.owners.get(owner));
        let images = pod
            .images
            .iter()
            .filter_map(move |image| self.images.get(image));
        owner.flat_map(HashMap::keys).chain(images.flatten())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plugins::testing::pod;
    use serde_json::json;

    #[test]
    fn a_node_is_familiar_by_pods_of_the_owner_and_by_images() {
        let replica = |owner: &str| {
            let mut pod = pod(json!({}));
            (pod.owner, pod.images) = (Some(owner.into()), vec!["app:v1".to_owned()]);
            pod
        };
        let holds = |name: &str, image: &str| NodeFacts {
            name: name.into(),
            images: [image.to_owned()].into(),
            ..NodeFacts::default()
        };
        let mut familiar = LocalityIndex::default();
        let known = |familiar: &LocalityIndex, owner: &str| {
            let pod = replica(owner);
            let mut nodes: Vec<String> = familiar.to(&pod).map(ToString::to_string).collect();
            nodes.sort();
            nodes.dedup();
            nodes.join(" ")
        };
        for (owner, node) in [("a", "n1"), ("a", "n1"), ("a", "n2"), ("b", "n3")] {
            familiar.pod(&replica(owner), &node.into(), true);
        }
        familiar.images(&holds("n4", "app:v1"), true);
        familiar.images(&holds("n5", "app:v2"), true);
        assert_eq!(known(&familiar, "a"), "n1 n2 n4");
        familiar.pod(&replica("a"), &"n1".into(), false);
        assert_eq!(known(&familiar, "a"), "n1 n2 n4");
        familiar.pod(&replica("a"), &"n1".into(), false);
        familiar.images(&holds("n4", "app:v1"), false);
        assert_eq!(known(&familiar, "a"), "n2");
        assert_eq!(known(&familiar, "c"), "");
        familiar.pod(&replica("a"), &"n2".into(), false);
        familiar.pod(&replica("b"), &"n3".into(), false);
        familiar.images(&holds("n5", "app:v2"), false);
        assert!(familiar.owners.is_empty() && familiar.images.is_empty());
    }
}
