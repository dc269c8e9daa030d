//! API requests on behalf of one SpinApp.

use euston_api::owners::is_controlled_by;
use euston_client::{Api, errors};
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use kube::Client;
use kube::api::{DeleteParams, DynamicObject, Patch, PatchParams, Preconditions};
use kube::core::ApiResource;
use serde::Deserialize;
use serde_json::{Value, json};

use super::app::{App, Problem, text};
use super::definitions::{APP, resource};
use super::runtime_config::Reference;
use crate::error::{Attempt, Error, explain, unless_gone};

pub(super) const FIELD_MANAGER: &str = "spinapp-controller";

pub(super) enum Failure {
    /// The user has to change something.
    Problem(Problem),
    /// A request failed and is retried.
    Request(Error),
}

impl From<Problem> for Failure {
    fn from(problem: Problem) -> Self {
        Self::Problem(problem)
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self::Request(error)
    }
}

pub(super) fn kind<K: kube::Resource<DynamicType = ()>>() -> ApiResource {
    ApiResource::erase::<K>(&())
}

pub(super) struct Objects<'a> {
    pub(super) client: &'a Client,
    pub(super) app: &'a App<'a>,
}

impl Objects<'_> {
    fn api(&self, kind: &ApiResource) -> Api<DynamicObject> {
        Api::namespaced_with(self.client.clone(), self.app.namespace, kind)
    }

    async fn get(&self, kind: &ApiResource, name: &str) -> Result<Option<DynamicObject>, Error> {
        let found = self.api(kind).get_opt(name).await;
        found.attempting(|| format!("read {} {}/{name}", kind.kind, self.app.namespace))
    }

    /// The text that a reference selects.
    pub(super) async fn value(&self, reference: Reference<'_>) -> Result<Option<String>, Error> {
        // The name becomes part of a URL.
        if !euston_api::names::dns1123_subdomain(reference.name).is_empty() {
            return Ok(None);
        }
        let kind = if reference.is_secret {
            kind::<Secret>()
        } else {
            kind::<ConfigMap>()
        };
        Ok(self.get(&kind, reference.name).await?.and_then(|object| {
            let value = object.data["data"].get(reference.key)?;
            if reference.is_secret {
                return String::from_utf8(ByteString::deserialize(value).ok()?.0).ok();
            }
            value.as_str().map(str::to_owned)
        }))
    }

    /// Fails if an object of this name exists and is not the SpinApp's. Returns it, or null.
    pub(super) async fn check_owned(
        &self,
        kind: ApiResource,
        name: &str,
    ) -> Result<Value, Failure> {
        let found = self.get(&kind, name).await?;
        if found
            .as_ref()
            .is_some_and(|object| !is_controlled_by(&object.metadata, self.app.uid))
        {
            let message = format!(
                "{} {name:?} exists and is not owned by this SpinApp; delete it or rename the SpinApp",
                kind.kind
            );
            return Err(Problem::new("NotOwned", message).into());
        }
        Ok(json!(found))
    }

    /// Applies an object and returns its stored form.
    pub(super) async fn apply(&self, kind: ApiResource, object: Value) -> Result<Value, Failure> {
        self.send(kind, object, false).await
    }

    /// What [`Self::apply`] would return.
    pub(super) async fn dry_run(&self, kind: ApiResource, object: Value) -> Result<Value, Failure> {
        self.send(kind, object, true).await
    }

    async fn send(
        &self,
        kind: ApiResource,
        object: Value,
        dry_run: bool,
    ) -> Result<Value, Failure> {
        let name = text(&object["metadata"]["name"]).unwrap_or_default();
        let params = PatchParams {
            dry_run,
            ..PatchParams::apply(FIELD_MANAGER)
                .force()
                .validation_strict()
        };
        match self
            .api(&kind)
            .patch(name, &params, &Patch::Apply(&object))
            .await
        {
            // Server-side apply reports a mistyped field as 500.
            Err(error)
                if errors::status(&error)
                    .is_some_and(|s| matches!(s.code, 400 | 403 | 413 | 422 | 500)) =>
            {
                Err(Problem::new("ApplyFailed", explain(&error)).into())
            }
            result => {
                let attempt = || format!("apply {} {}/{name}", kind.kind, self.app.namespace);
                Ok(json!(result.attempting(attempt)?))
            }
        }
    }

    /// Deletes an object if it is the SpinApp's.
    pub(super) async fn delete(&self, kind: ApiResource, name: &str) -> Result<(), Error> {
        let found = self.get(&kind, name).await?.map(|object| object.metadata);
        if let Some(meta) = found.filter(|meta| is_controlled_by(meta, self.app.uid)) {
            let params = DeleteParams::background().preconditions(Preconditions {
                uid: meta.uid,
                resource_version: None,
            });
            unless_gone(self.api(&kind).delete(name, &params).await)
                .attempting(|| format!("delete {} {}/{name}", kind.kind, self.app.namespace))?;
        }
        Ok(())
    }

    pub(super) async fn write_status(&self, status: Value) -> Result<(), Error> {
        let App {
            object,
            namespace,
            name,
            ..
        } = self.app;
        if object.data["status"] == status {
            return Ok(());
        }
        let version = &object.metadata.resource_version;
        let patch = json!({"metadata": {"resourceVersion": version}, "status": status});
        let api = self.api(&resource(APP));
        match api
            .patch_status(name, &PatchParams::default(), &Patch::Merge(patch))
            .await
        {
            Err(error) if errors::is_not_found(&error) => Ok(()),
            result => result
                .map(drop)
                .attempting(|| format!("update the status of SpinApp {namespace}/{name}")),
        }
    }
}
