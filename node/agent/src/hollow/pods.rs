//! The pod statuses that hollow nodes report.

use std::collections::hash_map::Entry;
use std::net::IpAddr;

use ahash::AHashMap;
use euston_client::{Api, Next, ObjectKey, errors, patch_status};
use euston_network::{CidrError, IpPool, PoolExhausted};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::jiff::Timestamp;
use kube::api::{DeleteParams, Patch, Preconditions};
use serde_json::{Value, json};

use super::seen::{Container, SeenPod};
use super::{RANGE_BITS, Shared, range_of};

/// Which pod has which address.
#[derive(Default)]
pub(super) struct Addresses {
    pools: AHashMap<u32, IpPool>,
    given: AHashMap<ObjectKey, (u32, IpAddr)>,
}

impl Addresses {
    /// The pod's address on that node: always the same, until it is [released](Self::release).
    fn of(&mut self, pod: &ObjectKey, node: u32) -> Result<IpAddr, Error> {
        match self.given.get(pod) {
            Some((at, address)) if *at == node => return Ok(*address),
            Some(_) => self.release(pod),
            None => {}
        }
        let pool = match self.pools.entry(node) {
            Entry::Occupied(pool) => pool.into_mut(),
            Entry::Vacant(place) => {
                let range = format!("{}/{}", range_of(node), 32 - RANGE_BITS);
                place.insert(IpPool::new(range.parse()?))
            }
        };
        let address = pool.allocate()?;
        self.given.insert(pod.clone(), (node, address));
        Ok(address)
    }

    fn release(&mut self, pod: &ObjectKey) {
        if let Some((node, address)) = self.given.remove(pod)
            && let Some(pool) = self.pools.get_mut(&node)
        {
            pool.release(address);
        }
    }
}

/// Why a pod could not be reconciled.
#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    #[error("{0}")]
    Api(#[from] kube::Error),
    #[error("{0}")]
    Addresses(#[from] PoolExhausted),
    #[error("{0}")]
    Range(#[from] CidrError),
}

impl Shared {
    /// Brings a pod to where it should be: running, or gone.
    pub(super) async fn care_for(&self, key: &ObjectKey) -> Result<Next, Error> {
        let pod = self.pods.get_key(key);
        let node = pod.as_ref().and_then(|pod| self.index_of(pod.node()));
        let (Some(pod), Some(node)) = (pod, node) else {
            self.addresses.lock().release(key);
            return Ok(Next::Done);
        };
        if !pod.needs_care() {
            return Ok(Next::Done);
        }
        let client = &self.config.client;
        let done = if pod.metadata.deletion_timestamp.is_some() {
            let now = DeleteParams {
                grace_period_seconds: Some(0),
                preconditions: Some(Preconditions {
                    uid: pod.metadata.uid.clone(),
                    resource_version: None,
                }),
                ..DeleteParams::default()
            };
            let api: Api<SeenPod> = Api::namespaced(client.clone(), &key.namespace);
            api.delete(&key.name, &now).await.map(|_| ())
        } else {
            let address = self.addresses.lock().of(key, node)?;
            let status = running(&pod, address, self.config.address, Timestamp::now());
            let patch = Patch::Strategic(status);
            patch_status::<Pod>(client, &key.namespace, &key.name, &patch).await
        };
        match done {
            // The pod was deleted or replaced. The watch reports that.
            Err(error) if errors::is_not_found(&error) || errors::is_conflict(&error) => {
                Ok(Next::Done)
            }
            other => Ok(other.map(|()| Next::Done)?),
        }
    }
}

/// The patch that says that a pod runs and is ready.
fn running(pod: &SeenPod, address: IpAddr, host: IpAddr, now: Timestamp) -> Value {
    let now = now.strftime("%Y-%m-%dT%H:%M:%SZ").to_string();
    let uid = pod.metadata.uid.as_deref().unwrap_or_default();
    let conditions = [
        "PodReadyToStartContainers",
        "Initialized",
        "ContainersReady",
        "Ready",
    ]
    .map(|type_| json!({"type": type_, "status": "True", "lastTransitionTime": now}));
    let container = |container: &Container, runs: bool| {
        let id = format!("hollow://{uid}/{}", container.name);
        let state = if runs {
            json!({"running": {"startedAt": now}})
        } else {
            json!({"terminated": {"exitCode": 0, "reason": "Completed", "startedAt": now, "finishedAt": now,
                "containerID": id}})
        };
        json!({"name": container.name, "image": container.image, "imageID": "", "containerID": id,
            "ready": true, "started": runs, "restartCount": 0, "state": state})
    };
    let mut status = json!({
        "phase": "Running",
        "startTime": now,
        "hostIP": host,
        "hostIPs": [{"ip": host}],
        "podIP": address,
        "podIPs": [{"ip": address}],
        "conditions": conditions,
        "containerStatuses": pod.spec.containers.iter().map(|c| container(c, true)).collect::<Vec<_>>(),
    });
    if !pod.spec.init_containers.is_empty() {
        let all = pod.spec.init_containers.iter();
        let all = all.map(|c| container(c, c.restart_policy == "Always"));
        status["initContainerStatuses"] = all.collect();
    }
    json!({"metadata": {"uid": uid}, "status": status})
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::Ipv4Addr;

    #[test]
    fn a_pod_keeps_its_address_until_it_is_gone() {
        let mut addresses = Addresses::default();
        let (a, b) = (ObjectKey::new("ns", "a"), ObjectKey::new("ns", "b"));
        let first = addresses.of(&a, 3).unwrap();
        assert_eq!(addresses.of(&a, 3).unwrap(), first);
        assert_ne!(addresses.of(&b, 3).unwrap(), first);
        // Another pod of that name, on another node.
        assert_ne!(addresses.of(&a, 4).unwrap(), first);
        addresses.release(&a);
        addresses.release(&a);
        assert_eq!(addresses.given.len(), 1);
        let full =
            (0..600).find_map(|i| addresses.of(&ObjectKey::new("ns", &i.to_string()), 5).err());
        assert!(full.unwrap().to_string().contains("100.64.10.0/23"));
    }

    #[test]
    fn every_container_is_reported_as_what_it_would_be() {
        let pod: SeenPod = serde_json::from_value(json!({
            "metadata": {"uid": "u"},
            "spec": {"containers": [{"name": "c", "image": "i"}], "initContainers": [
                {"name": "once", "image": "i"}, {"name": "side", "image": "i", "restartPolicy": "Always"}]},
        }))
        .unwrap();
        let patch = running(
            &pod,
            Ipv4Addr::LOCALHOST.into(),
            Ipv4Addr::LOCALHOST.into(),
            Timestamp::UNIX_EPOCH,
        );
        let status: k8s_openapi::api::core::v1::PodStatus =
            serde_json::from_value(patch["status"].clone()).unwrap();
        let of = |all: &Option<Vec<k8s_openapi::api::core::v1::ContainerStatus>>| -> Vec<(String, bool)> {
            let all = all.iter().flatten();
            all.map(|s| (s.name.clone(), s.state.as_ref().unwrap().running.is_some())).collect()
        };
        assert_eq!(of(&status.container_statuses), [("c".to_owned(), true)]);
        assert_eq!(
            of(&status.init_container_statuses),
            [("once".to_owned(), false), ("side".to_owned(), true)]
        );
        assert_eq!(patch["metadata"]["uid"], "u");
    }
}
