//! Maintains the replica count of ReplicaSets and of the older ReplicationControllers.

mod failures;
mod grace;
mod kinds;
mod plan;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use euston_api::owners;
use euston_api::selector::LabelSelector;
use euston_client::{Delta, EventRecorder, Next, ObjectKey, WorkQueue, WriteFence, reference};
use k8s_openapi::api::apps::v1::ReplicaSet;
use k8s_openapi::api::core::v1::{Pod, ReplicationController};

use crate::Shared;
use crate::claim::{claims, concerned_by, selects, settle};
use crate::error::Error;
use crate::informers::{BY_CONTROLLER, orphans_of};
use crate::podcontrol::{self, Failure, PodControl};
use crate::pods;
use crate::run::{Reconcile, run_controller};
use crate::statuses::{leave_out_zeros, write_status};
use kinds::Replicator;

pub(crate) use plan::deletion_order;

/// Owners of one kind reconciled at once.
const WORKERS: usize = 8;

/// Readiness changes come in bursts, so they are batched for this long.
pub(crate) const SETTLE: Duration = Duration::from_millis(10);

struct Controller<O> {
    shared: Arc<Shared>,
    pods: PodControl,
    /// Waits for the cache to show written statuses. A status based on a stale copy would conflict.
    statuses: WriteFence<ObjectKey>,
    owner: std::marker::PhantomData<fn() -> O>,
}

/// Runs the controller of ReplicaSets.
pub(crate) async fn run(shared: Arc<Shared>) {
    run_kind::<ReplicaSet>(shared).await;
}

/// Runs the controller of ReplicationControllers.
pub(crate) async fn run_replication_controllers(shared: Arc<Shared>) {
    run_kind::<ReplicationController>(shared).await;
}

async fn run_kind<O: Replicator>(shared: Arc<Shared>) {
    let queue: WorkQueue<ObjectKey> = WorkQueue::default();
    let recorder = EventRecorder::new(shared.client.clone(), O::COMPONENT, None);
    let pods = PodControl::new(&shared, recorder);
    let owners = O::informer(&shared.informers);
    owners.on_change({
        let queue = queue.clone();
        move |delta| {
            if let Some(owner) = delta.latest() {
                queue.add(ObjectKey::of(owner.meta()));
            }
        }
    });
    shared.informers.pods.on_change({
        let queue = queue.clone();
        let owners = owners.clone();
        move |delta| {
            let candidates = |namespace: &str| owners.list_namespace(namespace);
            let would_take = |owner: &O, pod: &_| selects(&owner.selector(), pod);
            for key in concerned_by(delta, candidates, would_take) {
                if is_swarm_change(delta) {
                    queue.add_after(key, SETTLE)
                } else {
                    queue.add(key)
                }
            }
        }
    });
    let controller = Controller::<O> {
        pods,
        shared: shared.clone(),
        statuses: WriteFence::default(),
        owner: std::marker::PhantomData,
    };
    run_controller(O::NAME, queue, WORKERS, &shared, controller).await;
}

/// Whether the pod is active before and after the update, so that the replica count is unchanged.
pub(crate) fn is_swarm_change(delta: &Delta<'_, Pod>) -> bool {
    match (delta.old, delta.new) {
        (Some(old), Some(new)) => pods::is_active(old) && pods::is_active(new),
        _ => false,
    }
}

impl<O: Replicator> Reconcile for Controller<O> {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Next, Error> {
        let owners = O::informer(&self.shared.informers);
        let Some(owner) = owners.get_key(key) else {
            self.pods.forget(key);
            self.statuses.forget(key);
            return Ok(Next::Done);
        };
        if let Some(wait) = self.statuses.behind(key, owners.revision()) {
            // The next event triggers another reconcile.
            return Ok(Next::After(wait));
        }
        let rs = owner.as_replica_set();
        let selector =
            LabelSelector::from_api(Some(&rs.spec.selector)).map_err(|source| Error::Selector {
                object: format!("{} {key}", O::kind(&())),
                source,
            })?;
        let uid = rs.metadata.uid.as_deref().unwrap_or_default();
        if let Some(wait) = self.pods.behind(key, uid, &rs.spec.selector).await? {
            // The pods' next events requeue the owner. The delay is a fallback in case none
            // arrives.
            return Ok(Next::After(wait));
        }
        let owned = self.owned(&owner, &selector).await?;
        let now = self.shared.clock.now();
        let surplus = owned.iter().filter(|pod| pods::is_active(pod)).count() > plan::desired(&rs);
        let neighbours = if surplus {
            self.neighbours(&rs)
        } else {
            Vec::new()
        };
        let mut crowding: HashMap<&str, usize> = HashMap::new();
        for node in neighbours
            .iter()
            .filter(|pod| pods::is_active(pod))
            .filter_map(|pod| pods::node_name(pod))
        {
            *crowding.entry(node).or_default() += 1;
        }
        let plan = plan::plan(&rs, &owned, &crowding, now);
        let about = reference(&*owner);
        let crowded = self.pods.note_crowd(key, &about, plan.is_crowded);
        let pause = plan.pause;
        let result = if plan.create > 0 {
            let template = rs.spec.template.clone().unwrap_or_default();
            let body = podcontrol::encode(&podcontrol::pod(&*owner, template))?;
            self.pods
                .create(key, &about, plan.create, |_| body.clone())
                .await
        } else {
            let grace = grace::seconds(&rs);
            self.pods.delete_within(&about, plan.delete, grace).await
        };
        let failure = result.as_ref().err().map(|(failure, _)| failure.clone());
        let failure = failure.or(crowded);
        let settles = self.report(&owner, &rs, owned, failure).await?;
        match result {
            Err((_, error)) => Err(error),
            Ok(()) => {
                let next = settles.into_iter().chain(pause).min();
                Ok(next.map_or(Next::Done, Next::After))
            }
        }
    }
}

impl<O: Replicator> Controller<O> {
    /// The pods of `owner`, except those whose deletion was requested.
    async fn owned(&self, owner: &O, selector: &LabelSelector) -> Result<Vec<Arc<Pod>>, Error> {
        let informer = &self.shared.informers.pods;
        let meta = owner.meta();
        let mut candidates =
            informer.by_index(BY_CONTROLLER, meta.uid.as_deref().unwrap_or_default());
        candidates.extend(informer.by_index(
            BY_CONTROLLER,
            &orphans_of(meta.namespace.as_deref().unwrap_or_default()),
        ));
        let mut claims = claims(meta, selector, candidates);
        // Finished pods do not count as replicas, so do not adopt them.
        claims.adopt.retain(|pod| pods::is_active(pod));
        let owned = settle(&self.shared.client, owner, claims).await?;
        Ok(self.pods.without_doomed(owned))
    }

    /// The pods of all ReplicaSets that the owner of `rs` controls; only needed to choose among surplus pods.
    fn neighbours(&self, rs: &ReplicaSet) -> Vec<Arc<Pod>> {
        let informers = &self.shared.informers;
        let siblings = match owners::controller_of(&rs.metadata) {
            Some(owner) => informers.replica_sets.by_index(BY_CONTROLLER, &owner.uid),
            None => Vec::new(),
        };
        let own = rs.metadata.uid.as_deref().unwrap_or_default();
        let uids = siblings
            .iter()
            .filter_map(|rs| rs.metadata.uid.as_deref())
            .filter(|uid| *uid != own)
            .chain([own]);
        uids.flat_map(|uid| informers.pods.by_index(BY_CONTROLLER, uid))
            .collect()
    }

    /// Writes the status for `owned`. Returns the delay until it changes without an event.
    async fn report(
        &self,
        owner: &O,
        rs: &ReplicaSet,
        owned: Vec<Arc<Pod>>,
        failure: Option<Failure>,
    ) -> Result<Option<Duration>, Error> {
        let now = self.shared.clock.now();
        let owned = self.pods.without_doomed(owned);
        let (mut status, next) = plan::status(rs, &owned, failure, now);
        leave_out_zeros([
            &mut status.fully_labeled_replicas,
            &mut status.ready_replicas,
            &mut status.available_replicas,
        ]);
        let wanted = owner.with_status(status);
        // Compare after conversion, because a ReplicationController lacks some of the counts.
        let same = match (&rs.status, &wanted.as_replica_set().status) {
            (Some(old), Some(new)) => plan::same_status(old, new),
            _ => false,
        };
        if !same {
            let written = write_status(&self.shared.client, &wanted).await?;
            if let Some(written) = written {
                let meta = written.meta();
                self.statuses.wrote(ObjectKey::of(meta), meta);
            }
        }
        Ok(next)
    }
}
