//! The life cycle of machines, from what the Nodes and the provider show. Pure.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use euston_api::labels::{ARCH, TOPOLOGY_REGION, TOPOLOGY_ZONE};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Node;

use crate::nodes::{self, Nodes};
use crate::notice::Notice;
use crate::pool::{INSTANCE_TYPE_LABEL, Machine, NodePool, ObservedNode, Phase};
use crate::provider::{Error, Instance};

/// How long listings must omit an instance before it counts as gone. Listings are eventually consistent.
const MISSING_GRACE: SignedDuration = SignedDuration::from_mins(1);
/// An older listing is no evidence that an instance is missing.
const LISTING_AGE_MAX: SignedDuration = SignedDuration::from_mins(2);

/// Whether so many failures among `total` nodes more likely mean a fault of the network or the provider's API.
pub(crate) fn is_mass_failure(failed: usize, total: usize) -> bool {
    failed >= 3 && failed * 2 > total
}

/// The last successful listing of the cluster's instances.
#[derive(Default)]
pub(crate) struct Listing {
    at: Timestamp,
    by_id: BTreeMap<String, Instance>,
    ids_by_name: HashMap<String, Vec<String>>,
    /// The first listing of an unbroken series that omitted each expected instance, by provider ID.
    missing_since: HashMap<String, Timestamp>,
}

impl Listing {
    /// The listing that follows this one. `expected` are the provider IDs of the nodes.
    pub(crate) fn followed_by<'a>(
        &self,
        instances: Vec<Instance>,
        expected: impl Iterator<Item = &'a str>,
        now: Timestamp,
    ) -> Self {
        let mut next = Self {
            at: now,
            ..Self::default()
        };
        for instance in instances {
            let id = instance.provider_id.clone();
            next.ids_by_name
                .entry(instance.name.clone())
                .or_default()
                .push(id.clone());
            next.by_id.insert(id, instance);
        }
        for id in expected.filter(|id| !next.by_id.contains_key(*id)) {
            let since = self.missing_since.get(id).copied().unwrap_or(now);
            next.missing_since.insert(id.to_owned(), since);
        }
        next
    }

    pub(crate) fn get(&self, provider_id: &str) -> Option<&Instance> {
        self.by_id.get(provider_id)
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = &Instance> {
        self.by_id.values()
    }

    /// The instances that were created for the machine `name`: one, unless the provider is faulty.
    pub(crate) fn of_machine(&self, name: &str) -> impl Iterator<Item = &Instance> {
        let ids = self.ids_by_name.get(name).into_iter().flatten();
        ids.filter_map(|id| self.get(id))
            .filter(|instance| instance.pool.is_some())
    }
}

/// The nodes whose instances a listing must contain, with their provider IDs.
pub(crate) fn expected(nodes: &Nodes) -> impl Iterator<Item = (&Node, &str)> {
    let ours = nodes.values().filter(|node| nodes::is_initialized(node));
    ours.filter_map(|node| Some((&**node, nodes::provider_id(node)?)))
}

/// The names of the nodes that are not Ready and whose instances no longer exist.
///
/// An instance that is listed as terminated is gone. One that is merely absent is gone only if the listing is plausible.
pub(crate) fn gone(
    nodes: &Nodes,
    listing: &Listing,
    now: Timestamp,
    notices: &mut Vec<Notice>,
) -> BTreeSet<String> {
    let missing: Vec<_> = expected(nodes)
        .filter(|(_, id)| listing.missing_since.contains_key(*id))
        .collect();
    let doubt = if missing.iter().any(|(node, _)| nodes::is_ready(node)) {
        Some("it also omits nodes that are Ready")
    } else if is_mass_failure(missing.len(), expected(nodes).count()) {
        Some("it omits most of the cluster's nodes")
    } else {
        None
    };
    let mut gone = BTreeSet::new();
    for (node, id) in expected(nodes).filter(|(node, _)| !nodes::is_ready(node)) {
        let is_terminated = listing.get(id).is_some_and(|instance| instance.terminated);
        let is_missing = now.duration_since(listing.at) < LISTING_AGE_MAX
            && listing
                .missing_since
                .get(id)
                .is_some_and(|since| crate::clock::age(*since, listing.at) >= MISSING_GRACE);
        if let Some(doubt) = doubt.filter(|_| is_missing) {
            let message = format!(
                "The provider's listing omits {id}, but {doubt}. Delete this Node if its machine is gone"
            );
            notices.push(Notice::warning(node, "InstanceMissing", message));
        } else if is_terminated || is_missing {
            gone.extend(node.metadata.name.clone());
        }
    }
    gone
}

/// The machines that the cloud is about to end. One that is being drained stays among them when it has ended.
pub(crate) fn interrupted(pools: &[NodePool], listing: &Listing) -> BTreeSet<String> {
    let is_interrupted = |machine: &&Machine| {
        let mut instances = listing.of_machine(&machine.name);
        instances.any(|one| one.interrupted || (one.terminated && machine.phase == Phase::Draining))
    };
    let machines = pools.iter().flat_map(|pool| &pool.status.machines);
    machines
        .filter(is_interrupted)
        .map(|machine| machine.name.clone())
        .collect()
}

/// What [`advance`] decides from.
pub(crate) struct Observed<'a> {
    pub(crate) nodes: &'a Nodes,
    pub(crate) listing: &'a Listing,
    /// The final result of this leader's creations, by machine.
    pub(crate) created: &'a HashMap<String, Result<Instance, Error>>,
    /// The machines whose deletion this leader has completed.
    pub(crate) deleted: &'a BTreeSet<String>,
    /// The result of [`gone`].
    pub(crate) gone: &'a BTreeSet<String>,
    pub(crate) join_timeout: SignedDuration,
    pub(crate) now: Timestamp,
}

/// Why a machine is to be deleted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    /// It never became a node. The pool backs off.
    Failed(String),
    PoolDeleted,
    InstanceGone,
    NodeDeleted,
    Drained,
}

impl Cause {
    /// Whether the cause still holds for the Node as a consistent read shows it. An informer may be behind.
    pub(crate) fn holds(&self, node: Option<&Node>) -> bool {
        match self {
            Self::Failed(_) | Self::InstanceGone => !node.is_some_and(nodes::is_ready),
            Self::PoolDeleted => true,
            Self::NodeDeleted => node.is_none(),
            Self::Drained => node.is_none_or(nodes::is_cordoned),
        }
    }
}

/// Moves the pool's machines forward. Returns those to [`retire`], once a consistent read confirms their cause.
pub(crate) fn advance(
    pool: &mut NodePool,
    observed: &Observed<'_>,
    notices: &mut Vec<Notice>,
) -> Vec<(String, Cause)> {
    let mut retiring = Vec::new();
    let mut machines = std::mem::take(&mut pool.status.machines);
    machines.retain(|machine| {
        !(machine.phase == Phase::Deleting && observed.deleted.contains(&machine.name))
    });
    for machine in &mut machines {
        let created = observed.created.get(&machine.name);
        if machine.provider_id.is_none() {
            let returned = created.and_then(|result| result.as_ref().ok());
            let instance = returned.or_else(|| observed.listing.of_machine(&machine.name).next());
            machine.provider_id = instance.map(|instance| instance.provider_id.clone());
        }
        if machine.phase == Phase::Creating && machine.provider_id.is_some() {
            machine.enter(Phase::Joining, observed.now);
        }
        let node = observed.nodes.get(&machine.name);
        if let Some(node) = node.filter(|node| {
            machine.phase == Phase::Joining && nodes::is_ready(node) && !pool.is_deleted()
        }) {
            machine.enter(Phase::Running, observed.now);
            let instance = instance_of(machine, observed.listing, observed.created);
            pool.status.observed_node = Some(observe(pool, node, instance));
            if pool.backing_off(observed.now).is_none() {
                pool.status.backoff = None;
            }
            notices.push(Notice::normal(
                pool,
                "NodeJoined",
                format!("Node {} is Ready", machine.name),
            ));
        }
        let instance = machine
            .provider_id
            .as_ref()
            .and_then(|id| observed.listing.get(id));
        let is_terminated = instance.is_some_and(|instance| instance.terminated);
        let cause = match (machine.phase, created) {
            (Phase::Deleting, _) => continue,
            (Phase::Running | Phase::Draining, _) if node.is_none() => Cause::NodeDeleted,
            (Phase::Running | Phase::Draining, _) if observed.gone.contains(&machine.name) => {
                Cause::InstanceGone
            }
            (Phase::Running | Phase::Draining, _) => continue,
            _ if pool.is_deleted() => Cause::PoolDeleted,
            (Phase::Creating, Some(Err(error))) => {
                Cause::Failed(format!("the provider cannot create it: {error}"))
            }
            _ if is_terminated => Cause::Failed("its instance ended before it joined".to_owned()),
            _ if crate::clock::age(machine.since, observed.now) >= observed.join_timeout => {
                Cause::Failed(format!(
                    "it did not join within {:#}",
                    observed.join_timeout
                ))
            }
            _ => continue,
        };
        retiring.push((machine.name.clone(), cause));
    }
    pool.status.machines = machines;
    retiring
}

/// The machine's instance, as last listed or as created.
pub(crate) fn instance_of<'a>(
    machine: &Machine,
    listing: &'a Listing,
    created: &'a HashMap<String, Result<Instance, Error>>,
) -> Option<&'a Instance> {
    let listed = listing.get(machine.provider_id.as_ref()?);
    listed.or_else(|| created.get(&machine.name)?.as_ref().ok())
}

fn observe(pool: &NodePool, node: &Node, instance: Option<&Instance>) -> ObservedNode {
    let arch = node.metadata.labels.as_ref().and_then(|all| all.get(ARCH));
    let labels = [
        (ARCH, arch),
        (
            TOPOLOGY_REGION,
            instance.and_then(|instance| instance.region.as_ref()),
        ),
        (
            TOPOLOGY_ZONE,
            instance.and_then(|instance| instance.zone.as_ref()),
        ),
        (
            INSTANCE_TYPE_LABEL,
            instance.and_then(|instance| instance.instance_type.as_ref()),
        ),
    ];
    let labels = labels
        .into_iter()
        .filter_map(|(key, value)| Some((key.to_owned(), value?.clone())));
    ObservedNode {
        instance_type: pool.spec.instance_type.clone(),
        labels: labels.collect(),
        allocatable: node
            .status
            .as_ref()
            .and_then(|status| status.allocatable.clone())
            .unwrap_or_default(),
        limited: pool.spec.capacity().into_keys().collect(),
    }
}

/// Marks a machine for deletion.
pub(crate) fn retire(pool: &mut NodePool, name: &str, cause: &Cause, now: Timestamp) -> Notice {
    if let Some(machine) = pool.machine_mut(name) {
        machine.enter(Phase::Deleting, now);
    }
    let message = |why: &str| format!("Deleting machine {name}: {why}");
    match cause {
        Cause::Failed(why) => {
            pool.back_off(why, now);
            Notice::warning(pool, "ScaleUpFailed", message(why))
        }
        Cause::InstanceGone => Notice::warning(
            pool,
            "InstanceGone",
            message("its instance no longer exists"),
        ),
        Cause::NodeDeleted => {
            Notice::normal(pool, "DeletingMachine", message("its Node was deleted"))
        }
        Cause::PoolDeleted => {
            Notice::normal(pool, "DeletingMachine", message("the pool is deleted"))
        }
        Cause::Drained => Notice::normal(pool, "DeletingMachine", message("it is drained")),
    }
}

/// Handles the instances that were created for a pool and that no pool records: a creation that completed after it was given up, or
/// one that is newer than a restored backup. One with a Node is adopted. Returns the others, which are to be deleted.
///
/// `pools` must have been read after `listing` was: a machine is recorded before its instance exists.
pub(crate) fn orphans(
    pools: &mut [NodePool],
    nodes: &Nodes,
    listing: &Listing,
    now: Timestamp,
    notices: &mut Vec<Notice>,
) -> Vec<String> {
    let machines = pools.iter().flat_map(|pool| &pool.status.machines);
    let mut recorded: BTreeSet<String> = machines.map(|machine| machine.name.clone()).collect();
    let mut orphans = Vec::new();
    for instance in listing.all().filter(|instance| !instance.terminated) {
        let Some(pool) = instance
            .pool
            .as_ref()
            .filter(|_| recorded.insert(instance.name.clone()))
        else {
            continue;
        };
        let owner = pools
            .iter_mut()
            .find(|one| one.name() == pool && one.has_finalizer());
        match (nodes.get(&instance.name), owner) {
            (None, _) => orphans.push(instance.name.clone()),
            (Some(_), Some(owner)) => {
                owner.status.machines.push(Machine {
                    name: instance.name.clone(),
                    phase: Phase::Running,
                    since: now,
                    provider_id: Some(instance.provider_id.clone()),
                });
                notices.push(Notice::normal(
                    owner,
                    "NodeAdopted",
                    format!("Adopted node {}", instance.name),
                ));
            }
            (Some(node), None) => {
                let message = format!(
                    "The NodePool {pool} does not exist. Create it, or delete this Node to delete its machine"
                );
                notices.push(Notice::warning(&**node, "PoolMissing", message));
            }
        }
    }
    orphans
}
