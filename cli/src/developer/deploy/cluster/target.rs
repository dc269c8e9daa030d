//! The namespace to deploy to, accessed as JSON.

use anyhow::{anyhow, ensure};
use euston_client::errors;
use kube::api::{
    DeleteParams, DynamicObject, ListParams, Patch, PatchParams, PostParams, Preconditions,
};
use kube::core::{ApiResource, GroupVersionKind};
use kube::{Api, Client};
use serde_json::{Value, json};

use super::json::text;
use crate::common::cluster::Connection;

const FIELD_MANAGER: &str = "euston-deploy";
/// How often an update is tried while other clients change the object.
const UPDATE_ATTEMPTS_MAX: usize = 20;

pub(crate) struct Target {
    pub(crate) client: Client,
    pub(crate) namespace: String,
    /// The URL of the API server.
    pub(crate) server: String,
    pub(crate) context: String,
    /// The server and the context, for messages.
    pub(crate) cluster: String,
}

fn code(error: &kube::Error) -> Option<u16> {
    errors::status(error).map(|status| status.code)
}

fn is_unavailable(error: &kube::Error) -> bool {
    matches!(code(error), Some(403 | 404))
}

impl Target {
    /// The default namespace is that of the kubeconfig context.
    pub(crate) fn new(connection: Connection, namespace: Option<&str>) -> Self {
        let default = connection.client.default_namespace();
        Self {
            namespace: namespace.unwrap_or(default).to_owned(),
            cluster: connection.to_string(),
            client: connection.client,
            server: connection.server,
            context: connection.context,
        }
    }

    fn api(&self, kind: &str) -> Api<DynamicObject> {
        let (group, version) = match kind {
            "Deployment" | "ReplicaSet" | "StatefulSet" | "DaemonSet" => ("apps", "v1"),
            "Job" => ("batch", "v1"),
            "HorizontalPodAutoscaler" => ("autoscaling", "v2"),
            "EndpointSlice" => ("discovery.k8s.io", "v1"),
            "Ingress" | "NetworkPolicy" => ("networking.k8s.io", "v1"),
            "SpinApp" => ("core.spinkube.dev", "v1alpha1"),
            "Broker" | "Trigger" => ("eventing.knative.dev", "v1"),
            "PingSource" => ("sources.knative.dev", "v1"),
            "Bucket" => ("keyvalue.euston.dev", "v1"),
            "Database" => ("data.euston.dev", "v1"),
            "WorkloadMetrics" => ("metrics.euston.dev", "v1"),
            _ => ("", "v1"),
        };
        let mut resource = ApiResource::from_gvk(&GroupVersionKind::gvk(group, version, kind));
        if kind == "WorkloadMetrics" {
            resource.plural = kind.to_lowercase();
        }
        match kind {
            "Node" => Api::all_with(self.client.clone(), &resource),
            _ => Api::namespaced_with(self.client.clone(), &self.namespace, &resource),
        }
    }

    fn error(&self, verb: &str, kind: &str, error: kube::Error) -> anyhow::Error {
        match errors::status(&error) {
            Some(status) => anyhow!("cannot {verb} {kind}: {}", status.message),
            None => anyhow!(error).context(format!("cannot reach {}", self.server)),
        }
    }

    /// Null if the object does not exist.
    pub(crate) async fn get(&self, kind: &str, name: &str) -> anyhow::Result<Value> {
        let found = self.api(kind).get_opt(name).await;
        Ok(json!(
            found.map_err(|error| self.error("get", kind, error))?
        ))
    }

    pub(crate) async fn list(&self, kind: &str, labels: &str) -> anyhow::Result<Vec<Value>> {
        self.select(kind, ListParams::default().labels(labels))
            .await
    }

    /// Also null if the user may not read the kind, or the cluster does not serve it.
    pub(crate) async fn get_optional(&self, kind: &str, name: &str) -> anyhow::Result<Value> {
        match self.api(kind).get(name).await {
            Err(error) if is_unavailable(&error) => Ok(Value::Null),
            Err(error) => Err(self.error("get", kind, error)),
            Ok(found) => Ok(json!(found)),
        }
    }

    /// All objects of a kind, or none if the user may not read it or the cluster does not serve it.
    pub(crate) async fn list_optional(&self, kind: &str) -> anyhow::Result<Vec<Value>> {
        match self.api(kind).list(&ListParams::default()).await {
            Err(error) if is_unavailable(&error) => Ok(Vec::new()),
            Err(error) => Err(self.error("list", kind, error)),
            Ok(found) => Ok(found.iter().map(|object| json!(object)).collect()),
        }
    }

    /// Reads, changes and writes an existing object, and repeats that after a conflict.
    pub(crate) async fn update(
        &self,
        kind: &str,
        name: &str,
        mut change: impl FnMut(&mut Value) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let change = |object: &mut Value| {
            ensure!(!object.is_null(), "{kind} {name} does not exist");
            change(object)
        };
        self.upsert(kind, name, change).await
    }

    /// As [`Self::update`], but `change` gets null if the object does not exist, and its result is then created.
    pub(crate) async fn upsert(
        &self,
        kind: &str,
        name: &str,
        mut change: impl FnMut(&mut Value) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let (api, mut attempts) = (self.api(kind), 1);
        let params = PostParams {
            field_manager: Some(FIELD_MANAGER.to_owned()),
            ..PostParams::default()
        };
        loop {
            let mut object = self.get(kind, name).await?;
            let exists = !object.is_null();
            change(&mut object)?;
            let object: DynamicObject = serde_json::from_value(object)?;
            let written = match exists {
                true => Box::pin(api.replace(name, &params, &object)).await,
                false => Box::pin(api.create(&params, &object)).await,
            };
            match written {
                Err(error) if code(&error) == Some(409) && attempts < UPDATE_ATTEMPTS_MAX => {
                    attempts += 1;
                }
                Err(error) => return Err(self.error("write", kind, error)),
                Ok(_) => return Ok(()),
            }
        }
    }

    /// Returns the new object, or `None` if its name is taken.
    pub(crate) async fn create(&self, object: &Value) -> anyhow::Result<Option<Value>> {
        let (kind, new) = (
            text(&object["kind"]),
            serde_json::from_value(object.clone())?,
        );
        match Box::pin(self.api(kind).create(&PostParams::default(), &new)).await {
            Ok(created) => Ok(Some(json!(created))),
            Err(error) if errors::is_already_exists(&error) => Ok(None),
            Err(error) => Err(self.error("create", kind, error)),
        }
    }

    /// Deletes an object once its dependents are gone. Leaves a successor with its name alone.
    pub(crate) async fn delete_in_foreground(
        &self,
        kind: &str,
        object: &Value,
    ) -> anyhow::Result<()> {
        let metadata = &object["metadata"];
        let params = DeleteParams::foreground().preconditions(Preconditions {
            uid: Some(text(&metadata["uid"]).to_owned()),
            resource_version: None,
        });
        match self
            .api(kind)
            .delete(text(&metadata["name"]), &params)
            .await
        {
            Err(error) if !matches!(code(&error), Some(404 | 409)) => {
                Err(self.error("delete", kind, error))
            }
            _ => Ok(()),
        }
    }

    /// Fails if the server would refuse to replace the object with this one.
    pub(crate) async fn validate(&self, object: Value) -> anyhow::Result<()> {
        let kind = text(&object["kind"]).to_owned();
        let mut object: DynamicObject = serde_json::from_value(object)?;
        object.metadata.resource_version = None;
        let params = PostParams {
            dry_run: true,
            field_manager: None,
        };
        let (api, name) = (
            self.api(&kind),
            object.metadata.name.as_deref().unwrap_or_default(),
        );
        let result = Box::pin(api.replace(name, &params, &object)).await;
        result
            .map(drop)
            .map_err(|error| self.error("write", &kind, error))
    }

    /// Fails if the object has changed since it was read.
    pub(crate) async fn delete_unchanged(&self, kind: &str, object: &Value) -> anyhow::Result<()> {
        let metadata = &object["metadata"];
        let params = DeleteParams::background().preconditions(Preconditions {
            uid: None,
            resource_version: Some(text(&metadata["resourceVersion"]).to_owned()),
        });
        let deleted = self
            .api(kind)
            .delete(text(&metadata["name"]), &params)
            .await;
        (deleted.map(drop)).map_err(|error| self.error("delete", kind, error))
    }

    /// The events about an object.
    pub(crate) async fn events(&self, object: &Value) -> anyhow::Result<Vec<Value>> {
        let fields = format!("involvedObject.uid={}", text(&object["metadata"]["uid"]));
        self.select("Event", ListParams::default().fields(&fields))
            .await
    }

    async fn select(&self, kind: &str, params: ListParams) -> anyhow::Result<Vec<Value>> {
        let found = self.api(kind).list(&params).await;
        let found = found.map_err(|error| self.error("list", kind, error))?;
        Ok(found.iter().map(|object| json!(object)).collect())
    }

    /// Server-side apply. Returns the resulting object.
    pub(crate) async fn apply(&self, object: &Value, dry_run: bool) -> anyhow::Result<Value> {
        let params = PatchParams::apply(FIELD_MANAGER).force();
        let params = PatchParams { dry_run, ..params };
        self.patch(object, params, Patch::Apply(object)).await
    }

    /// A JSON merge patch that has the object's kind and name. Returns the resulting object.
    pub(crate) async fn merge(&self, patch: &Value, dry_run: bool) -> anyhow::Result<Value> {
        let params = PatchParams::apply(FIELD_MANAGER);
        let params = PatchParams { dry_run, ..params };
        self.patch(patch, params, Patch::Merge(patch)).await
    }

    /// Sets or removes an annotation.
    pub(crate) async fn annotate(
        &self,
        kind: &str,
        name: &str,
        key: &str,
        value: Option<&str>,
    ) -> anyhow::Result<()> {
        let patch = json!({"kind": kind, "metadata": {"name": name, "annotations": {key: value}}});
        self.merge(&patch, false).await.map(drop)
    }

    /// Creates the object, or else merges the patch that `change` makes for exactly the existing version.
    pub(crate) async fn apply_or_merge(
        &self,
        object: &Value,
        change: impl Fn(&Value) -> Value,
        dry_run: bool,
    ) -> anyhow::Result<Value> {
        let (kind, name) = (text(&object["kind"]), text(&object["metadata"]["name"]));
        let params = PatchParams {
            dry_run,
            ..PatchParams::apply(FIELD_MANAGER)
        };
        let mut attempts = 1;
        loop {
            let live = self.get(kind, name).await?;
            if live.is_null() {
                return self.apply(object, dry_run).await;
            }
            let mut patch = change(&live);
            patch["metadata"]["resourceVersion"] = live["metadata"]["resourceVersion"].clone();
            match self
                .api(kind)
                .patch(name, &params, &Patch::Merge(&patch))
                .await
            {
                Err(error) if code(&error) == Some(409) && attempts < UPDATE_ATTEMPTS_MAX => {
                    attempts += 1
                }
                Err(error) => return Err(self.error("apply", kind, error)),
                Ok(merged) => return Ok(json!(merged)),
            }
        }
    }

    async fn patch(
        &self,
        object: &Value,
        params: PatchParams,
        patch: Patch<&Value>,
    ) -> anyhow::Result<Value> {
        let (kind, name) = (text(&object["kind"]), text(&object["metadata"]["name"]));
        let patched = self.api(kind).patch(name, &params, &patch).await;
        Ok(json!(
            patched.map_err(|error| self.error("apply", kind, error))?
        ))
    }

    /// Whether the user may push to a repository; `None` if the cluster does not tell.
    pub(crate) async fn may_push(&self, repository: &str) -> Option<bool> {
        let attributes =
            json!({"verb": "post", "path": format!("/v2/{repository}/blobs/uploads/")});
        let review = json!({
            "apiVersion": "authorization.k8s.io/v1", "kind": "SelfSubjectAccessReview",
            "spec": {"nonResourceAttributes": attributes},
        });
        let request = http::Request::post("/apis/authorization.k8s.io/v1/selfsubjectaccessreviews")
            .header(http::header::CONTENT_TYPE, "application/json")
            .body(review.to_string().into_bytes());
        let review: Value = self.client.request(request.ok()?).await.ok()?;
        Some(review["status"]["allowed"] == true)
    }

    pub(crate) async fn delete(&self, kind: &str, name: &str) -> anyhow::Result<()> {
        match self
            .api(kind)
            .delete(name, &DeleteParams::background())
            .await
        {
            Err(error) if !errors::is_not_found(&error) => Err(self.error("delete", kind, error)),
            _ => Ok(()),
        }
    }
}
