//! Claims for the ephemeral volumes of pods: made from the template in the pod, owned by it, and gone with it. Follows
//! <https://kubernetes.io/docs/concepts/storage/ephemeral-volumes/#generic-ephemeral-volumes>.

use std::sync::Arc;

use euston_api::owners;
use euston_api::volumes::ephemeral_claim;
use euston_client::{Api, EventRecorder, EventType, Next, ObjectKey, WorkQueue, errors, reference};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, PersistentVolumeClaimTemplate, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use kube::api::PostParams;

use crate::Shared;
use crate::error::{Attempt, Error};
use crate::pods::{is_finished, is_terminating};
use crate::run::{Reconcile, run_controller};

const WORKERS: usize = 4;

struct Ephemeral {
    shared: Arc<Shared>,
    events: EventRecorder,
}

/// The volumes of a pod that want a claim of their own.
fn templates(pod: &Pod) -> impl Iterator<Item = (&str, &PersistentVolumeClaimTemplate)> {
    let volumes = pod
        .spec
        .iter()
        .flat_map(|spec| spec.volumes.iter().flatten());
    volumes.filter_map(|volume| {
        let template = volume.ephemeral.as_ref()?.volume_claim_template.as_ref()?;
        Some((volume.name.as_str(), template))
    })
}

pub(crate) async fn run(shared: Arc<Shared>) {
    let queue: WorkQueue<ObjectKey> = WorkQueue::default();
    shared.informers.pods.on_change({
        let queue = queue.clone();
        move |delta| {
            // A pod's volumes are immutable.
            if let (None, Some(pod)) = (delta.old, delta.new)
                && templates(pod).next().is_some()
            {
                queue.add(ObjectKey::of(&pod.metadata));
            }
        }
    });
    let controller = Ephemeral {
        shared: shared.clone(),
        events: EventRecorder::new(shared.client.clone(), "ephemeral_volume", None),
    };
    run_controller("ephemeral-volume", queue, WORKERS, &shared, controller).await;
}

fn claim(
    pod: &Pod,
    volume: &str,
    template: &PersistentVolumeClaimTemplate,
) -> PersistentVolumeClaim {
    let name = pod.metadata.name.clone().unwrap_or_default();
    let meta = template.metadata.clone().unwrap_or_default();
    PersistentVolumeClaim {
        metadata: ObjectMeta {
            name: Some(ephemeral_claim(&name, volume)),
            labels: meta.labels,
            annotations: meta.annotations,
            owner_references: Some(vec![OwnerReference {
                api_version: "v1".to_owned(),
                kind: "Pod".to_owned(),
                name,
                uid: pod.metadata.uid.clone().unwrap_or_default(),
                controller: Some(true),
                block_owner_deletion: Some(true),
            }]),
            ..ObjectMeta::default()
        },
        spec: Some(template.spec.clone()),
        status: None,
    }
}

impl Reconcile for Ephemeral {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Next, Error> {
        let informers = &self.shared.informers;
        let Some(pod) = informers.pods.get_key(key) else {
            return Ok(Next::Done);
        };
        if is_terminating(&pod) || is_finished(&pod) {
            return Ok(Next::Done);
        }
        let api: Api<PersistentVolumeClaim> =
            Api::namespaced(self.shared.client.clone(), &key.namespace);
        let uid = pod.metadata.uid.as_deref().unwrap_or_default();
        for (volume, template) in templates(&pod) {
            let wanted = claim(&pod, volume, template);
            let name = wanted.metadata.name.clone().unwrap_or_default();
            let attempt = || {
                format!(
                    "create the claim {}/{name} of a pod's volume",
                    key.namespace
                )
            };
            let there = match informers.volume_claims.get(&key.namespace, &name) {
                Some(there) => there,
                None => match api.create(&PostParams::default(), &wanted).await {
                    Ok(_) => continue,
                    Err(error) if errors::is_already_exists(&error) => {
                        let there = api.get(&name).await.attempting(attempt)?;
                        Arc::new(there)
                    }
                    Err(error) if errors::is_namespace_terminating(&error) => continue,
                    Err(error) => {
                        let message =
                            format!("ephemeral volume {volume}: create PVC {name}: {error}");
                        self.warn(&pod, message);
                        return Err(error).attempting(attempt);
                    }
                },
            };
            if !owners::is_controlled_by(&there.metadata, uid) {
                let message = format!(
                    "PVC {}/{name} was not created for pod {key} (pod is not owner)",
                    key.namespace
                );
                self.warn(&pod, message.clone());
                return Err(Error::NotYet(message));
            }
        }
        Ok(Next::Done)
    }
}

impl Ephemeral {
    fn warn(&self, pod: &Pod, message: String) {
        let about = reference(pod);
        self.events
            .event(&about, EventType::Warning, "FailedBinding", message);
    }
}
