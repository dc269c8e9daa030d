//! The changes that wait to be written to the checkpoint. The agent's parts report them here, and the checkpoint's task
//! takes them.

use ahash::{AHashMap, AHashSet};
use euston_client::ObjectKey;
use euston_network::SetKey;
use k8s_openapi::api::core::v1::{Pod, PodStatus};
use parking_lot::Mutex;
use std::net::IpAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

/// Changed objects that wait for the next write, a few MB. With more, the whole checkpoint is rewritten.
const PENDING_MAX: usize = 65_536;
/// How long a stop waits for the last write.
const CLOSE_MAX: Duration = Duration::from_secs(3);

/// The type of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Kind {
    Pod,
    Node,
    Service,
    EndpointSlice,
    Namespace,
    NetworkPolicy,
    IngressClass,
    Ingress,
    GatewayClass,
    Gateway,
    ReferenceGrant,
    HttpRoute,
    GrpcRoute,
    ConfigMap,
    Secret,
    /// The pod of a warm standby, by ReplicaSet.
    Standby,
    /// The address, node and ports of the last pod of a Service that is scaled to zero.
    LastEndpoint,
}

impl Kind {
    /// As the file spells it.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Pod => "Pod",
            Self::Node => "Node",
            Self::Service => "Service",
            Self::EndpointSlice => "EndpointSlice",
            Self::Namespace => "Namespace",
            Self::NetworkPolicy => "NetworkPolicy",
            Self::IngressClass => "IngressClass",
            Self::Ingress => "Ingress",
            Self::GatewayClass => "GatewayClass",
            Self::Gateway => "Gateway",
            Self::ReferenceGrant => "ReferenceGrant",
            Self::HttpRoute => "HTTPRoute",
            Self::GrpcRoute => "GRPCRoute",
            Self::ConfigMap => "ConfigMap",
            Self::Secret => "Secret",
            Self::Standby => "Standby",
            Self::LastEndpoint => "LastEndpoint",
        }
    }
}

/// What has changed since the last write.
#[derive(Default)]
pub(crate) struct Pending {
    pub(crate) keys: AHashSet<(Kind, ObjectKey)>,
    pub(crate) overflowed: bool,
}

/// The handle through which the agent's parts report changes.
#[derive(Default)]
pub(crate) struct CheckpointQueue {
    pub(crate) pending: Mutex<Pending>,
    pub(crate) wake: Notify,
    /// The pod of each warm standby, in JSON, by ReplicaSet. The standby owns it.
    pub(crate) standbys: Mutex<AHashMap<ObjectKey, Weak<[u8]>>>,
    pub(crate) closing: CancellationToken,
    pub(crate) closed: CancellationToken,
}

impl CheckpointQueue {
    /// An object was created, changed or deleted.
    pub(crate) fn changed(&self, kind: Kind, key: ObjectKey) {
        let mut pending = self.pending.lock();
        if pending.keys.len() < PENDING_MAX {
            pending.keys.insert((kind, key));
        } else {
            pending.overflowed = true;
        }
        self.wake.notify_one();
    }

    /// Saves the pod of a warm standby for as long as the result is held.
    pub(crate) fn save_standby(&self, set: &SetKey, mut pod: Pod, ip: IpAddr) -> Arc<[u8]> {
        pod.status = Some(PodStatus {
            pod_ip: Some(ip.to_string()),
            ..PodStatus::default()
        });
        // A type of the API is always JSON.
        let saved: Arc<[u8]> = euston_json::to_vec(&pod).unwrap_or_default().into();
        let key = ObjectKey::new(&set.0, &set.1);
        let mut standbys = self.standbys.lock();
        if standbys.len() == standbys.capacity() {
            standbys.retain(|_, pod| pod.strong_count() > 0);
        }
        standbys.insert(key.clone(), Arc::downgrade(&saved));
        drop(standbys);
        self.changed(Kind::Standby, key);
        saved
    }

    /// Writes what is pending, and nothing after that.
    pub(crate) async fn close(&self) {
        self.closing.cancel();
        if timeout(CLOSE_MAX, self.closed.cancelled()).await.is_err() {
            tracing::warn!("the last changes were not written to the checkpoint in time");
        }
    }
}
