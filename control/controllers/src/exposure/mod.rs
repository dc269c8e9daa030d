//! Gives an application the Service and the Ingress of its releases; `euston_release` decides.
//!
//! The Deployment controller calls this before it scales a ReplicaSet, so that protections precede their pods. The two objects are
//! read without a cache, and only when the rollout has moved on.

mod stage;

use std::collections::BTreeMap;
use std::time::Duration;

use euston_api::release::APPLICATION;
use euston_client::{Api, EventRecorder, EventType, ObjectKey, WriteFence, errors, reference};
use euston_release::commands::COMMAND;
use euston_release::{
    Action, Cause, Exposure, Kind, Objects, REQUEST, Request, STATUS, Status, Step, Write,
};
use k8s_openapi::api::apps::v1::Deployment;
use kube::api::{DeleteParams, Patch, PatchParams, PostParams, Preconditions};
use kube::core::{ApiResource, DynamicObject, GroupVersionKind};
use serde_json::{Value, json};

pub(crate) use self::stage::Rollout;
use crate::Shared;
use crate::endpointslice::lists_private_pods;
use crate::error::{Attempt, Error, explain};

/// How soon a write that the API server refused is tried again.
pub(crate) const RETRY: Duration = Duration::from_secs(2);
/// The time for nodes to apply a new protection. Those of 0.4.0 also withhold private pods until they have it.
const PROPAGATION: Duration = Duration::from_millis(300);
const CACHE_POLL: Duration = Duration::from_millis(20);

/// Whether the rollout may go on.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Outcome {
    Ready,
    /// A write was refused, but all pods are protected.
    Incomplete,
    /// A protection is missing.
    Blocked,
}

/// One reconcile of one application.
pub(crate) struct Reconciler<'a> {
    pub(crate) shared: &'a Shared,
    pub(crate) recorder: &'a EventRecorder,
    /// Of the Deployments.
    pub(crate) fence: &'a WriteFence<ObjectKey>,
    pub(crate) key: &'a ObjectKey,
    /// Replaced after each write to it.
    pub(crate) deployment: Deployment,
}

impl Reconciler<'_> {
    pub(crate) async fn run(&mut self, rollout: &Rollout<'_>) -> Result<Outcome, Error> {
        let (meta, template) = (
            &rollout.deployment.metadata,
            &rollout.deployment.spec.template,
        );
        let (last, request) = (Status::of(meta), Request::of(meta));
        if last.is_none() && request.is_none() && matches!(Exposure::of(template), Ok(None)) {
            return Ok(Outcome::Ready);
        }
        let (status, read) = match last {
            Some(last) if last.template == rollout.hash && request.is_none() => (last, None),
            last => {
                let cause = match request {
                    Some(request) => Cause::Deployment(request),
                    None if last.is_some() && rollout.is_rollback() => Cause::Rollback,
                    None => Cause::Edit,
                };
                let objects = self.read().await?;
                let mut status = match Status::begin(last.as_ref(), template, &cause, &objects) {
                    Ok(status) => status,
                    Err(invalid) => {
                        self.fail(last.unwrap_or_default(), invalid.to_string())
                            .await?;
                        return Ok(Outcome::Blocked);
                    }
                };
                status.template.clone_from(&rollout.hash);
                if status.keeps_authentication && !last.is_some_and(|it| it.keeps_authentication) {
                    self.warn("AuthenticationKept", Status::kept_message(&self.key.name));
                }
                (status, Some(objects))
            }
        };
        let ObjectKey { namespace, name } = self.key;
        let selector = BTreeMap::from([(APPLICATION.to_owned(), name.to_string())]);
        let pods = (self.shared.informers.pods).select(namespace, selector.iter(), |labels| {
            labels.get(APPLICATION) == selector.get(APPLICATION) && !labels.contains_key(COMMAND)
        });
        let (step, others) = rollout.step(&pods);
        match (status.due(step, others.into_iter()), read) {
            (None, None) => Ok(Outcome::Ready),
            (None, Some(_)) => self.store(&status).await.map(|()| Outcome::Ready),
            (Some(step), Some(objects)) => self.advance(status, step, objects).await,
            (Some(step), None) => self.advance(status, step, self.read().await?).await,
        }
    }

    async fn advance(
        &mut self,
        mut status: Status,
        step: Step,
        objects: Objects,
    ) -> Result<Outcome, Error> {
        status.observe(&objects);
        let next = status.objects_at(&step, &objects);
        let (before, after) = (objects.exposure(), next.exposure());
        let was_protected = before.covers(&after) && !before.conflicts_with(&after);
        if before.conflicts_with(&after) && !self.wait_for_slices().await {
            return Ok(Outcome::Blocked);
        }
        let writes = match objects.writes_to(&next) {
            Ok(writes) => writes,
            Err(occupied) => {
                self.fail(status, occupied.to_string()).await?;
                return Ok(Outcome::Blocked);
            }
        };
        if !writes.is_empty() {
            // This also fails if the Deployment has changed since it was cached.
            status.start_writing();
            self.store(&status).await?;
        }
        for write in &writes {
            let Err(error) = self.write(write).await else {
                continue;
            };
            let attempt = format!("write {} {}", write.kind.name(), self.key);
            if errors::status(&error).is_none_or(|status| matches!(status.code, 404 | 409 | 429)) {
                return Err(error).attempting(|| attempt);
            }
            // Another Service may have taken the former number.
            if write.kind == Kind::Service
                && next.node_port() != objects.node_port()
                && next.node_port() == status.node_port
            {
                status.node_port = None;
                self.store(&status).await?;
                return Err(error).attempting(|| attempt);
            }
            self.fail(status, format!("cannot {attempt}: {}", explain(&error)))
                .await?;
            return Ok(if was_protected {
                Outcome::Incomplete
            } else {
                Outcome::Blocked
            });
        }
        if !was_protected {
            tokio::time::sleep(PROPAGATION).await;
        }
        status.reach(step, &next);
        self.store(&status).await?;
        Ok(Outcome::Ready)
    }

    /// Until the slices list the new pods, nodes would send clients with the new authentication to the previous release.
    async fn wait_for_slices(&self) -> bool {
        let listed = async {
            while !lists_private_pods(&self.shared.informers, self.key) {
                tokio::time::sleep(CACHE_POLL).await;
            }
        };
        tokio::time::timeout(PROPAGATION, listed).await.is_ok()
    }

    fn api(&self, kind: Kind) -> Api<DynamicObject> {
        let (group, plural) = kind.resource();
        let kind = GroupVersionKind::gvk(group, "v1", kind.name());
        let resource = ApiResource::from_gvk_with_plural(&kind, plural);
        Api::namespaced_with(self.shared.client.clone(), &self.key.namespace, &resource)
    }

    async fn read(&self) -> Result<Objects, Error> {
        let (service, ingress) = (
            self.get(Kind::Service).await?,
            self.get(Kind::Ingress).await?,
        );
        Ok(Objects::new(&self.key.name, service, ingress))
    }

    async fn get(&self, kind: Kind) -> Result<Value, Error> {
        let found = self.api(kind).get_opt(&self.key.name).await;
        Ok(json!(found.attempting(|| format!(
            "get {} {}",
            kind.name(),
            self.key
        ))?))
    }

    async fn write(&self, Write { kind, action, body }: &Write) -> Result<(), kube::Error> {
        let (api, name) = (self.api(*kind), &self.key.name);
        match action {
            Action::Create => {
                let object =
                    serde_json::from_value(body.clone()).map_err(kube::Error::SerdeError)?;
                api.create(&PostParams::default(), &object).await.map(drop)
            }
            Action::Patch => api
                .patch(name, &PatchParams::default(), &Patch::Merge(body))
                .await
                .map(drop),
            Action::Delete => {
                let params = DeleteParams::background().preconditions(Preconditions {
                    uid: None,
                    resource_version: body["metadata"]["resourceVersion"]
                        .as_str()
                        .map(str::to_owned),
                });
                api.delete(name, &params).await.map(drop)
            }
        }
    }

    fn warn(&self, reason: &'static str, message: String) {
        let about = reference(&self.deployment);
        self.recorder
            .event(&about, EventType::Warning, reason, message);
    }

    async fn fail(&mut self, mut status: Status, problem: String) -> Result<(), Error> {
        if status.problem.as_ref() != Some(&problem) {
            self.warn("FailedRelease", problem.clone());
        }
        status.problem = Some(problem);
        self.store(&status).await
    }

    /// Also removes the request, which the status has taken in.
    async fn store(&mut self, status: &Status) -> Result<(), Error> {
        let key = self.key;
        let patch = json!({"metadata": {
            "resourceVersion": self.deployment.metadata.resource_version,
            "annotations": {STATUS: json!(status).to_string(), REQUEST: null},
        }});
        let api: Api<Deployment> = Api::namespaced(self.shared.client.clone(), &key.namespace);
        self.deployment = api
            .patch_status(&key.name, &PatchParams::default(), &Patch::Merge(patch))
            .await
            .attempting(|| format!("record the release of Deployment {key}"))?;
        self.fence.wrote(key.clone(), &self.deployment.metadata);
        Ok(())
    }
}
