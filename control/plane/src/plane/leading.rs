//! Runs the controllers, the scheduler and the event dispatcher on the server whose store is the leader.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail};
use euston_access::defaults::{CLOUD_CONTROLLER, controller_group};
use euston_apiserver::ApiServer;
use euston_client::Api;
use euston_client::pods::all_pods;
use euston_cloud::Cloud;
use euston_controllers::Environment;
use euston_event_service::Events;
use euston_scheduler::Profile;
use euston_tls::Trust;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{Patch, PatchParams};
use raft_store::Store;
use serde_json::json;
use tokio_util::sync::CancellationToken;

/// How long the controllers and the scheduler may take to finish their writes after another server
/// becomes the leader. This is not fencing: the new leader starts at once, and the preconditions of
/// the writes resolve conflicts.
const HAND_OVER: Duration = Duration::from_secs(5);

const CONTROLLER_MANAGER: &str = "system:kube-controller-manager";

const PUBLISH_RETRY: Duration = Duration::from_secs(5);

/// What controllers and scheduler are started with, each time.
type Options = (
    euston_controllers::Options,
    Vec<Profile>,
    Option<euston_acme::Issuer>,
    Option<Cloud>,
    Events,
);

/// Runs controllers and scheduler whenever this server's store leads its group, until `shutdown`.
///
/// # Errors
/// When one of them ends by itself.
pub(crate) async fn run(
    store: Store,
    api: ApiServer,
    options: Options,
    trust: Trust,
    shutdown: CancellationToken,
) -> anyhow::Result<()> {
    let mut leadership = store.leadership();
    loop {
        let term = tokio::select! {
            () = shutdown.cancelled() => return Ok(()),
            // The sender lives as long as the store, of which this holds a handle.
            leads = leadership.wait_for(|now| now.here) => leads.context("the store is gone")?.term,
        };
        tracing::info!(
            term,
            "became the leader; starting the controllers and the scheduler"
        );
        if let Some(heartbeats) = &options.0.heartbeats {
            heartbeats.lead();
        }
        let working = shutdown.child_token();
        let mut work = Box::pin(work_with_current_ca(&api, &options, &trust, &working));
        tokio::select! {
            ended = &mut work => {
                ended?;
                if shutdown.is_cancelled() {
                    return Ok(());
                }
                bail!("controllers and scheduler ended unexpectedly");
            }
            _ = leadership.wait_for(|now| !now.here || now.term != term) => {}
        }
        tracing::info!(
            term,
            "lost leadership; stopping the controllers and the scheduler"
        );
        working.cancel();
        match tokio::time::timeout(HAND_OVER, work).await {
            Ok(ended) => ended?,
            Err(_) => tracing::warn!(
                "controllers or scheduler did not stop within {HAND_OVER:?} and were aborted"
            ),
        }
    }
}

/// Runs [`work`], and restarts it when a CA rotation changes the bundle that the controllers publish.
async fn work_with_current_ca(
    api: &ApiServer,
    options: &Options,
    trust: &Trust,
    working: &CancellationToken,
) -> anyhow::Result<()> {
    loop {
        let (bundle, round) = (trust.pem(), working.child_token());
        let mut options = options.clone();
        options.0.ca_pem = bundle.clone();
        let mut work = Box::pin(work(api, options, round.clone()));
        let changed = async {
            tokio::select! {
                () = publish_client_ca(api, &bundle) => trust.changed_from(&bundle).await,
                () = trust.changed_from(&bundle) => {}
            }
        };
        tokio::select! {
            ended = &mut work => return ended,
            () = Box::pin(changed) => round.cancel(),
        }
        tokio::time::timeout(HAND_OVER, work)
            .await
            .unwrap_or(Ok(()))?;
    }
}

/// Updates the CAs by which aggregated API servers authenticate this one and its clients. Retries until it succeeds.
async fn publish_client_ca(api: &ApiServer, bundle: &str) {
    let client = api.client(CONTROLLER_MANAGER, &[&controller_group("service-account")]);
    let maps: Api<ConfigMap> = Api::namespaced(client, "kube-system");
    let name = euston_access::defaults::AUTHENTICATION_FOR_OTHERS;
    let patch = json!({"data": {"client-ca-file": bundle, "requestheader-client-ca-file": bundle}});
    let (params, patch) = (PatchParams::default(), Patch::Merge(patch));
    while let Err(error) = maps.patch(name, &params, &patch).await {
        tracing::debug!(%error, "cannot update the ConfigMap {name}; trying again");
        tokio::time::sleep(PUBLISH_RETRY).await;
    }
}

/// Runs the controllers and the scheduler until `working` is cancelled or one fails.
async fn work(api: &ApiServer, options: Options, working: CancellationToken) -> anyhow::Result<()> {
    let (options, profiles, issuer, cloud, events) = options;
    let controllers = api.client(CONTROLLER_MANAGER, &[]);
    let scheduler = api.client("system:kube-scheduler", &[]);
    let pods = all_pods(&controllers, working.clone());
    let acme = api.client(CONTROLLER_MANAGER, &[&controller_group("acme")]);
    let certificates = euston_acme::run(acme, issuer, working.clone());
    let certificates = async {
        certificates.await;
        Ok(())
    };
    let (dispatcher, events) = events.start(&controllers, &pods, working.clone());
    let events = async {
        Box::pin(events).await;
        Ok(())
    };
    let mut environment = Environment::default();
    environment.events = Some(Arc::new(dispatcher));
    environment.cloud_load_balancers = cloud.as_ref().is_some_and(Cloud::has_load_balancers);
    let server = api.clone();
    environment.client_for = Some(Box::new(move |group| {
        server.client(CONTROLLER_MANAGER, &[group])
    }));
    let cloud = async {
        if let Some(cloud) = cloud {
            let client = api.client(CLOUD_CONTROLLER, &[&controller_group("cloud")]);
            euston_cloud::run(client, pods.clone(), cloud, working.clone()).await;
        }
        Ok(())
    };
    let controllers = async {
        euston_controllers::run_in(
            environment,
            controllers,
            pods.clone(),
            options,
            working.clone(),
        )
        .await
        .context("the controllers failed")
    };
    let scheduler = async {
        let options = euston_scheduler::Options {
            profiles,
            ..Default::default()
        };
        euston_scheduler::run(scheduler, pods.clone(), options, working.clone())
            .await
            .context("the scheduler failed")
    };
    tokio::try_join!(
        Box::pin(controllers),
        Box::pin(scheduler),
        certificates,
        cloud,
        events
    )
    .map(|_| ())
}
