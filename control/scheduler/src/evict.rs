//! Carries out a preemption by deleting lower-priority pods from one node.

use std::sync::Arc;
use std::time::Duration;

use euston_client::{Api, ObjectKey, errors};
use futures::StreamExt;
use k8s_openapi::api::core::v1::Pod;
use kube::Client;
use kube::api::{DeleteParams, Patch, PatchParams, Preconditions};
use serde_json::json;

use crate::pod::PodInfo;

const TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum concurrent deletions per preempting pod.
const IN_FLIGHT_MAX: usize = 16;

/// The result of a preemption.
pub(crate) struct Evicted {
    /// The preempting pod.
    pub(crate) pod: ObjectKey,
    /// The error, if a victim could not be deleted.
    pub(crate) failed: Option<String>,
}

/// Sets the nominated node on `pod` and deletes `victims`, each with its own grace period.
pub(crate) async fn make_room(
    client: Client,
    pod: Arc<PodInfo>,
    node: Arc<str>,
    victims: Vec<Arc<PodInfo>>,
) -> Evicted {
    let nominated = json!({
        "metadata": {"uid": pod.uid},
        "status": {"nominatedNodeName": &*node},
    });
    // Only informs users and autoscalers. Scheduling works without it.
    let _ = patch_status(&client, &pod.key, nominated).await;
    let evicting = futures::stream::iter(victims)
        .map(|victim| evict(client.clone(), victim))
        .buffer_unordered(IN_FLIGHT_MAX);
    let failures = evicting.filter_map(|result| std::future::ready(result.err()));
    let failures: Vec<String> = failures.collect().await;
    Evicted {
        pod: pod.key.clone(),
        failed: failures.into_iter().next(),
    }
}

async fn patch_status(
    client: &Client,
    key: &ObjectKey,
    patch: serde_json::Value,
) -> Result<(), String> {
    let pods: Api<Pod> = Api::namespaced(client.clone(), &key.namespace);
    let (params, patch) = (PatchParams::default(), Patch::Strategic(patch));
    let write = pods.patch_status(&key.name, &params, &patch);
    match tokio::time::timeout(TIMEOUT, write).await {
        Ok(Ok(_)) => Ok(()),
        Ok(Err(e)) => Err(e.to_string()),
        Err(_) => Err(format!("no response within {TIMEOUT:?}")),
    }
}

async fn evict(client: Client, victim: Arc<PodInfo>) -> Result<(), String> {
    // This condition tells Job controllers and users that the pod did not fail by itself.
    let now = jiff::Timestamp::now();
    let now = now.round(jiff::Unit::Second).unwrap_or(now);
    let condition = json!({
        "metadata": {"uid": victim.uid},
        "status": {"conditions": [{
            "type": "DisruptionTarget",
            "status": "True",
            "reason": "PreemptionByScheduler",
            "message": "preempting to accommodate a higher priority pod",
            "lastTransitionTime": now.to_string(),
        }]},
    });
    if let Err(error) = patch_status(&client, &victim.key, condition).await {
        tracing::debug!(pod = %victim.key, %error, "cannot mark the pod as preempted");
    }
    let pods: Api<Pod> = Api::namespaced(client, &victim.key.namespace);
    let only_it = DeleteParams {
        preconditions: Some(Preconditions {
            uid: Some(victim.uid.clone()),
            resource_version: None,
        }),
        ..DeleteParams::default()
    };
    let delete = pods.delete(&victim.key.name, &only_it);
    match tokio::time::timeout(TIMEOUT, delete).await {
        Ok(Ok(_)) => Ok(()),
        // Already deleted or replaced.
        Ok(Err(e)) if errors::is_not_found(&e) || errors::is_conflict(&e) => Ok(()),
        Ok(Err(e)) => Err(format!("delete pod {}: {e}", victim.key)),
        Err(_) => Err(format!(
            "delete pod {}: no response within {TIMEOUT:?}",
            victim.key
        )),
    }
}
