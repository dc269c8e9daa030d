//! Creates, updates and deletes the objects that Knative resources own.

use std::fmt::Debug;
use std::sync::Arc;

use euston_api::ingress::TLS_ACME;
use euston_api::owners::is_controlled_by;
use euston_api::scaling::{ANSWERED_BY, REPLICAS_MIN, REQUESTS_AT_ONCE, SCALED_BY};
use euston_api::split::SPLIT;
use euston_api::standby::ADDRESSES;
use euston_client::{Api, ObjectKey, errors};
use euston_gateway::placement::INHERITED;
use euston_knative::template::REQUEST_TIMEOUT;
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::autoscaling::v2::HorizontalPodAutoscaler;
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::networking::v1::Ingress;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::api::{DeleteParams, PostParams, Preconditions};
use kube::core::NamespaceResourceScope;
use kube::{Client, Resource};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::conditions::Verdict;
use super::digests::containers_mut;
use super::kinds::{Object, Spec};
use super::rollout::MOVE;
use super::workload::{BY_HPA, SCALING_KEYS};
use crate::error::{Attempt, Error, unless_gone};

/// An object whose desired state can be merged into the existing object.
pub(super) trait MergeDesired:
    Resource<DynamicType = (), Scope = NamespaceResourceScope>
    + Clone
    + Debug
    + DeserializeOwned
    + PartialEq
    + Serialize
{
    /// A copy of `current` with the desired fields applied and all others unchanged.
    fn onto(&self, current: &Self) -> Self;
}

fn add_labels(wanted: &ObjectMeta, current: &mut ObjectMeta) {
    if let Some(wanted) = &wanted.labels {
        current
            .labels
            .get_or_insert_default()
            .extend(wanted.clone());
    }
}

fn annotation<'a>(meta: &'a ObjectMeta, name: &str) -> Option<&'a String> {
    meta.annotations.as_ref()?.get(name)
}

/// Sets or removes these annotations. Other controllers and users own the rest.
fn sync_annotations(names: &[&str], wanted: &ObjectMeta, current: &mut ObjectMeta) {
    for name in names {
        if let Some(value) = annotation(wanted, name) {
            let all = current.annotations.get_or_insert_default();
            all.insert((*name).to_owned(), value.clone());
        } else if let Some(all) = &mut current.annotations {
            all.remove(*name);
        }
    }
}

impl<S: Spec> MergeDesired for Object<S> {
    /// The specification requires that labels and annotations which the Service does not have are removed.
    fn onto(&self, current: &Self) -> Self {
        let mut object = current.clone();
        object.metadata.labels.clone_from(&self.metadata.labels);
        object
            .metadata
            .annotations
            .clone_from(&self.metadata.annotations);
        object.spec = self.spec.clone();
        object
    }
}

impl MergeDesired for Service {
    fn onto(&self, current: &Self) -> Self {
        let mut object = current.clone();
        add_labels(&self.metadata, &mut object.metadata);
        sync_annotations(&[SPLIT, MOVE], &self.metadata, &mut object.metadata);
        // Otherwise the request-based autoscaler owns these.
        let has_hpa = |service: &Self| {
            annotation(&service.metadata, SCALED_BY).is_some_and(|by| by.starts_with(BY_HPA))
        };
        if has_hpa(self) || has_hpa(current) {
            let names = [
                SCALED_BY,
                REQUESTS_AT_ONCE,
                ANSWERED_BY,
                ADDRESSES,
                REQUEST_TIMEOUT,
            ];
            sync_annotations(&names, &self.metadata, &mut object.metadata);
        }
        let wanted = self
            .spec
            .iter()
            .flat_map(|spec| spec.ports.iter().flatten());
        let ports = object
            .spec
            .iter_mut()
            .flat_map(|spec| spec.ports.iter_mut().flatten());
        for (port, wanted) in ports.zip(wanted) {
            port.app_protocol.clone_from(&wanted.app_protocol);
        }
        object
    }
}

impl MergeDesired for Deployment {
    /// A revision's spec is immutable, so the template changes only for labels, digests and what older versions omitted.
    fn onto(&self, current: &Self) -> Self {
        let mut object = current.clone();
        add_labels(&self.metadata, &mut object.metadata);
        sync_annotations(&SCALING_KEYS, &self.metadata, &mut object.metadata);
        let spec = &mut object.spec;
        // Neither autoscaler starts a Deployment without pods and requests.
        let min = annotation(&self.metadata, REPLICAS_MIN).and_then(|min| min.parse().ok());
        spec.replicas = spec.replicas.max(min);
        spec.progress_deadline_seconds = self.spec.progress_deadline_seconds;
        add_labels(
            &self.metadata,
            spec.template.metadata.get_or_insert_default(),
        );
        if let (Some(pod), Some(mut wanted)) =
            (&mut spec.template.spec, self.spec.template.spec.clone())
        {
            pod.termination_grace_period_seconds = wanted.termination_grace_period_seconds;
            for (container, wanted) in containers_mut(pod).zip(containers_mut(&mut wanted)) {
                let digest = wanted.image.take().filter(|image| image.contains('@'));
                if digest.is_some() && container.name == wanted.name {
                    container.image = digest;
                }
            }
        }
        object
    }
}

impl MergeDesired for HorizontalPodAutoscaler {
    fn onto(&self, current: &Self) -> Self {
        let mut object = current.clone();
        object.spec = self.spec.clone();
        // The API server fills in the rest of a behavior.
        let window = |scaler: &Self| {
            let rules = scaler.spec.behavior.as_ref()?.scale_down.as_ref()?;
            rules.stabilization_window_seconds
        };
        if window(self) == window(current) {
            object.spec.behavior.clone_from(&current.spec.behavior);
        }
        object
    }
}

impl MergeDesired for Ingress {
    /// Without a spec, only the labels and the inherited annotations change.
    fn onto(&self, current: &Self) -> Self {
        let mut object = current.clone();
        add_labels(&self.metadata, &mut object.metadata);
        let lists = [self, current]
            .into_iter()
            .filter_map(|one| annotation(&one.metadata, INHERITED));
        let keys = Vec::from_iter(lists.flat_map(|list| list.split(',')).chain([INHERITED]));
        sync_annotations(&keys, &self.metadata, &mut object.metadata);
        if let (Some(wanted), Some(spec)) = (&self.spec, &mut object.spec) {
            sync_annotations(&[TLS_ACME], &self.metadata, &mut object.metadata);
            spec.rules = wanted.rules.clone();
            spec.tls = wanted.tls.clone();
        }
        object
    }
}

/// The value, or the condition that reports why the API refused the write.
///
/// # Errors
/// Failures that a retry may fix.
pub(super) fn refusal<T>(result: Result<T, Error>) -> Result<Result<T, Verdict>, Error> {
    let error = match result {
        Ok(value) => return Ok(Ok(value)),
        Err(error) => error,
    };
    match error.api().and_then(errors::status) {
        Some(status) if matches!(status.code, 400 | 403 | 422) => {
            Ok(Err(Verdict::no("Rejected", status.message.as_str())))
        }
        _ => Err(error),
    }
}

/// Creates or updates an object; `current` is the cached one. Returns `None` if it has another owner.
///
/// # Errors
/// Those of the API. A conflict requeues the key.
pub(super) async fn keep<K: MergeDesired>(
    client: &Client,
    owner_uid: &str,
    current: Option<Arc<K>>,
    wanted: K,
) -> Result<Option<Arc<K>>, Error> {
    let key = ObjectKey::of(wanted.meta());
    let api: Api<K> = Api::namespaced(client.clone(), &key.namespace);
    let current = match current {
        Some(current) => current,
        None => match create_missing(client, &wanted).await? {
            Some(created) => return Ok(Some(Arc::new(created))),
            // The cache is behind, or does not select the object.
            None => {
                let found = api.get(&key.name).await;
                Arc::new(found.attempting(|| format!("read {} {key}", K::kind(&())))?)
            }
        },
    };
    if !is_controlled_by(current.meta(), owner_uid) {
        return Ok(None);
    }
    let changed = wanted.onto(&current);
    if changed == *current {
        return Ok(Some(current));
    }
    let written = api
        .replace(&key.name, &PostParams::default(), &changed)
        .await;
    let written = written.attempting(|| format!("update {} {key}", K::kind(&())))?;
    Ok(Some(Arc::new(written)))
}

/// Creates an object. Returns `None` if the name is taken.
///
/// # Errors
/// Any other API error.
pub(super) async fn create_missing<K>(client: &Client, wanted: &K) -> Result<Option<K>, Error>
where
    K: Resource<DynamicType = (), Scope = NamespaceResourceScope>
        + Clone
        + Debug
        + DeserializeOwned
        + Serialize,
{
    let key = ObjectKey::of(wanted.meta());
    let api: Api<K> = Api::namespaced(client.clone(), &key.namespace);
    match api.create(&PostParams::default(), wanted).await {
        Ok(made) => Ok(Some(made)),
        Err(error) if errors::is_already_exists(&error) => Ok(None),
        Err(error) => Err(error).attempting(|| format!("create {} {key}", K::kind(&()))),
    }
}

/// Deletes an object if `owner` controls it.
///
/// # Errors
/// Fails if the API request fails.
pub(super) async fn delete<K, O>(client: &Client, owner: &O, object: &K) -> Result<(), Error>
where
    K: Resource<DynamicType = (), Scope = NamespaceResourceScope>
        + Clone
        + Debug
        + DeserializeOwned,
    O: Resource,
{
    let meta = object.meta();
    if !is_controlled_by(meta, owner.meta().uid.as_deref().unwrap_or_default()) {
        return Ok(());
    }
    let key = ObjectKey::of(meta);
    let api: Api<K> = Api::namespaced(client.clone(), &key.namespace);
    let params = DeleteParams::background().preconditions(Preconditions {
        uid: meta.uid.clone(),
        resource_version: None,
    });
    unless_gone(api.delete(&key.name, &params).await)
        .attempting(|| format!("delete {} {key}", K::kind(&())))?;
    Ok(())
}
