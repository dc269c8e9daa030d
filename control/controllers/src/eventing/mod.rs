//! Knative Eventing: configures the event dispatcher from Brokers, Triggers, PingSources and quotas, and writes their statuses.
//!
//! [`plan`] decides, with the URLs from [`resolver`]. [`backlogs`] follows the dispatcher's counts, and [`pings`] fires the
//! schedules. Everything is driven by changes; there is no periodic resync. `euston_knative::eventing` has the rules that
//! admission shares.
//!
//! Follows <https://github.com/knative/specs/blob/main/specs/eventing/control-plane.md>.

mod backlogs;
mod caches;
pub(crate) mod definitions;
mod object;
mod pings;
mod plan;
mod resolver;
mod subscriber;

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use euston_api::owners::controller_of;
use euston_client::{Api, EventRecorder, Informer, Next, ObjectKey, Selection, WorkQueue, errors};
use euston_events::config::{Dispatch, Name, SubscriptionKey};
use euston_knative::eventing::Kind;
use k8s_openapi::api::core::v1::ResourceQuota;
use kube::api::{DeleteParams, Patch, PatchParams, Preconditions};
use parking_lot::Mutex;
use serde_json::{Value, json};

use self::backlogs::Pending;
use self::caches::Caches;
use self::object::{
    Object, Queue, SERVICE_TYPE, Status, broker_type, index_value, resource, subscription_key,
};
use self::pings::Pings;
use self::plan::Plan;
use self::resolver::Resolver;
use crate::Shared;
use crate::error::{Attempt, Error};
use crate::run::{Reconcile, run_controller};

const WORKERS: usize = 4;
/// Each waits for a write to the data log and one to the store.
const PING_WORKERS: usize = 32;
/// The delay while an object exists but is not in the cache.
const CACHE_RETRY: Duration = Duration::from_secs(1);

/// What the controllers share.
struct World {
    shared: Arc<Shared>,
    dispatch: Arc<dyn Dispatch>,
    recorder: EventRecorder,
    caches: Caches,
    resolver: Resolver,
    pings: WorkQueue<ObjectKey>,
    /// Subscriptions that are reconciled again when the dispatcher has a status for them.
    awaited: Mutex<HashSet<SubscriptionKey>>,
    /// Subscriptions whose counts have changed.
    to_write: Pending,
    to_sample: Pending,
}

/// Runs the controllers until shutdown.
pub(crate) async fn run(shared: Arc<Shared>, dispatch: Arc<dyn Dispatch>) {
    if !crate::builtin::install(&shared, None, definitions::all).await {
        return;
    }
    let caches = Caches::start(&shared);
    let quotas = Informer::start(
        shared.client.clone(),
        Selection::all(),
        shared.shutdown.clone(),
    );
    // A first list is consistent. Completing the configuration without it would delete backlogs.
    for kind in Kind::ALL {
        if !caches.objects(kind).synced().await {
            return;
        }
    }
    if !quotas.synced().await {
        return;
    }
    let world = Arc::new(World {
        recorder: EventRecorder::new(shared.client.clone(), "eventing-controller", None),
        resolver: Resolver::new(shared.clone(), caches.clone()),
        shared: shared.clone(),
        dispatch,
        caches,
        pings: WorkQueue::default(),
        awaited: Mutex::default(),
        to_write: Pending::default(),
        to_sample: Pending::default(),
    });
    // Handlers first, so that no change after the listing below is missed.
    world.add_handlers(&quotas);
    for kind in Kind::ALL {
        for object in world.caches.objects(kind).list() {
            let broker = world.broker_of(&object);
            world.configure(kind, &object, broker.as_deref());
        }
    }
    world.dispatch.set_complete();
    let controller = |name, kind| {
        let (queue, world) = (world.caches.queue(kind).clone(), world.clone());
        run_controller(name, queue, WORKERS, &shared, Controller { world, kind })
    };
    let counts = async {
        tokio::join!(
            backlogs::follow(&world),
            backlogs::write(&world),
            backlogs::sample(&world)
        )
    };
    let (queue, pings) = (world.pings.clone(), Pings(world.clone()));
    tokio::join!(
        controller("eventing-broker", Kind::Broker),
        controller("eventing-trigger", Kind::Trigger),
        controller("eventing-pingsource", Kind::PingSource),
        run_controller("eventing-ping", queue, PING_WORKERS, &shared, pings),
        crate::release::run(shared.clone()),
        shared.shutdown.run_until_cancelled(counts),
    );
}

impl World {
    fn add_handlers(&self, quotas: &Informer<ResourceQuota>) {
        for kind in Kind::ALL {
            let caches = self.caches.clone();
            self.caches.objects(kind).on_change(move |delta| {
                let Some(object) = delta.latest() else { return };
                let key = ObjectKey::of(&object.metadata);
                if kind == Kind::Broker {
                    caches.enqueue_referring(&index_value(&broker_type(), &key));
                }
                caches.queue(kind).add(key);
            });
        }
        let caches = self.caches.clone();
        self.shared.informers.services.on_change(move |delta| {
            if let Some(service) = delta.latest() {
                let key = ObjectKey::of(&service.metadata);
                caches.enqueue_referring(&index_value(SERVICE_TYPE, &key));
            }
        });
        let caches = self.caches.clone();
        self.shared.informers.deployments.on_change(move |delta| {
            let [old, new] =
                [delta.old, delta.new].map(|one| Some(subscriber::request_timeout(one?)));
            if let Some(deployment) = delta.new.filter(|_| old != new) {
                caches.enqueue_namespace(
                    deployment.metadata.namespace.as_deref().unwrap_or_default(),
                );
            }
        });
        let pings = self.pings.clone();
        self.shared.informers.leases.on_change(move |delta| {
            for meta in delta
                .old
                .into_iter()
                .chain(delta.new)
                .map(|lease| &lease.metadata)
            {
                if let Some(owner) =
                    controller_of(meta).filter(|one| one.kind == Kind::PingSource.name())
                {
                    pings.add(ObjectKey::new(
                        meta.namespace.as_deref().unwrap_or_default(),
                        &owner.name,
                    ));
                }
            }
        });
        let (dispatch, all) = (self.dispatch.clone(), quotas.clone());
        quotas.on_change(move |delta| {
            let [old, new] = [delta.old, delta.new].map(|quota| plan::quota_bytes(quota?));
            if let Some(quota) = delta.latest().filter(|_| old != new) {
                let namespace = quota.metadata.namespace.as_deref().unwrap_or_default();
                let quotas = all.list_namespace(namespace);
                let limits = quotas.iter().filter_map(|one| plan::quota_bytes(one));
                dispatch.set_quota(namespace, limits.min());
            }
        });
    }

    fn broker_of(&self, object: &Object) -> Option<Arc<Object>> {
        let brokers = self.caches.objects(Kind::Broker);
        brokers.get(object.namespace(), object.spec.broker.as_ref()?)
    }

    /// Passes an object to the dispatcher.
    fn configure<'a>(
        &self,
        kind: Kind,
        object: &'a Object,
        broker: Option<&'a Object>,
    ) -> Plan<'a> {
        let plan = Plan::new(kind, object, broker, |of, one| {
            self.resolver.resolve(of, one)
        });
        let key = ObjectKey::of(&object.metadata);
        match subscription_key(kind, &key) {
            Some(key) => {
                let timeout_of = |url: &str| {
                    subscriber::application_timeout(&self.shared.informers, url, object.namespace())
                };
                (self.dispatch).set_with_controls(
                    &key,
                    plan.subscription(timeout_of),
                    plan.controls(),
                );
            }
            None => (self.dispatch)
                .set_broker(&Name::new(&key.namespace, &key.name), Some(plan.broker())),
        }
        plan
    }

    fn api(&self, kind: Kind, namespace: &str) -> Api<Object> {
        Api::namespaced_with(self.shared.client.clone(), namespace, &resource(kind))
    }

    /// Fails with a conflict if the object has changed.
    async fn patch_status(&self, kind: Kind, object: &Object, status: Value) -> Result<(), Error> {
        let (key, version) = (
            ObjectKey::of(&object.metadata),
            &object.metadata.resource_version,
        );
        let patch =
            Patch::Merge(json!({"metadata": {"resourceVersion": version}, "status": status}));
        let api = self.api(kind, &key.namespace);
        match api
            .patch_status(&key.name, &PatchParams::default(), &patch)
            .await
        {
            Err(error) if errors::is_not_found(&error) => Ok(()),
            written => (written.map(drop))
                .attempting(|| format!("update the status of {} {key}", kind.name())),
        }
    }
}

struct Controller {
    world: Arc<World>,
    kind: Kind,
}

impl Reconcile for Controller {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Next, Error> {
        let (world, kind) = (&self.world, self.kind);
        let Some(object) = world.caches.objects(kind).get_key(key) else {
            return self.remove(key).await;
        };
        let broker = world.broker_of(&object);
        let plan = world.configure(kind, &object, broker.as_deref());
        let subscription = subscription_key(kind, key);
        let queue = subscription.as_ref().and_then(|key| {
            // Inserted first, because the notification may come before `status` returns.
            world.awaited.lock().insert(key.clone());
            let progress = world.dispatch.progress(key)?;
            world.awaited.lock().remove(key);
            if progress.status.queued > 0 {
                world.to_sample.insert(key.clone());
            }
            Some(Queue::from(progress))
        });
        if queue.as_ref().is_some_and(Queue::is_finished)
            && object.metadata.deletion_timestamp.is_none()
        {
            return self.delete_drained(key, &object).await;
        }
        if kind == Kind::PingSource {
            world.pings.add(key.clone());
        }
        let now = euston_api::time::whole_seconds(world.shared.clock.now());
        let Some(status) = plan.status(world.dispatch.availability(), queue, &now) else {
            return Ok(Next::Done);
        };
        let with_stored_counts = Status {
            queue: object.status.queue.clone(),
            ..status.clone()
        };
        let [old, new] =
            [&object.status, &status].map(|one| one.queue.as_ref().map(|queue| &queue.state));
        if with_stored_counts != object.status || old != new {
            world.patch_status(kind, &object, json!(status)).await?;
        } else if let Some(key) = subscription.filter(|_| status != object.status) {
            world.to_write.insert(key);
        }
        Ok(Next::Done)
    }
}

impl Controller {
    async fn delete_drained(&self, key: &ObjectKey, object: &Object) -> Result<Next, Error> {
        let params = DeleteParams::background().preconditions(Preconditions {
            uid: object.metadata.uid.clone(),
            resource_version: object.metadata.resource_version.clone(),
        });
        match self
            .world
            .api(self.kind, &key.namespace)
            .delete(&key.name, &params)
            .await
        {
            Err(error) if errors::is_not_found(&error) => Ok(Next::Done),
            deleted => deleted
                .map(|_| Next::Done)
                .attempting(|| format!("delete the drained {} {key}", self.kind.name())),
        }
    }

    async fn remove(&self, key: &ObjectKey) -> Result<Next, Error> {
        let (world, kind) = (&self.world, self.kind);
        let Some(subscription) = subscription_key(kind, key) else {
            (world.dispatch).set_broker(&Name::new(&key.namespace, &key.name), None);
            return Ok(Next::Done);
        };
        // Deleting a backlog cannot be undone, so the cache alone does not decide it.
        let found = world.api(kind, &key.namespace).get_opt(&key.name).await;
        if (found.attempting(|| format!("read {} {key}", kind.name()))?).is_some() {
            return Ok(Next::After(CACHE_RETRY));
        }
        world.dispatch.set_subscription(&subscription, None);
        world.awaited.lock().remove(&subscription);
        Ok(Next::Done)
    }
}
