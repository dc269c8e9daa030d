//! Keeps the endpoints of the service table current.
//!
//! A node that comes back during an outage of the control plane runs its pods, but cannot report them ready. So while this
//! node is offline, a slice without a ready endpoint uses its endpoints on nodes that were down.

use super::is_down;
use crate::informers::Informers;
use crate::node::Node;
use euston_client::ObjectKey;
use k8s_openapi::api::discovery::v1::{Endpoint, EndpointSlice};
use parking_lot::Mutex;
use std::sync::Arc;

/// Applies every change of a slice. The returned task applies all slices again when the node goes offline or online.
pub(crate) fn follow(node: &Arc<Node>, informers: &Informers) -> impl Future<Output = ()> + use<> {
    let (table, offline) = (node.net.table().clone(), node.touch.offline());
    let (slices, nodes) = (informers.slices.clone(), informers.nodes.clone());
    let mut changes = offline.0.clone();
    // Held while a slice is read and applied, so that an older version never replaces a newer one.
    let order = Mutex::new(());
    let apply = Arc::new(move |key: &ObjectKey| {
        let _order = order.lock();
        let Some(slice) = slices.get_key(key) else {
            return table.remove_slice(&key.namespace, &key.name);
        };
        let was_down = |name: &str| nodes.get("", name).is_some_and(|node| is_down(&node));
        let presumed = offline.now().then(|| presume_ready(&slice, was_down));
        table.apply_slice(presumed.flatten().as_ref().unwrap_or(&slice));
    });
    informers.slices.on_change({
        let apply = apply.clone();
        move |delta| {
            if let Some(slice) = delta.latest() {
                apply(&ObjectKey::of(&slice.metadata));
            }
        }
    });
    let (slices, shutdown) = (informers.slices.clone(), node.shutdown.clone());
    async move {
        while let Some(Ok(())) = shutdown.run_until_cancelled(changes.changed()).await {
            let all = slices.list();
            for slice in all.iter().filter(|slice| !has_ready(slice)) {
                apply(&ObjectKey::of(&slice.metadata));
            }
        }
    }
}

fn has_ready(slice: &EndpointSlice) -> bool {
    let is_ready = |one: &Endpoint| one.conditions.as_ref().and_then(|c| c.ready) != Some(false);
    slice.endpoints.iter().flatten().any(is_ready)
}

/// The slice with its endpoints on down nodes marked ready; `None` if it has a ready endpoint.
fn presume_ready(slice: &EndpointSlice, was_down: impl Fn(&str) -> bool) -> Option<EndpointSlice> {
    if has_ready(slice) {
        return None;
    }
    let mut slice = slice.clone();
    for endpoint in slice.endpoints.iter_mut().flatten() {
        let conditions = endpoint.conditions.get_or_insert_default();
        if conditions.terminating != Some(true)
            && endpoint.node_name.as_deref().is_some_and(&was_down)
        {
            (conditions.ready, conditions.serving) = (Some(true), Some(true));
        }
    }
    Some(slice)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    #[test]
    fn only_endpoints_on_down_nodes_are_presumed_ready_and_only_as_a_last_resort() {
        let endpoint = |node: &str, ready: bool, terminating: bool| json!({"addresses": ["240.0.0.2"], "nodeName": node, "conditions": {"ready": ready, "terminating": terminating}});
        let presumed = |endpoints: Value| {
            let slice = json!({"addressType": "IPv4", "endpoints": endpoints});
            let slice = serde_json::from_value(slice).unwrap();
            let endpoints = presume_ready(&slice, |node| node == "down")?.endpoints?;
            let ready = endpoints.into_iter().map(|one| one.conditions?.ready);
            ready.collect::<Option<Vec<bool>>>()
        };
        let stopped = endpoint("down", false, false);
        let (failing, deleted) = (endpoint("up", false, false), endpoint("down", false, true));
        assert_eq!(
            presumed(json!([stopped, failing, deleted])),
            Some(vec![true, false, false])
        );
        assert_eq!(
            presumed(json!([stopped, endpoint("up", true, false)])),
            None
        );
    }
}
