//! Typed requests, with the methods of [`kube::Api`] that the components use.
//!
//! `kube::Api` compiles a kind's decoder, its encoder and the request code in every crate that uses the kind. This one sends
//! requests in one non-generic function, and uses the shared instances in [`euston_json`].

use std::marker::PhantomData;

use futures::future::BoxFuture;
use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::autoscaling::v1::Scale;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ListMeta;
use kube::api::{DeleteParams, GetParams, ListParams, Patch, PatchParams, PostParams};
use kube::core::{DynamicResourceScope, PartialObjectMeta, Request, request};
use kube::{Client, Error, Resource, Result};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::errors::is_not_found;

type BuiltRequest = std::result::Result<http::Request<Vec<u8>>, request::Error>;

/// The objects of one kind, in one namespace or all, without their type.
#[derive(Clone)]
pub(crate) struct Collection {
    pub(crate) client: Client,
    pub(crate) request: Request,
    /// Requests `PartialObjectMetadata` instead of whole objects.
    pub(crate) metadata_only: bool,
}

impl Collection {
    /// Returns the response's body. Boxed, so that callers do not compile the future again.
    fn send(&self, request: BuiltRequest) -> BoxFuture<'_, Result<String>> {
        Box::pin(async {
            let request = request.map_err(Error::BuildRequest)?;
            self.client.request_text(request).await
        })
    }

    pub(crate) fn list(&self, params: &ListParams) -> BoxFuture<'_, Result<String>> {
        self.send(match self.metadata_only {
            true => self.request.list_metadata(params),
            false => self.request.list(params),
        })
    }
}

/// A list response whose objects are not decoded yet.
#[derive(Deserialize)]
pub(crate) struct RawList<'a> {
    #[serde(default)]
    pub(crate) metadata: ListMeta,
    /// Go encodes an empty list as `null`. The field is required, so that another document does not count as an empty list.
    #[serde(borrow, deserialize_with = "Option::deserialize")]
    items: Option<Vec<&'a RawValue>>,
}

impl<'a> RawList<'a> {
    pub(crate) fn parse(body: &'a str) -> Result<Self> {
        serde_json::from_str(body).map_err(Error::SerdeError)
    }

    pub(crate) fn items(&self) -> impl Iterator<Item = &'a str> {
        self.items.iter().flatten().map(|item| item.get())
    }
}

/// One page of a list.
#[derive(Debug)]
pub struct List<K> {
    /// The list's resourceVersion and continue token.
    pub metadata: ListMeta,
    /// The objects.
    pub items: Vec<K>,
}

/// A client for the objects of kind `K`. Each method fails like that of the same name in [`kube::Api`].
pub struct Api<K> {
    pub(crate) collection: Collection,
    kind: PhantomData<fn() -> K>,
}

impl<K> Clone for Api<K> {
    fn clone(&self) -> Self {
        Self {
            collection: self.collection.clone(),
            kind: PhantomData,
        }
    }
}

impl<K: Resource> From<kube::Api<K>> for Api<K> {
    fn from(api: kube::Api<K>) -> Self {
        let path = api.resource_url().to_owned();
        Self::at(api.into_client(), path)
    }
}

impl<K: Resource> Api<K> {
    fn at(client: Client, path: String) -> Self {
        Self {
            collection: Collection {
                client,
                request: Request::new(path),
                metadata_only: K::metadata_api(),
            },
            kind: PhantomData,
        }
    }

    /// For a cluster-scoped kind, or for all namespaces.
    pub fn all(client: Client) -> Self
    where
        K: Resource<DynamicType = ()>,
    {
        Self::all_with(client, &())
    }

    /// For one namespace.
    pub fn namespaced(client: Client, namespace: &str) -> Self
    where
        K: Resource<DynamicType = (), Scope = NamespaceResourceScope>,
    {
        Self::at(client, K::url_path(&(), Some(namespace)))
    }

    /// Like [`Self::all`], for a kind that is known only at run time.
    pub fn all_with(client: Client, kind: &K::DynamicType) -> Self {
        Self::at(client, K::url_path(kind, None))
    }

    /// Like [`Self::namespaced`], for a kind that is known only at run time.
    pub fn namespaced_with(client: Client, namespace: &str, kind: &K::DynamicType) -> Self
    where
        K: Resource<Scope = DynamicResourceScope>,
    {
        Self::at(client, K::url_path(kind, Some(namespace)))
    }
}

impl<K: DeserializeOwned> Api<K> {
    async fn call<T: DeserializeOwned>(
        &self,
        build: impl FnOnce(&Request) -> BuiltRequest,
    ) -> Result<T> {
        let response = self.collection.send(build(&self.collection.request));
        decode(&response.await?)
    }

    /// Reads an object.
    pub async fn get(&self, name: &str) -> Result<K> {
        self.call(|request| match self.collection.metadata_only {
            true => request.get_metadata(name, &GetParams::default()),
            false => request.get(name, &GetParams::default()),
        })
        .await
    }

    /// Reads an object; `None` if it does not exist.
    pub async fn get_opt(&self, name: &str) -> Result<Option<K>> {
        optional(self.get(name).await)
    }

    /// Reads an object's metadata; `None` if it does not exist.
    pub async fn get_metadata_opt(&self, name: &str) -> Result<Option<PartialObjectMeta<K>>> {
        let response = self.call(|request| request.get_metadata(name, &GetParams::default()));
        optional(response.await)
    }

    /// Lists objects.
    pub async fn list(&self, params: &ListParams) -> Result<List<K>> {
        decode_list(&self.collection.list(params).await?)
    }

    /// Lists the metadata of objects.
    pub async fn list_metadata(&self, params: &ListParams) -> Result<List<PartialObjectMeta<K>>> {
        let request = self.collection.request.list_metadata(params);
        decode_list(&self.collection.send(request).await?)
    }

    /// Creates an object.
    pub async fn create(&self, params: &PostParams, object: &K) -> Result<K>
    where
        K: Serialize,
    {
        let body = encode(object)?;
        self.call(|request| request.create(params, body)).await
    }

    /// Replaces an object.
    pub async fn replace(&self, name: &str, params: &PostParams, object: &K) -> Result<K>
    where
        K: Serialize,
    {
        let body = encode(object)?;
        self.call(|request| request.replace(name, params, body))
            .await
    }

    /// Patches an object.
    pub async fn patch<P: Serialize>(
        &self,
        name: &str,
        params: &PatchParams,
        patch: &Patch<P>,
    ) -> Result<K> {
        self.call(|request| match self.collection.metadata_only {
            true => request.patch_metadata(name, params, patch),
            false => request.patch(name, params, patch),
        })
        .await
    }

    /// Patches an object, and receives only its metadata.
    pub async fn patch_metadata<P: Serialize>(
        &self,
        name: &str,
        params: &PatchParams,
        patch: &Patch<P>,
    ) -> Result<PartialObjectMeta<K>> {
        self.call(|request| request.patch_metadata(name, params, patch))
            .await
    }

    /// Deletes an object. Returns it if the server responds with the object instead of a `Status`.
    pub async fn delete(&self, name: &str, params: &DeleteParams) -> Result<Option<K>> {
        let request = self.collection.request.delete(name, params);
        let body = self.collection.send(request).await?;
        match is_status(&body)? {
            true => Ok(None),
            false => decode(&body).map(Some),
        }
    }

    /// Deletes the objects that `selection` matches.
    pub async fn delete_collection(
        &self,
        params: &DeleteParams,
        selection: &ListParams,
    ) -> Result<()> {
        let request = self.collection.request.delete_collection(params, selection);
        self.collection.send(request).await.map(drop)
    }

    /// Posts to a subresource.
    pub async fn create_subresource<I: Serialize, T: DeserializeOwned>(
        &self,
        subresource: &str,
        name: &str,
        params: &PostParams,
        object: &I,
    ) -> Result<T> {
        let body = encode(object)?;
        self.call(|request| request.create_subresource(subresource, name, params, body))
            .await
    }

    /// Replaces a subresource that has the object's own type.
    pub async fn replace_subresource(
        &self,
        subresource: &str,
        name: &str,
        params: &PostParams,
        object: &K,
    ) -> Result<K>
    where
        K: Serialize,
    {
        let body = encode(object)?;
        self.call(|request| request.replace_subresource(subresource, name, params, body))
            .await
    }

    /// Replaces an object's status.
    pub async fn replace_status(&self, name: &str, params: &PostParams, object: &K) -> Result<K>
    where
        K: Serialize,
    {
        self.replace_subresource("status", name, params, object)
            .await
    }

    /// Patches an object's status.
    pub async fn patch_status<P: Serialize>(
        &self,
        name: &str,
        params: &PatchParams,
        patch: &Patch<P>,
    ) -> Result<K> {
        self.call(|request| request.patch_subresource("status", name, params, patch))
            .await
    }

    /// Reads an object's scale.
    pub async fn get_scale(&self, name: &str) -> Result<Scale> {
        self.call(|request| request.get_subresource("scale", name))
            .await
    }

    /// Replaces an object's scale.
    pub async fn replace_scale(
        &self,
        name: &str,
        params: &PostParams,
        scale: &Scale,
    ) -> Result<Scale> {
        let body = encode(scale)?;
        self.call(|request| request.replace_subresource("scale", name, params, body))
            .await
    }
}

fn encode<T: Serialize>(object: &T) -> Result<Vec<u8>> {
    euston_json::to_vec(object).map_err(Error::SerdeError)
}

fn decode<T: DeserializeOwned>(body: &str) -> Result<T> {
    euston_json::from_str(body).map_err(Error::SerdeError)
}

fn decode_list<T: DeserializeOwned>(body: &str) -> Result<List<T>> {
    let list = RawList::parse(body)?;
    let items = list.items().map(decode).collect::<Result<_>>()?;
    Ok(List {
        metadata: list.metadata,
        items,
    })
}

fn is_status(body: &str) -> Result<bool> {
    #[derive(Deserialize)]
    struct Head {
        kind: Option<String>,
    }
    Ok(decode::<Head>(body)?.kind.as_deref() == Some("Status"))
}

fn optional<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Ok(object) => Ok(Some(object)),
        Err(error) if is_not_found(&error) => Ok(None),
        Err(error) => Err(error),
    }
}
