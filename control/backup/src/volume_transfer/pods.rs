//! Stopping the pods that use a claim.

use std::time::Duration;

use anyhow::{Context, bail};
use euston_api::volumes::pod_claims;
use euston_client::{Api, errors};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::api::{DeleteParams, ListParams, Preconditions};
use kube::{Client, ResourceExt};
use tokio::time::{Instant, sleep};

/// For a pod to be gone, beyond its grace period.
const STOP_MARGIN: Duration = Duration::from_secs(60);
const STOP_POLL: Duration = Duration::from_millis(200);
/// The scheduler may use a volume's old location for about this long.
const SCHEDULER_LAG: Duration = Duration::from_secs(1);

pub(crate) fn node_of(pod: &Pod) -> Option<&String> {
    let node = pod.spec.as_ref()?.node_name.as_ref();
    node.filter(|name| !name.is_empty())
}

pub(crate) fn has_ended(pod: &Pod) -> bool {
    let status = pod.status.as_ref();
    let phase = status.and_then(|status| status.phase.as_deref());
    matches!(phase, Some("Succeeded" | "Failed"))
}

pub(crate) fn has_controller(pod: &Pod) -> bool {
    let mut owners = pod.owner_references().iter();
    owners.any(|owner| owner.controller == Some(true))
}

fn api_of(client: &Client, claim: &PersistentVolumeClaim) -> Api<Pod> {
    Api::namespaced(client.clone(), &claim.namespace().unwrap_or_default())
}

/// The pods that refer to the claim and have not ended.
pub(crate) async fn using(
    client: &Client,
    claim: &PersistentVolumeClaim,
) -> anyhow::Result<Vec<Pod>> {
    let listed = api_of(client, claim).list(&ListParams::default()).await;
    let (mut pods, name) = (listed.context("cannot list pods")?.items, claim.name_any());
    pods.retain(|pod| {
        let specs = pod.spec.iter();
        let mut claims = specs.flat_map(|spec| pod_claims(&pod.name_any(), spec));
        !has_ended(pod) && claims.any(|one| one.claim == name)
    });
    Ok(pods)
}

/// Fails if the claim has a pod on a node that nothing would create again.
pub(super) async fn check_restartable(
    client: &Client,
    claim: &PersistentVolumeClaim,
) -> anyhow::Result<()> {
    for pod in using(client, claim).await? {
        let is_staying = node_of(&pod).is_some() && pod.metadata.deletion_timestamp.is_none();
        if is_staying && !has_controller(&pod) {
            let name = pod.name_any();
            bail!("the pod {name} uses the claim and has no controller; delete it first");
        }
    }
    Ok(())
}

/// Deletes the claim's pods that have a controller and are on a node other than `except`. Returns them.
async fn delete(
    client: &Client,
    claim: &PersistentVolumeClaim,
    except: Option<&str>,
) -> anyhow::Result<Vec<Pod>> {
    let mut pods = using(client, claim).await?;
    pods.retain(|pod| {
        has_controller(pod) && node_of(pod).is_some_and(|node| Some(node.as_str()) != except)
    });
    for pod in &pods {
        let params = DeleteParams::default().preconditions(Preconditions {
            uid: pod.uid(),
            resource_version: None,
        });
        match api_of(client, claim).delete(&pod.name_any(), &params).await {
            Err(error) if !errors::is_not_found(&error) && !errors::is_conflict(&error) => {
                bail!("cannot delete the pod {}: {error}", pod.name_any())
            }
            _ => {}
        }
    }
    Ok(pods)
}

/// Deletes the pods of a locked volume's claim, and waits until they are gone. Their replacements wait for the lock.
pub(super) async fn stop(client: &Client, claim: &PersistentVolumeClaim) -> anyhow::Result<()> {
    let started = Instant::now();
    for pod in delete(client, claim, None).await? {
        let spec = pod.spec.as_ref();
        let grace = spec.and_then(|spec| spec.termination_grace_period_seconds);
        let grace = Duration::from_secs(grace.unwrap_or_default().unsigned_abs());
        let (api, name) = (api_of(client, claim), pod.name_any());
        while (api.get_opt(&name).await?).is_some_and(|present| present.uid() == pod.uid()) {
            if started.elapsed() > grace.saturating_add(STOP_MARGIN) {
                bail!("the pod {name} has not terminated");
            }
            sleep(STOP_POLL).await;
        }
    }
    Ok(())
}

/// Deletes the pods that were scheduled for the volume's old location, now that it is on `node`.
pub(crate) async fn reschedule(
    client: &Client,
    claim: &PersistentVolumeClaim,
    node: &str,
) -> anyhow::Result<()> {
    delete(client, claim, Some(node)).await?;
    sleep(SCHEDULER_LAG).await;
    delete(client, claim, Some(node)).await.map(drop)
}
