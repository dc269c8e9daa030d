//! Writes of the controllers: objects that belong to others.

use std::fmt::Debug;
use std::sync::Arc;

use euston_api::owners::is_controlled_by;
use euston_api::split::SPLIT;
use euston_client::{ObjectKey, errors};
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::networking::v1::Ingress;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::api::{DeleteParams, PostParams, Preconditions};
use kube::core::NamespaceResourceScope;
use kube::{Api, Client, Resource};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::kinds::{Object, Spec};
use crate::error::{Attempt, Error, unless_gone};

/// An object whose wanted state can be put onto the one that there is.
pub(super) trait Onto:
    Resource<DynamicType = (), Scope = NamespaceResourceScope>
    + Clone
    + Debug
    + DeserializeOwned
    + PartialEq
    + Serialize
{
    /// `current` with what is wanted, and all else as it is.
    fn onto(&self, current: &Self) -> Self;
}

fn meta_onto(wanted: &ObjectMeta, current: &mut ObjectMeta) {
    let both = [
        (&wanted.labels, &mut current.labels),
        (&wanted.annotations, &mut current.annotations),
    ];
    for (wanted, current) in both {
        if let Some(wanted) = wanted {
            let all = current.get_or_insert_default();
            all.extend(wanted.iter().map(|(k, v)| (k.clone(), v.clone())));
        }
    }
}

impl<S: Spec> Onto for Object<S> {
    fn onto(&self, current: &Self) -> Self {
        let mut object = current.clone();
        meta_onto(&self.metadata, &mut object.metadata);
        object.spec = self.spec.clone();
        object
    }
}

impl Onto for Service {
    /// Its address and ports were given once; the shares are what changes.
    fn onto(&self, current: &Self) -> Self {
        let mut object = current.clone();
        meta_onto(&self.metadata, &mut object.metadata);
        debug_assert!(
            self.metadata
                .annotations
                .as_ref()
                .is_some_and(|all| all.contains_key(SPLIT)),
            "only Routes keep Services"
        );
        object
    }
}

impl Onto for Ingress {
    fn onto(&self, current: &Self) -> Self {
        let mut object = current.clone();
        meta_onto(&self.metadata, &mut object.metadata);
        if let (Some(wanted), Some(spec)) = (&self.spec, &mut object.spec) {
            spec.rules = wanted.rules.clone();
            spec.tls = wanted.tls.clone();
        }
        object
    }
}

/// What became of an object that somebody has to have.
pub(super) enum Kept<K> {
    /// It is there, as wanted.
    There(Arc<K>),
    /// Its name belongs to something else.
    Foreign,
}

/// Makes an object what it has to be: `current` is what the cache has of it.
///
/// # Errors
/// What the API says. A conflict brings the key back.
pub(super) async fn keep<K: Onto>(
    client: &Client,
    owner_uid: &str,
    current: Option<Arc<K>>,
    wanted: K,
) -> Result<Kept<K>, Error> {
    let key = ObjectKey::of(wanted.meta());
    let Some(current) = current else {
        return match create_missing(client, &wanted).await? {
            Some(made) => Ok(Kept::There(Arc::new(made))),
            None => Err(Error::NotYet(format!("{} {key} is new", K::kind(&())))),
        };
    };
    if !is_controlled_by(current.meta(), owner_uid) {
        return Ok(Kept::Foreign);
    }
    let changed = wanted.onto(&current);
    if changed == *current {
        return Ok(Kept::There(current));
    }
    let api: Api<K> = Api::namespaced(client.clone(), &key.namespace);
    let written = api
        .replace(&key.name, &PostParams::default(), &changed)
        .await;
    let written = written.attempting(|| format!("update {} {key}", K::kind(&())))?;
    Ok(Kept::There(Arc::new(written)))
}

/// Creates an object; `None` if there is one of its name already.
///
/// # Errors
/// What the API says.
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

/// Deletes an object of `owner`'s that is no longer wanted.
///
/// # Errors
/// What the API says.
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
