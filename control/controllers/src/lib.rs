//! The controllers: API clients that reconcile the cluster with its declared state.
//!
//! Each controller has a folder. `plan.rs` and its neighbours decide in pure functions that take
//! the time as an argument. `mod.rs` reads from shared [informers](euston_client::Informer) and
//! writes through the API. All controllers are level-triggered: a reconcile gets only a key, can be
//! repeated at any time, and uses preconditions where acting on stale data could do harm.

mod autoscaler;
mod builtin;
mod canary;
mod certificates;
mod claim;
mod clock;
mod clusterroles;
mod cronjob;
mod daemonset;
mod demand;
mod deployment;
mod discovery;
mod disruption;
mod endpoints;
mod endpointslice;
mod error;
mod eventing;
mod exposure;
mod failed_pods;
mod garbage;
mod gateway;
mod history;
mod informers;
mod job;
mod knative;
mod loadbalancer;
mod migration;
mod namespace;
mod node;
mod options;
mod podcontrol;
mod pods;
mod release;
mod reload;
mod replicaset;
mod run;
mod schedule;
mod serviceaccount;
mod servicecidr;
#[cfg(test)]
mod sim;
mod spinapp;
mod statefulset;
mod statuses;
mod tokencleaner;
mod volumes;
mod workers;
mod writes;

use std::sync::Arc;
use std::time::Duration;

use euston_client::{Informer, ObjectKey, RateLimit, WorkQueue};
use k8s_openapi::api::core::v1::Pod;
use kube::Client;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tracing::error;

pub use certificates::CertificateSigner;
pub use error::Error;
pub use options::{Environment, Options};

use crate::clock::Clock;
use crate::informers::Informers;

/// The dependencies shared by all controllers.
#[derive(Clone)]
pub(crate) struct Shared {
    pub(crate) client: Client,
    pub(crate) informers: Arc<Informers>,
    pub(crate) options: Options,
    pub(crate) shutdown: CancellationToken,
    pub(crate) clock: Clock,
    /// Terminating namespaces to check, as cluster-scoped keys.
    pub(crate) namespaces_to_empty: WorkQueue<ObjectKey>,
    /// Nodes whose liveness needs checking.
    pub(crate) nodes_to_judge: WorkQueue<ObjectKey>,
    pub(crate) wakeups: demand::Wakeups,
    /// The request autoscaler's streams fill it, and the Deployment controller reads it.
    pub(crate) rollouts: Arc<canary::Reports>,
}

impl Shared {
    /// A copy that uses one controller's client. Its role is in `euston_access::defaults`.
    fn of(&self, controller: &str, environment: &Environment) -> Arc<Self> {
        let mut own = self.clone();
        if let Some(client_for) = &environment.client_for {
            own.client = client_for(&euston_access::defaults::controller_group(controller));
        }
        Arc::new(own)
    }
}

/// A terminating namespace is checked whenever one of its objects is removed, and with this
/// back-off in between.
const NAMESPACE_RETRY: RateLimit = RateLimit {
    first: Duration::from_millis(50),
    most: Duration::from_secs(15),
};

/// The collection paths of the kinds that the controllers define when they start, such as Trigger and HTTPRoute.
pub fn defined_collections() -> Vec<String> {
    let sets = [
        eventing::definitions::all(),
        gateway::definitions::all(),
        knative::definitions::all(),
        spinapp::definitions::all(),
    ];
    // A controller reports its invalid definitions.
    let definitions = sets.into_iter().flatten().flatten();
    definitions
        .filter_map(|definition| {
            let spec = definition.spec;
            let version = &spec.versions.first()?.name;
            Some(format!(
                "/apis/{}/{version}/{}",
                spec.group, spec.names.plural
            ))
        })
        .collect()
}

/// Runs all controllers until `shutdown`. `pods` must be
/// [`all_pods`](euston_client::pods::all_pods).
///
/// Returns after every controller has stopped. Work in flight gets a few seconds to finish.
///
/// # Errors
/// Fails if `options` are invalid. An unreachable API is retried instead.
pub async fn run(
    client: Client,
    pods: Informer<Pod>,
    options: Options,
    shutdown: CancellationToken,
) -> Result<(), Error> {
    run_in(Environment::default(), client, pods, options, shutdown).await
}

/// As [`run`], with a client for each controller. `client` then only feeds the shared informers.
///
/// # Errors
/// As [`run`].
pub async fn run_in(
    environment: Environment,
    client: Client,
    pods: Informer<Pod>,
    options: Options,
    shutdown: CancellationToken,
) -> Result<(), Error> {
    run_boxed(environment, client, pods, options, shutdown).await
}

/// Compiles the controllers once, in this crate, instead of in each crate that polls [`run`].
#[inline(never)]
fn run_boxed(
    environment: Environment,
    client: Client,
    pods: Informer<Pod>,
    options: Options,
    shutdown: CancellationToken,
) -> futures::future::BoxFuture<'static, Result<(), Error>> {
    Box::pin(run_until_shutdown(
        environment,
        client,
        pods,
        options,
        shutdown,
    ))
}

async fn run_until_shutdown(
    environment: Environment,
    client: Client,
    pods: Informer<Pod>,
    options: Options,
    shutdown: CancellationToken,
) -> Result<(), Error> {
    options.validate()?;
    let mut controllers = JoinSet::new();
    let shared = prepare(&mut controllers, client, pods, options, shutdown).await;
    let Some(shared) = shared else {
        // Only a shutdown stops an informer.
        return Ok(());
    };
    spawn_workloads(&mut controllers, &shared, &environment);
    let of = |controller| shared.of(controller, &environment);
    controllers.spawn(autoscaler::run(of("horizontal-pod-autoscaler")));
    controllers.spawn(endpointslice::run(of("endpoints")));
    controllers.spawn(loadbalancer::run(
        of("load-balancer"),
        !environment.cloud_load_balancers,
    ));
    controllers.spawn(gateway::run(of("gateway")));
    controllers.spawn(demand::run(of("request-autoscaler")));
    controllers.spawn(knative::run(of("knative")));
    if let Some(dispatch) = environment.events.clone() {
        controllers.spawn(eventing::run(of("eventing"), dispatch));
    }
    controllers.spawn(spinapp::run(of("spinapp")));
    controllers.spawn(schedule::run(of("schedule")));
    controllers.spawn(endpoints::run(of("endpoints")));
    controllers.spawn(servicecidr::run(of("service-cidr")));
    controllers.spawn(serviceaccount::run(of("service-account")));
    controllers.spawn(serviceaccount::tokens::run(of("service-account")));
    controllers.spawn(tokencleaner::run(of("service-account")));
    controllers.spawn(node::run(of("node")));
    controllers.spawn(clusterroles::run(of("clusterrole-aggregation")));
    controllers.spawn(certificates::run(of("certificate")));
    controllers.spawn(migration::run(of("storage-version-migrator")));
    controllers.spawn(volumes::run(of("volume")));
    controllers.spawn(volumes::ephemeral::run(of("volume")));
    controllers.spawn(garbage::run(of("garbage-collector")));
    controllers.spawn(namespace::run(of("namespace")));
    while let Some(ended) = controllers.join_next().await {
        if let Err(failure) = ended {
            // Keep the other controllers running: losing one is better than losing all.
            error!(%failure, "a controller ended unexpectedly; restart the server");
        }
    }
    Ok(())
}

/// Starts the informers and waits for them to sync. Returns `None` on shutdown. Node failure
/// detection starts before the sync, so that nodes lost with the previous leader are not detected
/// even later.
async fn prepare(
    controllers: &mut JoinSet<()>,
    client: Client,
    pods: Informer<Pod>,
    options: Options,
    shutdown: CancellationToken,
) -> Option<Arc<Shared>> {
    let informers = Informers::start(&client, pods, &shutdown);
    let nodes_to_judge = WorkQueue::default();
    if let Some(heartbeats) = options.heartbeats.clone() {
        let listen = node::listen(informers.nodes.clone(), heartbeats, nodes_to_judge.clone());
        let listen = shutdown.clone().run_until_cancelled_owned(listen);
        controllers.spawn(async move {
            listen.await;
        });
    }
    if !informers.synced().await {
        return None;
    }
    Some(Arc::new(Shared {
        client,
        informers: Arc::new(informers),
        options,
        shutdown,
        clock: Clock,
        namespaces_to_empty: WorkQueue::new(NAMESPACE_RETRY),
        nodes_to_judge,
        wakeups: demand::Wakeups::default(),
        rollouts: Arc::default(),
    }))
}

/// Starts the controllers that run pods. They are simulated together, in `sim`.
fn spawn_workloads(controllers: &mut JoinSet<()>, shared: &Shared, environment: &Environment) {
    let of = |controller| shared.of(controller, environment);
    controllers.spawn(deployment::run(of("deployment")));
    controllers.spawn(workers::run(of("deployment")));
    controllers.spawn(replicaset::run(of("replicaset")));
    controllers.spawn(replicaset::run_replication_controllers(of("replicaset")));
    controllers.spawn(statefulset::run(of("statefulset")));
    controllers.spawn(daemonset::run(of("daemonset")));
    controllers.spawn(job::run(of("job")));
    controllers.spawn(cronjob::run(of("cronjob")));
    controllers.spawn(disruption::run(of("disruption")));
    controllers.spawn(reload::run(of("config-reload")));
}
