//! Storage version migrations: rewrites all objects of a kind, so that each is stored in the
//! current storage version. Follows <https://kep.k8s.io/4192>.

mod plan;

use std::sync::Arc;

use euston_client::{Api, Informer, Next, ObjectKey, Selection, WorkQueue, errors};
use k8s_openapi::api::storagemigration::v1::StorageVersionMigration;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::api::{ListParams, Patch, PatchParams};
use serde_json::json;

use crate::discovery::{Kind, Meta, discover};
use crate::error::{Attempt, Error, unless_gone};
use crate::run::{Reconcile, run_controller};
use crate::{Shared, writes};
use plan::{Phase, conditions, is_over, stored_as, stored_in};

/// One migration at a time. Each already makes as many concurrent writes as the API handles well.
const WORKERS: usize = 1;
/// Objects listed at a time.
const PAGE: u32 = 500;

struct Migrations {
    shared: Arc<Shared>,
    migrations: Informer<StorageVersionMigration>,
}

pub(crate) async fn run(shared: Arc<Shared>) {
    let (client, shutdown) = (shared.client.clone(), shared.shutdown.clone());
    let migrations: Informer<StorageVersionMigration> =
        Informer::start(client, Selection::all(), shutdown);
    let queue: WorkQueue<ObjectKey> = WorkQueue::default();
    migrations.on_change({
        let queue = queue.clone();
        move |delta| {
            if let Some(migration) = delta.new.filter(|migration| !is_over(migration)) {
                queue.add(ObjectKey::of(&migration.metadata));
            }
        }
    });
    let controller = Migrations {
        shared: shared.clone(),
        migrations,
    };
    run_controller(
        "storage-version-migration",
        queue,
        WORKERS,
        &shared,
        controller,
    )
    .await;
}

impl Reconcile for Migrations {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Next, Error> {
        let found = self.migrations.get("", &key.name);
        let Some(migration) = found.filter(|migration| !is_over(migration)) else {
            return Ok(Next::Done);
        };
        let spec = migration.spec.clone().unwrap_or_default();
        let (group, plural) = (&spec.resource.group, &spec.resource.resource);
        let kinds = discover(&self.shared.client).await?;
        let kind = kinds
            .into_iter()
            .find(|kind| (&kind.resource.group, &kind.resource.plural) == (group, plural));
        let Some(kind) = kind else {
            let why = format!("the API serves no {plural:?} of the group {group:?}");
            return self.say(&key.name, &Phase::Failed(why), None).await;
        };
        let definitions = Api::<CustomResourceDefinition>::all(self.shared.client.clone());
        let name = kind.qualified();
        let before = definitions.get_opt(&name).await;
        let before = before.attempting(|| format!("read CustomResourceDefinition {name}"))?;
        if let Some(definition) = &before {
            self.check_served(definition, &kind).await?;
        }
        let phase = self.write_all(&key.name, &kind).await?;
        if let (Phase::Done, Some(before)) = (&phase, before) {
            let now = definitions.get_opt(&name).await;
            let now = now.attempting(|| format!("read CustomResourceDefinition {name}"))?;
            if let Some(now) = &now
                && let Some(version) = stored_in(&before, now)
            {
                let patch = json!({
                    "metadata": { "resourceVersion": now.metadata.resource_version },
                    "status": { "storedVersions": [version] },
                });
                let params = PatchParams::default();
                definitions
                    .patch_status(&name, &params, &Patch::Merge(patch))
                    .await
                    .attempting(|| format!("record the storage version of {name}"))?;
            }
        }
        self.say(&key.name, &phase, None).await
    }
}

impl Migrations {
    /// Fails if the API server does not use the definition's storage version yet. It lags a change
    /// by a few milliseconds.
    async fn check_served(
        &self,
        definition: &CustomResourceDefinition,
        kind: &Kind,
    ) -> Result<(), Error> {
        let name = kind.qualified();
        let client = &self.shared.client;
        let served = client.list_api_group_resources(&kind.resource.api_version);
        let served = served.await;
        let served = served.attempting(|| format!("discover {name}"))?;
        let mut served = served.resources.into_iter();
        let served = served.find(|resource| resource.name == kind.resource.plural);
        if served.and_then(|resource| resource.storage_version_hash) == stored_as(definition) {
            return Ok(());
        }
        let why = format!(
            "{name} are not yet stored in their CustomResourceDefinition's storage version"
        );
        Err(Error::NotYet(why))
    }

    /// Rewrites every object unchanged.
    async fn write_all(&self, migration: &str, kind: &Kind) -> Result<Phase, Error> {
        let everywhere = kind.api(&self.shared.client, "");
        let mut page = ListParams::default().limit(PAGE);
        loop {
            let list = everywhere.list(&page).await;
            let list = list.attempting(|| format!("list {}", kind.qualified()))?;
            if page.continue_token.is_none() {
                let version = list.metadata.resource_version.as_deref();
                self.say(migration, &Phase::Running, version).await?;
            }
            let written = writes::all(list.items, |object| self.write(kind, object)).await;
            if let Some(error) = written.failed.into_iter().next() {
                let refused = error.api().and_then(errors::status);
                // A retry would be rejected too.
                if refused.is_some_and(|status| matches!(status.code, 400 | 403 | 422)) {
                    return Ok(Phase::Failed(error.to_string()));
                }
                return Err(error);
            }
            page.continue_token = list.metadata.continue_.filter(|token| !token.is_empty());
            if page.continue_token.is_none() {
                return Ok(Phase::Done);
            }
        }
    }

    /// Rewrites one object, unless another client has written it since it was listed.
    async fn write(&self, kind: &Kind, object: Meta) -> Result<(), Error> {
        let meta = object.metadata;
        let [namespace, name] = [meta.namespace, meta.name].map(Option::unwrap_or_default);
        let same = json!({ "uid": meta.uid, "resourceVersion": meta.resource_version });
        let (patch, options) = (
            Patch::Merge(json!({ "metadata": same })),
            PatchParams::default(),
        );
        let api = kind.api(&self.shared.client, &namespace);
        unless_gone(api.patch(&name, &options, &patch).await)
            .map(drop)
            .attempting(|| format!("rewrite {} {namespace}/{name}", kind.qualified()))
    }

    /// Writes the migration's status. `version` is the resourceVersion of the first list.
    async fn say(&self, name: &str, phase: &Phase, version: Option<&str>) -> Result<Next, Error> {
        let mut status = json!({ "conditions": conditions(phase, crate::clock::Clock.now()) });
        if let Some(version) = version {
            status["resourceVersion"] = json!(version);
        }
        let (patch, options) = (
            Patch::Merge(json!({ "status": status })),
            PatchParams::default(),
        );
        let api = Api::<StorageVersionMigration>::all(self.shared.client.clone());
        unless_gone(api.patch_status(name, &options, &patch).await)
            .attempting(|| format!("record the progress of StorageVersionMigration {name}"))?;
        Ok(Next::Done)
    }
}
