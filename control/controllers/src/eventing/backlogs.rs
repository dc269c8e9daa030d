//! Follows the dispatcher's counts: writes them to the statuses at a bounded rate, and passes them to the request autoscaler.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use euston_client::{EventType, Informer, ObjectKey};
use euston_events::config::SubscriptionKey;
use k8s_openapi::api::core::v1::Service;
use kube::Resource;
use serde_json::json;
use tokio::time::{Instant, sleep, sleep_until};

use super::World;
use super::object::{Queue, object_key, resource};
use super::subscriber::{service_of, weights};
use crate::demand::scaled_by;

/// The autoscaler's interval.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
/// The most events of one subscription that the autoscaler sees. The dispatcher's limit on deliveries in flight could not keep
/// more pods busy.
const QUEUED_MAX: u64 = 1000;
/// The counts of one object are written at most this often.
const WRITE_INTERVAL: Duration = Duration::from_secs(3);
/// The pause after each write, which limits them to 20 a second in total.
const WRITE_PAUSE: Duration = Duration::from_millis(50);

/// Distributes the dispatcher's notifications. Never returns.
pub(super) async fn follow(world: &World) {
    let mut availability = world.dispatch.availability();
    // The availability may have changed since the objects were first enqueued.
    world.caches.enqueue_all();
    loop {
        for key in world.dispatch.changed().await {
            if world.awaited.lock().remove(&key) {
                let (kind, key) = object_key(&key);
                world.caches.queue(kind).add(key);
            }
            world.to_sample.insert(key.clone());
            world.to_write.insert(key);
        }
        let current = world.dispatch.availability();
        if std::mem::replace(&mut availability, current) != availability {
            world.caches.enqueue_all();
        }
    }
}

/// Writes `status.queue`. Never returns.
pub(super) async fn write(world: &World) {
    loop {
        let keys = world.to_write.take().await;
        let started = Instant::now();
        for subscription in keys {
            let (kind, key) = object_key(&subscription);
            let queue = world.dispatch.progress(&subscription).map(Queue::from);
            let object = world.caches.objects(kind).get_key(&key);
            if let Some(object) = object.filter(|one| queue.is_some() && one.status.queue != queue)
            {
                let written = world
                    .patch_status(kind, &object, json!({"queue": queue}))
                    .await;
                if let Err(error) = written {
                    tracing::debug!(%error, "cannot write a backlog's counts; retrying");
                    world.to_write.insert(subscription);
                } else if let Some((reason, message)) =
                    queue.and_then(|new| new.warning(object.status.queue.as_ref()?))
                {
                    let about = object.object_ref(&resource(kind));
                    (world.recorder).event(&about, EventType::Warning, reason, message);
                }
                sleep(WRITE_PAUSE).await;
            }
        }
        sleep_until(started + WRITE_INTERVAL).await;
    }
}

/// Tells the autoscaler how many events wait for each Deployment. Never returns.
pub(super) async fn sample(world: &World) {
    let services = &world.shared.informers.services;
    loop {
        let mut backlogs = HashMap::new();
        for subscription in world.to_sample.take().await {
            let queued = world
                .dispatch
                .status(&subscription)
                .map_or(0, |status| status.queued);
            let (kind, key) = object_key(&subscription);
            let Some(object) = world
                .caches
                .objects(kind)
                .get_key(&key)
                .filter(|_| queued > 0)
            else {
                continue;
            };
            // It stays in the set until a sample finds it empty, which also clears its share.
            world.to_sample.insert(subscription);
            let url = object
                .status
                .subscriber_uri
                .as_ref()
                .or(object.status.sink_uri.as_ref());
            if let Some(service) = url.and_then(|url| service_of(url, &key.namespace)) {
                share(
                    services,
                    &service,
                    queued.min(QUEUED_MAX) as f64,
                    &mut backlogs,
                );
            }
        }
        world.shared.wakeups.set_backlogs(backlogs);
        sleep(SAMPLE_INTERVAL).await;
    }
}

/// Adds events to the Deployments behind a Service, by the weights of its split if it has one.
fn share(
    services: &Informer<Service>,
    key: &ObjectKey,
    events: f64,
    to: &mut HashMap<ObjectKey, f64>,
) {
    let parts = weights(services, key);
    let total: u32 = parts.iter().map(|(_, weight)| weight).sum();
    for (name, weight) in parts {
        let service = services.get(&key.namespace, &name);
        if let Some(deployment) = service.and_then(|service| scaled_by(&service)) {
            *to.entry(deployment).or_default() += events * f64::from(weight) / f64::from(total);
        }
    }
}

/// A set of subscriptions with one consumer.
#[derive(Default)]
pub(super) struct Pending {
    keys: parking_lot::Mutex<HashSet<SubscriptionKey>>,
    added: tokio::sync::Notify,
}

impl Pending {
    pub(super) fn insert(&self, key: SubscriptionKey) {
        self.keys.lock().insert(key);
        self.added.notify_one();
    }

    /// Waits for an insertion since the previous call.
    async fn take(&self) -> HashSet<SubscriptionKey> {
        self.added.notified().await;
        std::mem::take(&mut self.keys.lock())
    }
}
