//! NodeRestriction: an agent may write only its own Node and the pods on it, and nothing that would
//! attract other pods to that node. Follows
//! `k8s.io/kubernetes/plugin/pkg/admission/noderestriction`.

use std::collections::BTreeMap;

use euston_access::User;
use euston_api::local_path::{self, retained_copy};
use euston_api::volumes::{FINALIZER_LOCAL_PATH, local_path_node};
use euston_model::error::Result;
use euston_model::kind::Part;
use euston_model::object::AnyObject;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{Node, PersistentVolume, Pod};
use k8s_openapi::api::storage::v1::CSINode;

use super::plugin::{Plugin, Request};
use crate::resources::Resource;

/// Rejects an agent's writes outside its own node.
pub struct NodeRestriction;

/// The operation that an agent requests.
#[derive(Clone, Copy, PartialEq)]
enum NodeOperation {
    Create,
    Update(Part),
    Delete,
}

impl Plugin for NodeRestriction {
    fn permit(&self, request: &Request<'_>, by: &User, object: &dyn AnyObject) -> Result<()> {
        let does = if request.creates() {
            NodeOperation::Create
        } else {
            NodeOperation::Update(request.part)
        };
        check(by, request, does, object)
    }

    fn delete(&self, resource: Resource<'_>, object: &dyn AnyObject) -> Result<()> {
        match resource.by {
            Some(by) => check(
                by,
                &Request::create(resource),
                NodeOperation::Delete,
                object,
            ),
            None => Ok(()),
        }
    }
}

fn check(
    by: &User,
    request: &Request<'_>,
    does: NodeOperation,
    object: &dyn AnyObject,
) -> Result<()> {
    let Some(me) = by.node() else {
        return Ok(());
    };
    let old = request.old;
    let name = object.meta().name.as_deref().unwrap_or_default();
    let refused = |why: String| Err(request.forbidden(object, &why));
    let was = old.unwrap_or(object).as_any();
    if let Some(pod) = was.downcast_ref::<Pod>() {
        let place = pod.spec.as_ref().and_then(|s| s.node_name.as_deref());
        let relabels = old.is_some_and(|old| {
            let labels = old.meta().labels.iter().flatten();
            labels.ne(object.meta().labels.iter().flatten())
        });
        return match does {
            NodeOperation::Create => refused(format!(
                "pod does not have \"kubernetes.io/config.mirror\" annotation, node {me:?} can only create mirror pods, and this cluster has no static pods"
            )),
            NodeOperation::Update(_) if place != Some(me) => refused(format!(
                "node {me:?} can only update pod status for pods with spec.nodeName set to itself"
            )),
            NodeOperation::Update(Part::Status) if relabels => refused(format!(
                "node {me:?} cannot update labels through pod status"
            )),
            NodeOperation::Delete if place != Some(me) => refused(format!(
                "node {me:?} can only delete pods with spec.nodeName set to itself"
            )),
            _ => Ok(()),
        };
    }
    if let (Some(old), Some(new)) = (
        was.downcast_ref::<PersistentVolume>(),
        object.as_any().downcast_ref::<PersistentVolume>(),
    ) {
        return match does {
            NodeOperation::Create if is_own_retained_copy(me, new) => Ok(()),
            NodeOperation::Update(Part::Main) if is_allowed_update(me, old, new) => Ok(()),
            _ => refused(format!(
                "node {me:?} can only report the state of volumes that are its directories"
            )),
        };
    }
    if (was.is::<Lease>() || was.is::<CSINode>()) && name != me {
        let what = if was.is::<Lease>() {
            "node lease"
        } else {
            "CSINode"
        };
        return refused(format!(
            "can only access {what} with the same name as the requesting node"
        ));
    }
    if let Some(new) = object.as_any().downcast_ref::<Node>() {
        if name != me {
            return refused(format!(
                "node {me:?} is not allowed to modify node {name:?}"
            ));
        }
        let before = old.and_then(|o| o.as_any().downcast_ref::<Node>());
        if does == NodeOperation::Update(Part::Main) && before.map(taints) != Some(taints(new)) {
            return refused(format!("node {me:?} is not allowed to modify taints"));
        }
        let empty = BTreeMap::new();
        let labels = |node: Option<&Node>| {
            let labels = node.and_then(|n| n.metadata.labels.as_ref());
            labels.unwrap_or(&empty).clone()
        };
        let foreign = foreign_labels(&labels(Some(new)), &labels(before));
        if !foreign.is_empty() {
            return refused(format!(
                "is not allowed to modify labels: {}",
                foreign.join(", ")
            ));
        }
    }
    Ok(())
}

/// Whether the volume is on the node `me`, and the update only removes the node's finalizer, records that the directory
/// exists, or removes a transfer's lock.
fn is_allowed_update(me: &str, old: &PersistentVolume, new: &PersistentVolume) -> bool {
    let (old_meta, new_meta) = (&old.metadata, &new.metadata);
    let mut finalizers = old_meta.finalizers.clone().unwrap_or_default();
    let new_finalizers = new_meta.finalizers.as_deref().unwrap_or_default();
    finalizers.retain(|one| one != FINALIZER_LOCAL_PATH || new_finalizers.contains(one));
    let mut annotations = old_meta.annotations.clone().unwrap_or_default();
    let new_annotations = new_meta.annotations.clone().unwrap_or_default();
    annotations.retain(|key, _| key != local_path::TRANSFER || new_annotations.contains_key(key));
    if new_annotations.get(local_path::STATE).map(String::as_str) == Some(local_path::CREATED) {
        annotations.insert(local_path::STATE.into(), local_path::CREATED.into());
    }
    local_path_node(old) == Some(me)
        && old.spec == new.spec
        && new_finalizers == finalizers
        && new_annotations == annotations
        && old_meta.labels == new_meta.labels
        && old_meta.owner_references == new_meta.owner_references
}

/// Whether the volume is the retained copy of a directory of the node `me`. No claim can bind to such a volume.
fn is_own_retained_copy(me: &str, volume: &PersistentVolume) -> bool {
    let meta = &volume.metadata;
    local_path_node(volume) == Some(me)
        && meta.owner_references.is_none()
        && retained_copy(volume).is_some_and(|copy| {
            copy.spec == volume.spec
                && copy.metadata.name == meta.name
                && copy.metadata.labels == meta.labels
                && copy.metadata.annotations == meta.annotations
        })
}

fn taints(node: &Node) -> &[k8s_openapi::api::core::v1::Taint] {
    let spec = node.spec.as_ref();
    spec.and_then(|s| s.taints.as_deref()).unwrap_or_default()
}

/// The changed labels that an agent may not set, sorted.
fn foreign_labels(new: &BTreeMap<String, String>, old: &BTreeMap<String, String>) -> Vec<String> {
    let mut changed: Vec<&String> = new
        .keys()
        .chain(old.keys())
        .filter(|key| new.get(*key) != old.get(*key))
        .filter(|key| !euston_api::labels::node_may_set(key))
        .collect();
    changed.sort_unstable();
    changed.dedup();
    changed.into_iter().cloned().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_lets_go_of_its_own_volumes_and_does_nothing_else_to_them() {
        use serde_json::{Value, json};
        let volume = |node: &str, finalizers: &[&str], class: &str| -> PersistentVolume {
            let csi = json!({"driver": euston_api::volumes::LOCAL_PATH, "volumeHandle": "v", "volumeAttributes": {"node": node}});
            let meta: Value = json!({"name": "v", "finalizers": finalizers});
            serde_json::from_value(
                json!({"metadata": meta, "spec": {"csi": csi, "storageClassName": class}}),
            )
            .unwrap()
        };
        let held = volume("n", &["a/b", FINALIZER_LOCAL_PATH], "");
        let check = |case: &str, old: &PersistentVolume, new: PersistentVolume, expect: bool| {
            assert_eq!(is_allowed_update("n", old, &new), expect, "{case}");
        };
        check("its own", &held, volume("n", &["a/b"], ""), true);
        check("all finalizers", &held, volume("n", &[], ""), false);
        check("and the class", &held, volume("n", &["a/b"], "x"), false);
        let other = volume("m", &[FINALIZER_LOCAL_PATH], "");
        check("another's", &other, volume("m", &[], ""), false);
        let annotated = |key: &str, value: &str| {
            let mut volume = held.clone();
            volume.metadata.annotations = Some([(key.to_owned(), value.to_owned())].into());
            volume
        };
        let (state, lock) = (local_path::STATE, local_path::TRANSFER);
        check("created", &held, annotated(state, "created"), true);
        check("new again", &held, annotated(state, "new"), false);
        check("unlock", &annotated(lock, "a"), held.clone(), true);
        check("lock", &held, annotated(lock, "a"), false);

        let mut copy = retained_copy(&held).unwrap();
        assert!(is_own_retained_copy("n", &copy) && !is_own_retained_copy("m", &copy));
        copy.spec.as_mut().unwrap().claim_ref = None;
        assert!(!is_own_retained_copy("n", &copy));
    }

    #[test]
    fn only_changed_labels_count() {
        let labels = |pairs: &[(&str, &str)]| {
            pairs
                .iter()
                .map(|(k, v)| ((*k).to_owned(), (*v).to_owned()))
                .collect()
        };
        let role = ("node-role.kubernetes.io/x", "");
        let none: [String; 0] = [];
        assert_eq!(foreign_labels(&labels(&[role]), &labels(&[role])), none);
        assert_eq!(foreign_labels(&labels(&[role]), &labels(&[])), [role.0]);
        assert_eq!(foreign_labels(&labels(&[]), &labels(&[role])), [role.0]);
        let (one, two) = (
            labels(&[(role.0, "1")]),
            labels(&[(role.0, "2"), ("a", "b")]),
        );
        assert_eq!(foreign_labels(&one, &two), [role.0]);
    }
}
