//! What a warm standby may still use when its pod is gone.
//!
//! When the autoscaler scales a Deployment to zero, it records the last pods in a [`Grant`]. While the grant exists, the API server
//! accepts their tokens and lets their nodes use their buckets. The autoscaler removes it when the template or the configuration
//! changes. Writing one needs the right to edit the Deployment, which already allows running such pods.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

/// Annotation on a Deployment: its [`Grant`], in JSON.
pub const GRANT: &str = "euston.dev/standby";
/// Annotation on a Service: the addresses of the pods in the grant, separated by commas. Nodes read this instead of Deployments.
pub const ADDRESSES: &str = "euston.dev/standby-addresses";

/// The pods that may go on as warm standbys.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Grant {
    /// The ReplicaSet of the pods.
    pub replica_set: String,
    /// The pods.
    pub pods: Vec<GrantedPod>,
    /// The key-value buckets that they declare.
    pub buckets: Vec<String>,
    /// The resource version of each `configmap/NAME` and `secret/NAME` that they use; empty if it does not exist.
    pub config: BTreeMap<String, String>,
    /// The IDs of the images that they run by tag. Being recorded here keeps them from being pruned if the tag moves.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub images: BTreeSet<String>,
}

/// A pod in a [`Grant`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GrantedPod {
    /// Its UID.
    pub uid: String,
    /// Its node.
    pub node: String,
    /// Its address, which the standby keeps.
    pub ip: String,
}

impl Grant {
    /// Reads the annotation. An invalid one grants nothing.
    pub fn parse(annotation: &str) -> Self {
        serde_json::from_str(annotation).unwrap_or_default()
    }

    /// The value of [`ADDRESSES`].
    pub fn addresses(&self) -> String {
        let addresses: Vec<&str> = self.pods.iter().map(|pod| pod.ip.as_str()).collect();
        addresses.join(",")
    }
}
