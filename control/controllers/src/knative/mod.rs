//! Knative Serving: `kubectl apply` of an unchanged `serving.knative.dev/v1` Service runs it, scaled by its requests.
//!
//! A Service ([`app`]) owns a Configuration and a Route. A [`configuration`] creates a [`revision`] for each version of its
//! template. [`revisions`] resolves its images ([`digests`]) and writes its [`workload`], which `demand/` or a
//! HorizontalPodAutoscaler scales. A [`route`] splits requests between revisions (`euston_api::split`), and a [`domain`] is
//! another host name for an application. `euston_knative` has the rules that admission shares.
//!
//! Follows <https://github.com/knative/specs/blob/main/specs/serving/overview.md>.

mod app;
mod certificate;
pub(crate) mod conditions;
mod configuration;
pub(crate) mod definitions;
mod digests;
mod domain;
mod kinds;
mod reach;
mod revision;
mod revisions;
mod rollout;
mod route;
mod workload;
mod write;

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use euston_api::ingress::GATEWAY_PORTS;
use euston_api::owners::is_controlled_by;
use euston_client::{
    Api, EventRecorder, EventType, Informer, Next, ObjectKey, Selection, WorkQueue, reference,
};
use euston_knative::settings::{DOMAIN, NAMESPACE as CONFIG, Settings};
use k8s_openapi::api::core::v1::{ConfigMap, Node};
use k8s_openapi::api::networking::v1::Ingress;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};
use kube::api::{DeleteParams, Preconditions};

use crate::Shared;
use crate::error::{Attempt, Error, unless_gone};
use crate::informers::BY_CONTROLLER;
use crate::run::{Reconcile, run_controller};
use crate::statuses::write_status;
use conditions::Verdict;
use kinds::{App, Configuration, Object, Revision, Route, Spec, labels};
use revisions::Revisions;
use write::{MergeDesired, create_missing, keep, refusal};

/// Objects of one kind reconciled at once.
const WORKERS: usize = 4;
/// The delay after a write was refused or a name was taken. No watched object changes when the cause disappears.
const RETRY_REFUSED: Duration = Duration::from_secs(10);

/// Index of revisions by `namespace/name` of their Configuration.
const BY_CONFIGURATION: &str = "configuration";
/// Index of Routes by `namespace/name` of the revisions and Configurations that they name.
const BY_TARGET: &str = "target";

/// What the controllers read.
struct World {
    shared: Arc<Shared>,
    recorder: EventRecorder,
    apps: Informer<App>,
    configurations: Informer<Configuration>,
    revisions: Informer<Revision>,
    routes: Informer<Route>,
    ingresses: Informer<Ingress>,
    config: Informer<ConfigMap>,
}

/// Runs the controllers until shutdown.
pub(crate) async fn run(shared: Arc<Shared>) {
    let roles = Some(("knative-serving", kinds::GROUP));
    if !crate::builtin::install(&shared, roles, definitions::all).await {
        return;
    }
    let (client, stop) = (&shared.client, || shared.shutdown.clone());
    let everywhere = Selection::all;
    let world = Arc::new(World {
        recorder: EventRecorder::new(client.clone(), "knative-serving", None),
        apps: Informer::start(client.clone(), everywhere(), stop()),
        configurations: Informer::start(client.clone(), everywhere(), stop()),
        revisions: Informer::builder(Api::<Revision>::all(client.clone()))
            .index(BY_CONFIGURATION, |revision| {
                let configuration = labelled(&revision.metadata, labels::CONFIGURATION);
                configuration.iter().map(ToString::to_string).collect()
            })
            .start(stop()),
        routes: Informer::builder(Api::<Route>::all(client.clone()))
            .index(BY_TARGET, |route| {
                let namespace = route.metadata.namespace.as_deref().unwrap_or_default();
                let mut names: Vec<_> = route::named(route)
                    .map(|name| ObjectKey::new(namespace, name).to_string())
                    .collect();
                names.sort_unstable();
                names.dedup();
                names
            })
            .start(stop()),
        ingresses: Informer::start(client.clone(), Selection::labels(labels::ROUTE), stop()),
        config: Informer::builder(Api::<ConfigMap>::namespaced(client.clone(), CONFIG))
            .start(stop()),
        shared: shared.clone(),
    });
    let synced = world.apps.synced().await
        && world.configurations.synced().await
        && world.revisions.synced().await
        && world.routes.synced().await
        && world.ingresses.synced().await
        && world.config.synced().await;
    if !synced {
        return;
    }
    let queues = Queues::default();
    world.wake(&queues);
    tokio::join!(
        run_controller(
            "knative-service",
            queues.apps,
            WORKERS,
            &shared,
            Apps(world.clone())
        ),
        run_controller(
            "knative-configuration",
            queues.configurations,
            WORKERS,
            &shared,
            Configurations(world.clone())
        ),
        run_controller(
            "knative-revision",
            queues.revisions,
            WORKERS,
            &shared,
            Revisions(world.clone())
        ),
        run_controller(
            "knative-route",
            queues.routes,
            WORKERS,
            &shared,
            Routes(world.clone())
        ),
        domain::run(world),
    );
}

#[derive(Clone, Default)]
struct Queues {
    apps: WorkQueue<ObjectKey>,
    configurations: WorkQueue<ObjectKey>,
    revisions: WorkQueue<ObjectKey>,
    routes: WorkQueue<ObjectKey>,
}

/// The object in the same namespace that a label names.
fn labelled(meta: &ObjectMeta, label: &str) -> Option<ObjectKey> {
    let name = meta.labels.as_ref()?.get(label)?;
    let namespace = meta.namespace.as_deref().unwrap_or_default();
    (!name.is_empty()).then(|| ObjectKey::new(namespace, name))
}

impl World {
    /// Registers the event handlers that enqueue the objects affected by each change.
    fn wake(&self, queues: &Queues) {
        fn own<S: Spec>(informer: &Informer<Object<S>>, queue: &WorkQueue<ObjectKey>) {
            let queue = queue.clone();
            informer.on_change(move |delta| {
                if let Some(object) = delta.latest() {
                    queue.add(ObjectKey::of(&object.metadata));
                }
            });
        }
        fn owner<K>(informer: &Informer<K>, label: &'static str, queue: &WorkQueue<ObjectKey>)
        where
            K: kube::Resource + Clone + Debug + serde::de::DeserializeOwned + Send + Sync + 'static,
        {
            let queue = queue.clone();
            informer.on_change(move |delta| {
                let key = delta
                    .latest()
                    .and_then(|object| labelled(object.meta(), label));
                if let Some(key) = key {
                    queue.add(key);
                }
            });
        }
        own(&self.apps, &queues.apps);
        own(&self.configurations, &queues.configurations);
        own(&self.revisions, &queues.revisions);
        own(&self.routes, &queues.routes);
        owner(&self.configurations, labels::SERVICE, &queues.apps);
        owner(&self.routes, labels::SERVICE, &queues.apps);
        owner(
            &self.revisions,
            labels::CONFIGURATION,
            &queues.configurations,
        );
        owner(&self.ingresses, labels::ROUTE, &queues.routes);
        let informers = &self.shared.informers;
        owner(&informers.deployments, labels::REVISION, &queues.revisions);
        owner(&informers.pods, labels::REVISION, &queues.revisions);
        owner(&informers.services, labels::REVISION, &queues.revisions);
        owner(&informers.autoscalers, labels::REVISION, &queues.revisions);
        owner(&informers.services, labels::ROUTE, &queues.routes);
        reach::wake(&self.routes, &queues.revisions);
        // Routes are indexed by the objects that they reference.
        let near = |routes: &Informer<Route>, queue: &WorkQueue<ObjectKey>| {
            let (routes, queue) = (routes.clone(), queue.clone());
            move |meta: &ObjectMeta| {
                for route in routes.by_index(BY_TARGET, &ObjectKey::of(meta).to_string()) {
                    queue.add(ObjectKey::of(&route.metadata));
                }
            }
        };
        let tell = near(&self.routes, &queues.routes);
        self.configurations.on_change(move |delta| {
            if let Some(object) = delta.latest() {
                tell(&object.metadata);
            }
        });
        let tell = near(&self.routes, &queues.routes);
        self.revisions.on_change(move |delta| {
            if let Some(object) = delta.latest() {
                tell(&object.metadata);
            }
        });
        // These changes affect the external address of every Route.
        let everybody = {
            let (routes, queue) = (self.routes.clone(), queues.routes.clone());
            move || {
                for route in routes.list() {
                    queue.add(ObjectKey::of(&route.metadata));
                }
            }
        };
        self.config.on_change({
            let everybody = everybody.clone();
            let (revisions, queue) = (self.revisions.clone(), queues.revisions.clone());
            move |_| {
                everybody();
                for revision in revisions.list() {
                    queue.add(ObjectKey::of(&revision.metadata));
                }
            }
        });
        // Whether a revision is reachable depends on whether it is the latest.
        let queue = queues.revisions.clone();
        self.configurations.on_change(move |delta| {
            for configuration in delta.old.into_iter().chain(delta.new) {
                let namespace = configuration
                    .metadata
                    .namespace
                    .as_deref()
                    .unwrap_or_default();
                let latest = configuration.status.iter().flat_map(|status| {
                    [
                        &status.latest_ready_revision_name,
                        &status.latest_created_revision_name,
                    ]
                });
                for name in latest.flatten() {
                    queue.add(ObjectKey::new(namespace, name));
                }
            }
        });
        informers.nodes.on_change(move |delta| {
            let gate = |node: Option<&Arc<Node>>| {
                let annotations = node?.metadata.annotations.as_ref();
                annotations?.get(GATEWAY_PORTS).cloned()
            };
            if gate(delta.old) != gate(delta.new) {
                everybody();
            }
        });
    }

    fn settings(&self) -> Settings {
        Settings::load(|name| self.config.get(CONFIG, name))
    }

    fn now(&self) -> Time {
        euston_api::time::whole_seconds(self.shared.clock.now())
    }

    /// Writes an object's status if it changed.
    async fn tell<S: Spec>(&self, object: &Object<S>, status: S::Status) -> Result<(), Error> {
        if object.status.as_ref() != Some(&status) {
            write_status(&self.shared.client, &object.with_status(status)).await?;
        }
        Ok(())
    }

    /// Creates or updates an object of `owner`. If it has another owner or the API refuses it, records an event and returns
    /// the condition to report.
    async fn keep<K, O>(
        &self,
        owner: &O,
        current: Option<Arc<K>>,
        wanted: K,
    ) -> Result<Result<Arc<K>, Verdict>, Error>
    where
        K: MergeDesired,
        O: kube::Resource<DynamicType = ()>,
    {
        let name = wanted.meta().name.clone().unwrap_or_default();
        let uid = owner.meta().uid.as_deref().unwrap_or_default();
        let kept = refusal(Box::pin(keep(&self.shared.client, uid, current, wanted)).await)?;
        let kept = kept.and_then(|kept| {
            kept.ok_or_else(|| {
                let kind = K::kind(&());
                let advice = "delete it or choose another name";
                Verdict::no(
                    "NotOwned",
                    format!("{kind} {name:?} already exists and has another owner; {advice}"),
                )
            })
        });
        if let Err(Verdict::No(reason, message)) = &kept {
            self.recorder.event(
                &reference(owner),
                EventType::Warning,
                reason,
                message.clone(),
            );
        }
        Ok(kept)
    }
}

fn retry_if(refused: bool) -> Next {
    if refused {
        Next::After(RETRY_REFUSED)
    } else {
        Next::Done
    }
}

struct Apps(Arc<World>);

impl Reconcile for Apps {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Next, Error> {
        let world = &self.0;
        let Some(app) = world.apps.get_key(key) else {
            return Ok(Next::Done);
        };
        if app.metadata.deletion_timestamp.is_some() {
            return Ok(Next::Done);
        }
        let seen = app.status.as_ref().map(|status| status.observed_generation);
        if seen != Some(app.generation())
            && let Some(why) = app::misplaced(&app)
        {
            let about = reference(&*app);
            world
                .recorder
                .event(&about, EventType::Warning, "MisplacedAnnotation", why);
        }
        let current = world.configurations.get_key(key);
        let configuration = world.keep(&*app, current, app::configuration(&app)).await?;
        let current = world.routes.get_key(key);
        let route = world.keep(&*app, current, app::route(&app)).await?;
        let status = app::status(
            &app,
            configuration.as_deref(),
            route.as_deref(),
            &world.now(),
        );
        world.tell(&app, status).await?;
        Ok(retry_if(configuration.is_err() || route.is_err()))
    }
}

struct Configurations(Arc<World>);

impl Configurations {
    /// The revision for the current template, or why there is none.
    async fn newest(
        &self,
        configuration: &Configuration,
        own: &[Arc<Revision>],
    ) -> Result<Result<Arc<Revision>, String>, Error> {
        let world = &self.0;
        if let Some(why) = configuration::bad_name(configuration) {
            return Ok(Err(why));
        }
        let wanted = configuration::revision(configuration);
        let key = ObjectKey::of(&wanted.metadata);
        let current = configuration::current(configuration, own).cloned();
        let there = match current.or_else(|| world.revisions.get_key(&key)) {
            Some(there) => there,
            None => match refusal(create_missing(&world.shared.client, &wanted).await)? {
                Ok(Some(made)) => Arc::new(made),
                Err(Verdict::No(_, why)) => {
                    return Ok(Err(format!("Revision creation failed with message: {why}")));
                }
                _ => return Err(Error::NotYet(format!("Revision {key} is new"))),
            },
        };
        let uid = configuration.metadata.uid.as_deref().unwrap_or_default();
        if !is_controlled_by(&there.metadata, uid) || there.spec != wanted.spec {
            // Revisions are immutable, so a different template needs a different name.
            return Ok(Err(format!(
                "Revision {:?} already exists with a different spec",
                key.name
            )));
        }
        Ok(Ok(there))
    }
}

impl Reconcile for Configurations {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Next, Error> {
        let world = &self.0;
        let Some(configuration) = world.configurations.get_key(key) else {
            return Ok(Next::Done);
        };
        if configuration.metadata.deletion_timestamp.is_some() {
            return Ok(Next::Done);
        }
        let mut all = world.revisions.by_index(BY_CONFIGURATION, &key.to_string());
        let uid = configuration.metadata.uid.as_deref().unwrap_or_default();
        all.retain(|revision| is_controlled_by(&revision.metadata, uid));
        let newest = self.newest(&configuration, &all).await?;
        let next = retry_if(newest.is_err());
        let (newest, now) = (newest.as_deref().map_err(Clone::clone), world.now());
        let status = configuration::status(&configuration, newest, &all, &now);
        world.tell(&configuration, status.clone()).await?;
        let is_used = |revision: &&Arc<Revision>| {
            let name = ObjectKey::of(&revision.metadata).to_string();
            !world.routes.by_index(BY_TARGET, &name).is_empty()
        };
        let used = all.iter().filter(is_used);
        let mut needed: BTreeSet<&str> = used.map(|revision| revision.name()).collect();
        needed.extend(status.latest_created_revision_name.as_deref());
        needed.extend(status.latest_ready_revision_name.as_deref());
        for old in configuration::surplus(&all, &needed, now.0) {
            let api: Api<Revision> = Api::namespaced(world.shared.client.clone(), &key.namespace);
            let params = DeleteParams::background().preconditions(Preconditions {
                uid: old.metadata.uid.clone(),
                resource_version: None,
            });
            unless_gone(api.delete(old.name(), &params).await)
                .attempting(|| format!("delete old Revision {}/{}", key.namespace, old.name()))?;
        }
        Ok(next)
    }
}

struct Routes(Arc<World>);

impl Reconcile for Routes {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Next, Error> {
        let world = &self.0;
        let Some(route) = world.routes.get_key(key) else {
            return Ok(Next::Done);
        };
        if route.metadata.deletion_timestamp.is_some() {
            return Ok(Next::Done);
        }
        let targets = route::targets(
            &route,
            |name| {
                let found = world.configurations.get(&key.namespace, name)?;
                let status = found.status.as_ref();
                Some(status.and_then(|status| status.latest_ready_revision_name.clone()))
            },
            |name| Some(world.revisions.get(&key.namespace, name)?.readiness()),
        );
        let informers = &world.shared.informers;
        let domain = world.config.get(CONFIG, DOMAIN);
        let mut place = route::place(&informers.nodes.list(), domain.as_deref());
        place.tls =
            world.settings().external_domain_tls && !certificate::is_exempt(&route.metadata);
        let mut next = Next::Done;
        let mut shown = Vec::new();
        let mut refused = None;
        if let Ok(targets) = &targets {
            let current = informers.services.get_key(key);
            let annotations = current
                .as_ref()
                .and_then(|one| one.metadata.annotations.as_ref());
            let moving = annotations.and_then(|all| all.get(rollout::MOVE));
            let said = route.status.as_ref().map(|status| &status.traffic[..]);
            let step = rollout::step(
                targets.clone(),
                said.unwrap_or_default(),
                moving.and_then(|text| rollout::Move::read(text)),
                rollout::takes(&route, world.settings().rollout_duration),
                world.shared.clock.now(),
            );
            next = step.again.map_or(Next::Done, Next::After);
            // Write an empty rollout annotation only to clear an earlier one.
            let under_way = step.under_way.as_ref().map(rollout::Move::write);
            let note = under_way.or_else(|| moving.map(|_| String::new()));
            let targets = step.targets;
            let protocol = |name: &str| {
                world
                    .revisions
                    .get(&key.namespace, name)?
                    .spec
                    .app_protocol()
            };
            let mut names = Vec::new();
            for service in route::services(&route, &targets, note, protocol) {
                let name = service.metadata.name.clone().unwrap_or_default();
                let current = informers.services.get(&key.namespace, &name);
                let uid = route.metadata.uid.as_deref().unwrap_or_default();
                let was_owned = current
                    .as_ref()
                    .is_some_and(|one| is_controlled_by(&one.metadata, uid));
                let kept = world.keep(&*route, current, service).await?;
                // A host must not lead to the Service of another owner.
                if kept.is_ok() || was_owned {
                    names.push(name);
                }
                refused = refused.or(kept.err());
            }
            let client = &world.shared.client;
            let uid = route.metadata.uid.as_deref().unwrap_or_default();
            for service in informers.services.by_index(BY_CONTROLLER, uid) {
                let name = service.metadata.name.as_deref().unwrap_or_default();
                if !names.iter().any(|kept| kept == name) {
                    write::delete(client, &*route, &*service).await?;
                }
            }
            let current = world.ingresses.get_key(key);
            match (route::ingress(&route, &names, &place), current) {
                (Some(wanted), current) => {
                    let kept = world.keep(&*route, current, wanted).await?;
                    refused = refused.or(kept.err());
                }
                (None, Some(current)) => write::delete(client, &*route, &*current).await?,
                (None, None) => {}
            }
            shown = targets;
        } else if let Some(current) = world.ingresses.get_key(key) {
            // The previous traffic stays, and needs the current protections.
            refused = world
                .keep(&*route, Some(current), route::protections(&route))
                .await?
                .err();
        }
        let targets = targets.map(|_| shown);
        if matches!(next, Next::Done) {
            next = retry_if(refused.is_some());
        }
        let ingress = refused.unwrap_or(Verdict::Yes);
        let status = route::status(&route, &targets, ingress, &place, &world.now());
        world.tell(&route, status).await?;
        Ok(next)
    }
}
