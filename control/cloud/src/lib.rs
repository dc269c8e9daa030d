//! Cloud providers, their controllers, and the node autoscaler. See docs/operations/cloud.md.
//!
//! A module imports only modules on lower lines.
//!
//! ```text
//! controller, balancers   the tasks: one loop for machines and nodes, and one for LoadBalancer Services
//! api                     what that loop needs of the Kubernetes API
//! autoscaler              which nodes to add and remove, and which pods to evict; pure
//! machines, nodes, load   a machine's life cycle, patches of Nodes, and the load of nodes; pure
//! targets                 the nodes that load balancers may still send to; pure
//! pool, notice            the NodePool kind; events
//! provider                the `CloudProvider` trait, and the `local` and `exec` providers
//! ```
//!
//! A pool's status is the record of its machines. A machine is written there before the provider creates it, is marked
//! `Deleting` before the provider deletes it, and is removed only afterwards. Every write has the pool's resourceVersion as a
//! precondition, so two leaders cannot both act on one observation.

mod api;
pub mod autoscaler;
mod balancers;
mod clock;
mod controller;
#[cfg(any(test, feature = "fuzzing"))]
#[doc(hidden)]
pub mod fuzz;
mod load;
mod machines;
mod nodes;
mod notice;
mod pool;
pub mod provider;
mod restore;
mod targets;
#[cfg(test)]
mod testing;

use std::sync::Arc;
use std::time::Duration;

use euston_client::Informer;
use euston_scheduler::Profile;
use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::Pod;
use kube::Client;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

pub use api::JoinTarget;
pub use controller::Timing;
pub use nodes::TAINT_UNINITIALIZED;
pub use pool::NodePool;
pub use provider::CloudProvider;

/// After the API refused or failed a step of the start.
const START_RETRY: Duration = Duration::from_secs(1);

/// How a cluster is connected to a cloud.
#[derive(Clone)]
pub enum Cloud {
    /// A cloud-controller-manager outside this process initialises nodes and serves LoadBalancer Services.
    External,
    /// The controllers of this crate do, and scale node pools.
    Managed(Arc<Settings>),
}

/// The settings of the cloud controllers.
pub struct Settings {
    /// Creates and deletes the machines.
    pub provider: Arc<dyn CloudProvider>,
    /// Tells a new node how to reach the cluster. Called for each node.
    pub join: Arc<dyn Fn() -> JoinTarget + Send + Sync>,
    /// The scheduler's profiles.
    pub profiles: Vec<Profile>,
    /// Timeouts and periods.
    pub timing: Timing,
}

impl Cloud {
    /// Whether LoadBalancer Services get their addresses from the cloud.
    pub fn has_load_balancers(&self) -> bool {
        match self {
            Self::External => true,
            Self::Managed(settings) => settings.provider.has_load_balancers(),
        }
    }
}

/// Runs the cloud controllers until `shutdown`. `pods` are [`all_pods`](euston_client::pods::all_pods).
#[inline(never)]
pub fn run(
    client: Client,
    pods: Informer<Pod>,
    cloud: Cloud,
    shutdown: CancellationToken,
) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let Cloud::Managed(settings) = cloud else {
            return;
        };
        let work = Box::pin(work(client, pods, &settings, &shutdown));
        shutdown.run_until_cancelled(work).await;
        settings.provider.resign();
    })
}

async fn work(client: Client, pods: Informer<Pod>, settings: &Settings, stop: &CancellationToken) {
    let mut logged = false;
    let cluster = loop {
        match api::prepare(&client).await {
            Ok(cluster) => break cluster,
            Err(error) if !std::mem::replace(&mut logged, true) => {
                tracing::warn!(%error, "cannot start the cloud controllers; retrying");
            }
            Err(_) => {}
        }
        tokio::time::sleep(START_RETRY).await;
    };
    let (join, profiles) = (settings.join.clone(), settings.profiles.clone());
    let Some(api) = api::Live::start(client.clone(), pods, join, profiles, stop).await else {
        return;
    };
    let provider = settings.provider.clone();
    let targets = Arc::new(Mutex::new(targets::Targets::loading()));
    let balancers = balancers::run(
        client,
        api.node_informer(),
        provider.clone(),
        &cluster,
        targets.clone(),
        stop,
    );
    let seed = jiff::Timestamp::now().as_nanosecond() as u64;
    let machines = controller::Controller::new(
        Arc::new(api),
        provider,
        &cluster,
        targets,
        settings.timing,
        seed,
    );
    tokio::join!(Box::pin(balancers), Box::pin(machines.run()));
}
