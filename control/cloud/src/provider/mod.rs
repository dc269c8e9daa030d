//! The interface to a cloud or hypervisor. The serialized forms of these types are the [`Exec`] protocol.

mod exec;
mod local;
mod proxy;

use std::collections::BTreeMap;
use std::time::Duration;

use async_trait::async_trait;
use k8s_openapi::api::core::v1::NodeAddress;
use serde::{Deserialize, Serialize};

#[cfg(any(test, feature = "fuzzing"))]
pub(crate) use exec::decode;
pub use exec::{Exec, ExecConfig};
pub use local::{Local, LocalConfig};

/// The longest that a call of a provider may take.
pub(crate) const CALL_TIMEOUT: Duration = Duration::from_secs(120);

/// Creates and deletes machines and load balancers.
///
/// Any call may be repeated, be cancelled, or run on two servers at once. `cluster` is an ID that no other cluster has; a provider
/// marks what it creates with it, and does not touch anything else.
#[async_trait]
pub trait CloudProvider: Send + Sync {
    /// Creates an instance, or returns the one that already has this name in the cluster.
    async fn create(&self, cluster: &str, instance: &NewInstance) -> Result<Instance, Error>;

    /// Lists the cluster's instances. A new instance may be missing for a while, but a partial result must be an error.
    async fn list(&self, cluster: &str) -> Result<Vec<Instance>, Error>;

    /// Deletes an instance. One that does not exist is no error.
    async fn delete(&self, cluster: &str, provider_id: &str) -> Result<(), Error>;

    /// Whether the provider has load balancers. If not, the nodes serve LoadBalancer Services.
    fn has_load_balancers(&self) -> bool;

    /// Creates or updates a load balancer, and returns its addresses. They are empty while it is being provisioned.
    async fn ensure_load_balancer(
        &self,
        cluster: &str,
        balancer: &LoadBalancer,
    ) -> Result<Vec<Ingress>, Error>;

    /// Deletes a load balancer. One that does not exist is no error.
    async fn delete_load_balancer(&self, cluster: &str, name: &str) -> Result<(), Error>;

    /// How long a machine is kept after its node has left the load balancers, for its connections to end.
    fn deregistration_delay(&self) -> Duration {
        Duration::from_secs(3)
    }

    /// Called when this server stops running the controllers, to release what the next leader needs.
    fn resign(&self) {}
}

/// Runs a provider call under [`CALL_TIMEOUT`].
pub(crate) async fn timed<T>(call: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
    let late = |_| {
        Err(Error::transient(format!(
            "no response within {CALL_TIMEOUT:?}"
        )))
    };
    tokio::time::timeout(CALL_TIMEOUT, call)
        .await
        .unwrap_or_else(late)
}

/// A failed call.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    /// How to react.
    pub code: ErrorCode,
    /// Shown in events.
    pub message: String,
}

/// The class of an [`Error`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
pub enum ErrorCode {
    /// The cloud has no such machine now, or a quota is exhausted. The pool backs off.
    InsufficientCapacity,
    /// The request cannot succeed as it is. The pool backs off.
    Invalid,
    /// The call may or may not have taken effect, and is repeated.
    Transient,
}

impl Error {
    /// An error of the class [`ErrorCode::Transient`].
    pub fn transient(message: impl ToString) -> Self {
        Self {
            code: ErrorCode::Transient,
            message: message.to_string(),
        }
    }

    /// An error of the class [`ErrorCode::Invalid`].
    pub fn invalid(message: impl ToString) -> Self {
        Self {
            code: ErrorCode::Invalid,
            message: message.to_string(),
        }
    }
}

/// A machine to create. It has no `Debug`, which would print the token.
#[derive(Clone, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct NewInstance {
    /// The node's name, which is also the idempotency key. Names are never reused.
    pub name: String,
    /// The pool's name.
    pub pool: String,
    /// The pool's instance type.
    pub instance_type: Option<String>,
    /// The pool's labels. The controller sets them on the Node; a provider may select a zone by them.
    pub labels: BTreeMap<String, String>,
    /// The arguments that follow `euston agent`.
    pub agent_args: Vec<String>,
    /// The join token. It differs between attempts, and each stays valid until the node has joined.
    pub token: String,
}

/// A machine that exists, or did until recently.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Instance {
    /// The Node's `spec.providerID`.
    #[serde(rename = "providerID")]
    pub provider_id: String,
    /// The cluster that it is marked with.
    pub cluster: String,
    /// The name of its node.
    pub name: String,
    /// The pool that it was created for. An instance without one is never deleted.
    pub pool: Option<String>,
    /// Whether it is shutting down permanently, or has.
    #[serde(default)]
    pub terminated: bool,
    /// Whether the cloud has announced that it is about to end the instance.
    #[serde(default)]
    pub interrupted: bool,
    /// Its addresses.
    #[serde(default)]
    pub addresses: Vec<NodeAddress>,
    /// Its region.
    pub region: Option<String>,
    /// Its zone.
    pub zone: Option<String>,
    /// Its type.
    pub instance_type: Option<String>,
}

/// The desired state of a load balancer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct LoadBalancer {
    /// Unique, and constant for the life of the Service: at most 32 lower-case letters and digits.
    pub name: String,
    /// The Service, as `NAMESPACE/NAME`.
    pub service: String,
    /// Its annotations.
    pub annotations: BTreeMap<String, String>,
    /// Its `spec.loadBalancerIP`.
    #[serde(rename = "loadBalancerIP")]
    pub ip: Option<String>,
    /// Its `spec.loadBalancerSourceRanges`, or else those of the annotation.
    pub source_ranges: Vec<String>,
    /// The keys of vendors' annotations that restrict access. A provider must fail unless it enforces all of them.
    pub restrictions: Vec<String>,
    /// Its `spec.healthCheckNodePort`.
    pub health_check_node_port: Option<u16>,
    /// The ports to forward.
    pub ports: Vec<Port>,
    /// The nodes to forward to.
    pub nodes: Vec<Backend>,
}

/// A port of a load balancer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Port {
    /// `TCP` or `UDP`.
    pub protocol: String,
    /// The port that clients connect to.
    pub port: u16,
    /// The port on each node.
    pub node_port: u16,
}

/// A node behind a load balancer.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Backend {
    /// Its name.
    pub name: String,
    /// Its internal IP address.
    pub address: String,
    /// Its `spec.providerID`.
    #[serde(rename = "providerID")]
    pub provider_id: Option<String>,
}

/// An address of a load balancer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
pub struct Ingress {
    /// An IP address.
    pub ip: Option<String>,
    /// A DNS name.
    pub hostname: Option<String>,
}
