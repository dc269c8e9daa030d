//! Removes nodes: underused ones, those above a pool's size, and those that have not been Ready for long.

use std::collections::HashMap;
use std::sync::Arc;

use euston_scheduler::Resources;
use jiff::SignedDuration;
use k8s_openapi::api::core::v1::{Node, Pod};

use super::drain::{is_terminating, needs_eviction, obstacle, pace, volumes_by_node};
use super::relief::{IDLE, TARGET_MAX};
use super::world::World;
use crate::load::Load;
use crate::machines::is_mass_failure;
use crate::nodes::{self, TAINT_DRAINING};
use crate::notice::Notice;
use crate::pool::{NodePool, Phase};

const SCALE_DOWN_DISABLED: &str = "cluster-autoscaler.kubernetes.io/scale-down-disabled";
/// A node whose pods request less than this share of its CPU, memory and pod slots is underused.
const REQUESTED_MAX: f64 = 0.5;
/// After the cordon, for bindings that were under way.
const SETTLE: SignedDuration = SignedDuration::from_secs(3);
const DRAIN_TIMEOUT: SignedDuration = SignedDuration::from_mins(10);
const NOT_READY_TIMEOUT: SignedDuration = SignedDuration::from_mins(20);
/// Nodes whose pods one plan tries to place elsewhere.
const SIMULATIONS_MAX: usize = 8;

/// The pods that still run on the node and must leave it. A node that is not Ready cannot complete a termination.
fn remaining<'a>(world: &World<'a>, node: &Node) -> Vec<&'a Arc<Pod>> {
    let pods = world
        .pods_on(node.metadata.name.as_deref().unwrap_or_default())
        .iter()
        .copied();
    pods.filter(|pod| needs_eviction(pod) && (nodes::is_ready(node) || !is_terminating(pod)))
        .collect()
}

/// Drains the machines that the cloud is about to end, whatever would otherwise keep them.
pub(super) fn drain_interrupted(world: &mut World<'_>) {
    for name in &world.input.interrupted {
        if let Some((pool, machine)) = world.machines.get(name.as_str())
            && machine.phase == Phase::Running
        {
            let message =
                format!("Draining node {name}: the provider is about to end its instance");
            let notice = Notice::warning(*pool, "InstanceInterrupted", message);
            world.plan.notices.push(notice);
            world.plan.drain.push(name.clone());
        }
    }
}

/// Evicts the pods of draining nodes.
pub(super) fn continue_drains(world: &mut World<'_>) {
    let (input, mut volumes) = (world.input, None);
    for pool in &input.pools {
        for machine in pool
            .status
            .machines
            .iter()
            .filter(|machine| machine.phase == Phase::Draining)
        {
            let Some(node) = world
                .node(&machine.name)
                .filter(|node| nodes::has_taint(node, TAINT_DRAINING))
            else {
                continue;
            };
            let (pods, age) = (
                remaining(world, node),
                crate::clock::age(machine.since, input.now),
            );
            let volumes = volumes.get_or_insert_with(|| volumes_by_node(world));
            // A budget that this drain has used up recovers, so the Eviction API alone enforces budgets.
            let why = pods
                .iter()
                .find_map(|pod| obstacle(pod, &[], pool.is_deleted()));
            let why = why.or_else(|| {
                volumes
                    .get(machine.name.as_str())
                    .map(|volume| format!("it holds the PersistentVolume {volume}"))
            });
            let why = why.or_else(|| {
                (age >= DRAIN_TIMEOUT && !pods.is_empty())
                    .then(|| format!("its pods did not leave within {DRAIN_TIMEOUT:#}"))
            });
            let is_interrupted = input.interrupted.contains(&machine.name);
            match why.filter(|_| !is_interrupted) {
                Some(why) if pool.is_deleted() => {
                    let message = format!("Node {} cannot be deleted yet: {why}", machine.name);
                    world
                        .plan
                        .notices
                        .push(Notice::warning(pool, "ScaleDownBlocked", message));
                    world.plan.evict.extend(
                        pods.into_iter()
                            .filter(|pod| {
                                !is_terminating(pod) && obstacle(pod, &[], true).is_none()
                            })
                            .cloned(),
                    );
                }
                Some(why) => {
                    world.plan.notices.push(Notice::warning(
                        node,
                        "ScaleDownFailed",
                        format!("The node is back in service: {why}"),
                    ));
                    world.plan.keep.push(machine.name.clone());
                }
                None if pods.is_empty() && age >= SETTLE => {
                    world.plan.drained.push(machine.name.clone())
                }
                None if pods.is_empty() => {}
                None if pool.is_deleted() || is_interrupted => world
                    .plan
                    .evict
                    .extend(pods.into_iter().filter(|pod| !is_terminating(pod)).cloned()),
                None => {
                    let evicted = pace(world, &pods);
                    world.plan.evict.extend(evicted);
                }
            }
        }
    }
}

struct Candidate<'a> {
    pool: &'a NodePool,
    name: &'a str,
    node: &'a Node,
    pods: Vec<&'a Arc<Pod>>,
    /// It has been underused for the pool's delay.
    is_due: bool,
    /// It has not been Ready for [`NOT_READY_TIMEOUT`].
    is_broken: bool,
}

/// Selects nodes to drain. While `relieving`, idle nodes are kept for the load that is about to move.
pub(super) fn consolidate(world: &mut World<'_>, relieving: bool) {
    let mut candidates = candidates(world, relieving);
    if candidates.is_empty() {
        return;
    }
    // Empty nodes first, so that no pod is planned onto one that then goes. Then expensive ones.
    candidates.sort_by(|a, b| {
        let price = |one: &Candidate<'_>| one.pool.spec.hourly_price.unwrap_or(0.0);
        let by_use = (!a.is_broken, !a.pods.is_empty()).cmp(&(!b.is_broken, !b.pods.is_empty()));
        by_use
            .then(price(b).total_cmp(&price(a)))
            .then(a.pods.len().cmp(&b.pods.len()))
    });
    let volumes = volumes_by_node(world);
    let mut active: HashMap<&str, usize> = world
        .input
        .pools
        .iter()
        .map(|pool| (pool.name(), pool.active()))
        .collect();
    for name in &world.plan.drain {
        if let Some((pool, _)) = world.machines.get(name.as_str()) {
            let size = active.entry(pool.name()).or_default();
            *size = size.saturating_sub(1);
        }
    }
    // Pods leave one node at a time, so that the room which was found for them is not counted twice.
    let mut is_moving = world.machines.iter().any(|(name, (pool, machine))| {
        machine.phase == Phase::Draining
            && !pool.is_deleted()
            && world
                .node(name)
                .is_some_and(|node| !remaining(world, node).is_empty())
    });
    let mut simulations = 0;
    for Candidate {
        pool,
        name,
        node,
        pods,
        is_due,
        is_broken,
    } in candidates
    {
        let size = active.entry(pool.name()).or_default();
        let is_needed = *size <= pool.spec.min_size;
        let reason = match () {
            () if pool.is_deleted() => "its pool is deleted".to_owned(),
            () if is_broken => format!("it has not been Ready for {NOT_READY_TIMEOUT:#}"),
            () if *size > pool.spec.max_size => "its pool exceeds maxSize".to_owned(),
            () if is_due => format!(
                "it has been underused for {:#}",
                pool.spec.scale_down_delay()
            ),
            () => continue,
        };
        let is_optional = !pool.is_deleted() && !is_broken && *size <= pool.spec.max_size;
        let annotations = node.metadata.annotations.as_ref();
        let mut why = match volumes.get(name) {
            _ if pool.is_deleted() => None,
            _ if is_optional && is_needed => Some("its pool is at minSize".to_owned()),
            _ if annotations
                .and_then(|all| all.get(SCALE_DOWN_DISABLED))
                .is_some_and(|value| value == "true") =>
            {
                Some(format!("it has the annotation {SCALE_DOWN_DISABLED}"))
            }
            Some(volume) => Some(format!("it holds the PersistentVolume {volume}")),
            None if nodes::is_cordoned(node) && !pods.is_empty() => {
                Some("it was cordoned by an operator".to_owned())
            }
            None => pods
                .iter()
                .find_map(|pod| obstacle(pod, &world.budgets, false)),
        };
        if why.is_none() && !pods.is_empty() && !pool.is_deleted() {
            if is_moving || simulations == SIMULATIONS_MAX {
                continue;
            }
            if is_optional {
                simulations += 1;
                why = relocate(world, name, &pods).err();
                // It waits for another delay, which gives the other nodes their turn.
                world.plan.underused_since.remove(name);
            }
            is_moving = why.is_none();
        }
        if let Some(why) = why {
            world.plan.notices.push(Notice::normal(
                node,
                "NoScaleDown",
                format!("The node is kept, although {reason}: {why}"),
            ));
            continue;
        }
        *size = size.saturating_sub(1);
        world.plan.drain.push(name.to_owned());
        world.plan.notices.push(Notice::normal(
            pool,
            "ScaleDown",
            format!("Draining node {name}: {reason}"),
        ));
    }
}

/// Updates how long each node has been underused, and returns those that there is a reason to remove.
fn candidates<'a>(world: &mut World<'a>, relieving: bool) -> Vec<Candidate<'a>> {
    let (input, all) = (world.input, &world.snapshot.nodes);
    let is_outage = is_mass_failure(
        all.values().filter(|node| !nodes::is_ready(node)).count(),
        all.len(),
    );
    let mut candidates = Vec::new();
    for pool in &input.pools {
        let is_too_large = pool.is_deleted() || pool.active() > pool.spec.max_size;
        for machine in pool
            .status
            .machines
            .iter()
            .filter(|machine| machine.phase == Phase::Running)
        {
            let name = machine.name.as_str();
            let Some(node) = world
                .node(name)
                .filter(|_| !input.interrupted.contains(name))
            else {
                continue;
            };
            let pods = remaining(world, node);
            let is_broken = !is_outage
                && nodes::ready_since(node).is_some_and(|(ready, since)| {
                    !ready
                        && since.is_some_and(|since| {
                            crate::clock::age(since, input.now) >= NOT_READY_TIMEOUT
                        })
                });
            let is_idle = input
                .loads
                .get(name)
                .map_or(pods.is_empty(), |load| load.utilisation() < IDLE);
            let mut is_due = false;
            if nodes::is_usable(node)
                && is_idle
                && !world.claimed.contains(name)
                && requested(node, &pods) < REQUESTED_MAX
            {
                let since = input
                    .underused_since
                    .get(name)
                    .copied()
                    .unwrap_or(input.now);
                world.plan.underused_since.insert(name.to_owned(), since);
                is_due = !relieving
                    && crate::clock::age(since, input.now) >= pool.spec.scale_down_delay();
            }
            if is_due || is_broken || is_too_large {
                candidates.push(Candidate {
                    pool,
                    name,
                    node,
                    pods,
                    is_due,
                    is_broken,
                });
            }
        }
    }
    candidates
}

/// The largest share of the node's CPU, memory or pod slots that the pods request.
fn requested(node: &Node, pods: &[&Arc<Pod>]) -> f64 {
    let has = Resources::from_amounts(
        node.status
            .as_ref()
            .and_then(|status| status.allocatable.as_ref()),
    );
    let mut used = Resources::default();
    for spec in pods.iter().filter_map(|pod| pod.spec.as_ref()) {
        used.add(&Resources::of_pod(spec));
    }
    let shares = [
        (used.cpu_milli, has.cpu_milli),
        (used.memory, has.memory),
        (used.pods, has.pods),
    ];
    shares
        .into_iter()
        .map(|(used, has)| used as f64 / has.max(1) as f64)
        .fold(0.0, f64::max)
}

/// Moves the pods to other nodes in the simulation, or leaves it as it was and names one that fits nowhere.
fn relocate(world: &mut World<'_>, node: &str, pods: &[&Arc<Pod>]) -> Result<(), String> {
    let pods: Vec<&Arc<Pod>> = pods
        .iter()
        .copied()
        .filter(|pod| !is_terminating(pod))
        .collect();
    let infos: Vec<_> = pods.iter().map(|pod| world.pod_info(pod)).collect();
    let (loads, leaving) = (&world.input.loads, world.plan.drain.clone());
    let cluster = world.cluster();
    let cache = &cluster.simulation.cache;
    let cpu_milli = |at: usize| cache.nodes()[at].facts.allocatable.cpu_milli.max(1) as f64;
    let moved = cache
        .position(node)
        .zip(loads.get(node))
        .map_or(0.0, |(at, load)| load.cpu * cpu_milli(at));
    let mut targets = cluster.usable.clone();
    targets.retain(|at| {
        let name = cluster.name(*at);
        let stays_cool = |load: &Load| load.utilisation() + moved / cpu_milli(*at) < TARGET_MAX;
        &*name != node
            && !leaving.iter().any(|other| **other == *name)
            && loads.get(&*name).is_some_and(stays_cool)
    });
    for info in &infos {
        cluster.simulation.cache.remove_pod(&info.key);
    }
    for info in &infos {
        let Some(at) = cluster
            .simulation
            .first_fit(info, &mut targets.iter().copied())
        else {
            pods.iter().for_each(|pod| cluster.simulation.observe(pod));
            return Err(format!("pod {} fits no other node", info.key));
        };
        cluster.place(info, at);
    }
    Ok(())
}
