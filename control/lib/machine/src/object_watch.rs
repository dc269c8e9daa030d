//! Watches one object.

use futures::{Stream, StreamExt};
use kube::api::{ApiResource, DynamicObject};
use kube::runtime::watcher::watch_object;
use kube::{Api, Client, Resource};
use serde::de::DeserializeOwned;

/// The states of an object, with `None` while it does not exist. Unlike an informer, the stream reports failed requests.
///
/// The watch is untyped, so that kube's watcher and the kind's decoder are compiled only once.
pub fn states<K: Resource<DynamicType = ()> + DeserializeOwned>(
    client: &Client,
    namespace: Option<&str>,
    name: &str,
) -> impl Stream<Item = anyhow::Result<Option<K>>> + Unpin {
    let kind = ApiResource::erase::<K>(&());
    let api: Api<DynamicObject> = match namespace {
        Some(namespace) => Api::namespaced_with(client.clone(), namespace, &kind),
        None => Api::all_with(client.clone(), &kind),
    };
    let decode = |object: DynamicObject| euston_json::from_slice(&euston_json::to_vec(&object)?);
    let untyped = watch_object(api, name).boxed();
    untyped.map(move |state| Ok(state?.map(decode).transpose()?))
}
