//! Binds a pod to its node with one POST to the `binding` subresource.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use euston_api::volumes::{BOUND_BY_CONTROLLER, SELECTED_NODE, annotation};
use euston_client::{Api, reference, revision_of};
use futures::FutureExt;
use k8s_openapi::api::core::v1::{
    Binding, ObjectReference, PersistentVolume, PersistentVolumeClaim, Pod,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::Client;
use kube::api::{Patch, PatchParams, PostParams};
use serde::de::IgnoredAny;
use serde_json::json;

use crate::pod::PodInfo;
use crate::volumes::Choice;

/// A binding normally takes milliseconds. After this long it is abandoned and retried.
const TIMEOUT: Duration = Duration::from_secs(10);

/// How a binding ended.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// The API server has recorded the node.
    Bound,
    /// The node was recorded for the pod's claims. Holds each claim's name and the revision of the
    /// write. The pod is bound once the claims have volumes.
    Chosen(Vec<(String, u64)>),
    /// The pod was deleted or replaced.
    Gone,
    /// Another writer came first, or the decision is stale. The pod must be read again.
    Conflict(String),
    /// The write may or may not have succeeded. The pod's next observed state settles it.
    Failed(String),
}

/// A finished binding.
pub(crate) struct Bound {
    pub(crate) pod: Arc<PodInfo>,
    pub(crate) node: Arc<str>,
    pub(crate) outcome: Outcome,
}

/// Reserves existing volumes for the pod's claims, or requests provisioning on `node`.
pub(crate) async fn choose(
    client: Client,
    pod: Arc<PodInfo>,
    node: Arc<str>,
    choices: Vec<Choice>,
) -> Bound {
    let writes =
        futures::future::try_join_all(choices.iter().map(|choice| write(&client, choice, &node)));
    let written = AssertUnwindSafe(tokio::time::timeout(TIMEOUT, writes)).catch_unwind();
    let outcome = match written.await {
        Ok(Ok(Ok(seen))) => Outcome::Chosen(seen),
        // A missing claim or volume does not mean that the pod is gone.
        Ok(Ok(Err(e))) => Outcome::Failed(e.to_string()),
        Ok(Err(_)) => Outcome::Failed(format!("no response within {TIMEOUT:?}")),
        Err(_) => Outcome::Failed("the client panicked".to_owned()),
    };
    Bound { pod, node, outcome }
}

/// Returns the claim's name and the first revision that includes the write. The resourceVersion
/// precondition rejects the write if the object changed after the decision.
async fn write(client: &Client, choice: &Choice, node: &str) -> Result<(String, u64), kube::Error> {
    let claim = choice.claim();
    let name = claim.metadata.name.clone().unwrap_or_default();
    let params = PatchParams::default();
    match choice {
        Choice::Take(_, volume) => {
            let patch = json!({
                "metadata": {
                    "resourceVersion": volume.metadata.resource_version,
                    "annotations": {(BOUND_BY_CONTROLLER): "yes"},
                },
                "spec": {"claimRef": reference(claim)},
            });
            let volumes: Api<PersistentVolume> = Api::all(client.clone());
            let volume = volume.metadata.name.as_deref().unwrap_or_default();
            volumes.patch(volume, &params, &Patch::Merge(patch)).await?;
            Ok((name, 0))
        }
        Choice::Make(_) if annotation(&claim.metadata, SELECTED_NODE) == Some(node) => {
            Ok((name, revision_of(&claim.metadata).unwrap_or_default()))
        }
        Choice::Make(_) => {
            let patch = json!({"metadata": {
                "resourceVersion": claim.metadata.resource_version,
                "annotations": {(SELECTED_NODE): node},
            }});
            let namespace = claim.metadata.namespace.as_deref().unwrap_or_default();
            let claims: Api<PersistentVolumeClaim> = Api::namespaced(client.clone(), namespace);
            let written = claims.patch(&name, &params, &Patch::Merge(patch)).await?;
            Ok((name, revision_of(&written.metadata).unwrap_or_default()))
        }
    }
}

/// Binds the pod to the node. The UID makes the API server reject a decision made for an earlier
/// pod of the same name.
pub(crate) async fn bind(client: Client, pod: Arc<PodInfo>, node: Arc<str>) -> Bound {
    let posted = tokio::time::timeout(TIMEOUT, post(client, &pod, &node));
    // A panic must not leave the pod assumed forever.
    let outcome = match AssertUnwindSafe(posted).catch_unwind().await {
        Ok(Ok(Ok(()))) => Outcome::Bound,
        Ok(Ok(Err(e))) => judge(&e),
        Ok(Err(_)) => Outcome::Failed(format!("no response within {TIMEOUT:?}")),
        Err(_) => Outcome::Failed("the client panicked".to_owned()),
    };
    Bound { pod, node, outcome }
}

async fn post(client: Client, pod: &PodInfo, node: &str) -> Result<(), kube::Error> {
    let binding = Binding {
        metadata: ObjectMeta {
            name: Some(pod.key.name.to_string()),
            namespace: Some(pod.key.namespace.to_string()),
            uid: Some(pod.uid.clone()),
            ..ObjectMeta::default()
        },
        target: ObjectReference {
            api_version: Some("v1".to_owned()),
            kind: Some("Node".to_owned()),
            name: Some(node.to_owned()),
            ..ObjectReference::default()
        },
    };
    let pods: Api<Pod> = Api::namespaced(client, &pod.key.namespace);
    // The response is a Status; only its code matters.
    pods.create_subresource("binding", &pod.key.name, &PostParams::default(), &binding)
        .await
        .map(|IgnoredAny| ())
}

fn judge(error: &kube::Error) -> Outcome {
    match error {
        kube::Error::Api(status) => match status.code {
            404 => Outcome::Gone,
            409 => Outcome::Conflict(status.message.clone()),
            _ => Outcome::Failed(status.message.clone()),
        },
        other => Outcome::Failed(other.to_string()),
    }
}
