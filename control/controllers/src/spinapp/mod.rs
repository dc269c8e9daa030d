//! SpinKube's SpinApp: a Deployment, a Service and, if needed, a Secret with the runtime configuration.
//!
//! [`plan`], [`buckets`], [`data`], [`runtime_config`] and [`status`] are pure. See docs/guides/spinkube.md.

mod app;
mod buckets;
mod data;
pub(crate) mod definitions;
mod objects;
mod plan;
mod runtime_config;
mod status;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use euston_api::owners::is_controlled_by;
use euston_api::time::whole_seconds;
use euston_client::{Api, EventRecorder, EventType, Informer, Next, ObjectKey, WorkQueue};
use euston_data::names::is_outdated_node;
use euston_spin::{BucketScope, SCOPE_ANNOTATION};
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::{Secret, Service};
use kube::api::DynamicObject;
use serde_json::{Value, json};

use self::app::{App, Problem, text};
use self::data::Situation;
use self::objects::{FIELD_MANAGER, Failure, Objects, kind};
use self::plan::Executor;
use crate::error::Error;
use crate::informers::BY_CONTROLLER;
use crate::run::{Reconcile, run_controller};
use crate::{Shared, builtin};

const WORKERS: usize = 4;
/// Some causes of a problem, such as a quota or a webhook, are not watched.
const PROBLEM_RETRY: Duration = Duration::from_secs(30);

struct Controller {
    shared: Arc<Shared>,
    recorder: EventRecorder,
    apps: Informer<DynamicObject>,
    executors: Informer<DynamicObject>,
}

/// Runs the controller until shutdown.
pub(crate) async fn run(shared: Arc<Shared>) {
    let roles = Some(("spinkube", definitions::GROUP));
    if !builtin::install(&shared, roles, definitions::all).await {
        return;
    }
    let watch = |kind: &str| {
        let api = Api::all_with(shared.client.clone(), &definitions::resource(kind));
        Informer::builder_dynamic(api, kind.to_owned()).start(shared.shutdown.clone())
    };
    let controller = Controller {
        recorder: EventRecorder::new(shared.client.clone(), FIELD_MANAGER, None),
        apps: watch(definitions::APP),
        executors: watch(definitions::EXECUTOR),
        shared: shared.clone(),
    };
    if controller.apps.synced().await && controller.executors.synced().await {
        run_controller("spinapp", controller.queue(), WORKERS, &shared, controller).await;
    }
}

/// Enqueues the SpinApps that `affected` returns for the key of each changed object.
fn enqueue<K>(
    informer: &Informer<K>,
    queue: &WorkQueue<ObjectKey>,
    affected: impl Fn(&ObjectKey) -> Vec<Arc<DynamicObject>> + Send + Sync + 'static,
) where
    K: kube::Resource + Clone + Debug + serde::de::DeserializeOwned + Send + Sync + 'static,
{
    let queue = queue.clone();
    informer.on_change(move |delta| {
        let key = delta.latest().map(|object| ObjectKey::of(object.meta()));
        for app in key.iter().flat_map(&affected) {
            queue.add(ObjectKey::of(&app.metadata));
        }
    });
}

impl Controller {
    fn queue(&self) -> WorkQueue<ObjectKey> {
        let (queue, informers) = (WorkQueue::default(), &self.shared.informers);
        let apps = self.apps.clone();
        let same_name = move |key: &ObjectKey| Vec::from_iter(apps.get_key(key));
        enqueue(&self.apps, &queue, same_name.clone());
        enqueue(&informers.deployments, &queue, same_name.clone());
        enqueue(&informers.services, &queue, same_name.clone());
        // A deleted revision, named APP-HASH, may leave a Secret unused.
        let sets = informers.replica_sets.clone();
        enqueue(&informers.replica_sets, &queue, move |key| {
            match key.name.rsplit_once('-') {
                Some((name, _)) if sets.get_key(key).is_none() => {
                    same_name(&ObjectKey::new(&key.namespace, name))
                }
                _ => Vec::new(),
            }
        });
        let apps = self.apps.clone();
        enqueue(&self.executors, &queue, move |key| {
            apps.list_namespace(&key.namespace)
        });
        let (apps, executors) = (self.apps.clone(), self.executors.clone());
        let readers = move |key: &ObjectKey| {
            let executors = executors.list_namespace(&key.namespace);
            let mut apps = apps.list_namespace(&key.namespace);
            apps.retain(|object| {
                let app = App::of(object);
                key.name.starts_with(&runtime_config::secret_prefix(&app))
                    || runtime_config::references(&app)
                        .iter()
                        .any(|r| *r.name == *key.name)
                    || Executor::select(&app, &executors)
                        .is_ok_and(|e| e.ca_secret(|_| true) == Some(&key.name))
            });
            apps
        };
        enqueue(&informers.secrets, &queue, readers.clone());
        enqueue(&informers.config_maps, &queue, readers);
        queue
    }

    /// Applies the objects and returns the Deployment, unless the executor has none.
    async fn roll_out(
        &self,
        objects: &Objects<'_>,
        executor: &Executor,
    ) -> Result<Option<Value>, Failure> {
        let app = objects.app;
        objects.check_owned(kind::<Service>(), app.name).await?;
        if !executor.creates_deployment {
            objects.delete(kind::<Deployment>(), app.name).await?;
            objects.apply(kind::<Service>(), plan::service(app)).await?;
            let message = format!(
                "executor {:?} has createDeployment: false, so another controller must run the application",
                executor.name
            );
            self.recorder.event(
                &app.reference(),
                EventType::Normal,
                "ExternalExecutor",
                message,
            );
            return Ok(None);
        }
        let existing = objects.check_owned(kind::<Deployment>(), app.name).await?;
        let mut values = BTreeMap::new();
        for reference in runtime_config::references(app) {
            if let Some(value) = objects.value(reference).await? {
                values.insert(reference, value);
            }
        }
        let config = runtime_config::render(app, &values)?;
        let secrets = &self.shared.informers.secrets;
        let ca_secret = executor.ca_secret(|name| secrets.get(app.namespace, name).is_some());
        let mut deployment = plan::deployment(app, executor, &config, ca_secret)?;
        let shared = self.scope_buckets(app, &mut deployment, &existing)?;
        self.replicate_data(objects, &mut deployment, &existing)
            .await?;
        if let Some(secret) = plan::secret(app, &config) {
            objects.apply(kind::<Secret>(), secret).await?;
        }
        let deployment = objects.apply(kind::<Deployment>(), deployment).await?;
        for warning in shared {
            let (app, severity) = (app.reference(), EventType::Warning);
            self.recorder
                .event(&app, severity, "SharedKeyValueStore", warning);
        }
        objects.apply(kind::<Service>(), plan::service(app)).await?;
        for name in self.unused_secrets(app, &deployment, config.secret.as_ref()) {
            objects.delete(kind::<Secret>(), &name).await?;
        }
        for warning in plan::warnings(app, executor) {
            self.recorder.event(
                &app.reference(),
                EventType::Warning,
                "IgnoredSetting",
                warning,
            );
        }
        Ok(Some(deployment))
    }

    /// Applies the SpinApp's scope to the planned Deployment. Without one, returns warnings about shared buckets.
    fn scope_buckets(
        &self,
        app: &App,
        planned: &mut Value,
        existing: &Value,
    ) -> Result<Vec<String>, Problem> {
        let Some(scope) = buckets::scope(app)? else {
            let deployments = || {
                self.shared
                    .informers
                    .deployments
                    .list_namespace(app.namespace)
            };
            return Ok(buckets::sharing(app, (planned, existing), deployments));
        };
        if scope == BucketScope::Application {
            if !buckets::are_own(existing)
                && let Some(node) = self.outdated_node()
            {
                let why =
                    format!("{SCOPE_ANNOTATION}=application needs the node {node} to be upgraded");
                return Err(Problem::new("OutdatedNode", why));
            }
            buckets::make_own(app, planned);
        }
        Ok(Vec::new())
    }

    /// Annotates the planned Deployment, or records why not. `existing` is null if there is none.
    async fn replicate_data(
        &self,
        objects: &Objects<'_>,
        planned: &mut Value,
        existing: &Value,
    ) -> Result<(), Failure> {
        let is_annotated = data::is_annotated(existing);
        let outdated = (!is_annotated).then(|| self.outdated_node()).flatten();
        let situation = match &outdated {
            Some(node) => Situation::Outdated(node),
            None if is_annotated || existing.is_null() => Situation::Open,
            None => {
                let mut deferred = planned.clone();
                data::annotate(objects.app, &mut deferred, Situation::Unchanged)?;
                let result = objects.dry_run(kind::<Deployment>(), deferred).await?;
                match result["spec"]["template"] == existing["spec"]["template"] {
                    true => Situation::Unchanged,
                    false => Situation::Open,
                }
            }
        };
        if let Some((reason, message)) = data::annotate(objects.app, planned, situation)? {
            let severity = match outdated {
                Some(_) => EventType::Warning,
                None => EventType::Normal,
            };
            self.recorder
                .event(&objects.app.reference(), severity, reason, message);
        }
        Ok(())
    }

    /// A node that runs a release without replicated data.
    fn outdated_node(&self) -> Option<String> {
        let nodes = self.shared.informers.nodes.list();
        let outdated = nodes.iter().filter(|node| {
            let info = node
                .status
                .as_ref()
                .and_then(|status| status.node_info.as_ref());
            let is_hollow = node
                .metadata
                .labels
                .as_ref()
                .is_some_and(|labels| labels.contains_key(euston_api::labels::HOLLOW));
            !is_hollow && info.is_some_and(|info| is_outdated_node(&info.kubelet_version))
        });
        outdated.filter_map(|node| node.metadata.name.clone()).min()
    }

    /// Generated Secrets that no revision of the Deployment mounts.
    fn unused_secrets(
        &self,
        app: &App,
        deployment: &Value,
        current: Option<&String>,
    ) -> Vec<String> {
        let informers = &self.shared.informers;
        let uid = text(&deployment["metadata"]["uid"]).unwrap_or_default();
        let sets = informers.replica_sets.by_index(BY_CONTROLLER, uid);
        let used: BTreeSet<_> = (sets.iter())
            .filter_map(|set| set.spec.template.as_ref()?.spec.as_ref()?.volumes.as_ref())
            .flatten()
            .filter_map(|volume| volume.secret.as_ref()?.secret_name.as_ref())
            .chain(current)
            .collect();
        let prefix = runtime_config::secret_prefix(app);
        let secrets = informers.secrets.list_namespace(app.namespace);
        let names = secrets.iter().flat_map(|secret| &secret.metadata.name);
        names
            .filter(|name| name.starts_with(&prefix) && !used.contains(name))
            .cloned()
            .collect()
    }
}

impl Reconcile for Controller {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Next, Error> {
        let object = self.apps.get_key(key);
        let Some(object) = object.filter(|app| app.metadata.deletion_timestamp.is_none()) else {
            return Ok(Next::Done);
        };
        let (app, client) = (&App::of(&object), &self.shared.client);
        let objects = Objects { client, app };
        let (outcome, executor) =
            match Executor::select(app, &self.executors.list_namespace(app.namespace)) {
                Ok(executor) => (self.roll_out(&objects, &executor).await, executor.name),
                Err(problem) => (Err(problem.into()), String::new()),
            };
        let (deployment, problem) = match outcome {
            Ok(Some(deployment)) => (deployment, None),
            Ok(None) => return Ok(Next::Done),
            Err(Failure::Request(error)) => return Err(error),
            Err(Failure::Problem(problem)) => {
                self.recorder.event(
                    &app.reference(),
                    EventType::Warning,
                    problem.reason,
                    &problem.message,
                );
                let current = self.shared.informers.deployments.get_key(key);
                let current = current.filter(|d| is_controlled_by(&d.metadata, app.uid));
                (json!(current), Some(problem))
            }
        };
        let now = whole_seconds(self.shared.clock.now());
        if let Some(status) = status::status(app, &executor, &deployment, problem.as_ref(), &now) {
            objects.write_status(status).await?;
        }
        Ok(problem.map_or(Next::Done, |_| Next::After(PROBLEM_RETRY)))
    }
}
