//! One round of the controller.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt, stream};
use jiff::Timestamp;
use rand_xoshiro::rand_core::RngCore;

use super::{Controller, signed};
use crate::api::Result;
use crate::autoscaler::{Input, Plan, needs_eviction};
use crate::load::Loads;
use crate::machines::{self, Cause, Observed};
use crate::nodes::{self, NodeState, Nodes, TAINT_UNINITIALIZED};
use crate::notice::Notice;
use crate::pool::{FINALIZER, Machine, NodePool, Phase};
use crate::restore;

/// Writes to nodes, pods and tokens at a time.
const WRITES_AT_ONCE: usize = 16;
/// Evictions of one round. The next plan selects the remaining pods again.
const EVICTIONS_MAX: usize = 256;
/// Kubernetes' alphabet for generated names, which has no vowels.
const NAME_ALPHABET: &[u8] = b"bcdfghjklmnpqrstvwxz2456789";
const NAME_SUFFIX_LENGTH: usize = 8;
/// Retired machines that a leader remembers. In a restored cluster, a late instance of an older one is reported, not deleted.
const RETIRED_MAX: usize = 1024;

impl Controller {
    /// Returns how long the plan took.
    pub(super) async fn round(&mut self) -> Result<Duration> {
        let api = self.calls.api.clone();
        let revision = match self.first_revision {
            Some(revision) => revision,
            None => {
                let revision = api.revision().await?;
                if restore::has_happened(revision) {
                    self.reports_until = api.now() + restore::REPORT_PERIOD;
                }
                *self.first_revision.insert(revision)
            }
        };
        let mut stored = api.pools().await?;
        for pool in &mut stored {
            self.keep_finalizer(pool).await;
        }
        let (nodes, now) = (api.nodes(), api.now());
        let (mut pools, mut notices) = (stored.clone(), Vec::new());
        for pool in &mut pools {
            restore::forget_transitions(pool, revision);
        }
        let gone = machines::gone(&nodes, &self.listing, now, &mut notices);
        self.advance(&mut pools, &nodes, &gone, now, &mut notices)
            .await;
        let mut plan = Plan::default();
        if pools.is_empty() {
            self.loads = Loads::default();
        } else {
            self.sample(&nodes);
            let (loads, underused_since) =
                (self.loads.current.clone(), self.underused_since.clone());
            plan = api
                .plan(
                    nodes.clone(),
                    Input {
                        pools: pools.clone(),
                        loads,
                        underused_since,
                        interrupted: machines::interrupted(&pools, &self.listing),
                        now,
                    },
                )
                .await?;
            self.underused_since = std::mem::take(&mut plan.underused_since);
            notices.append(&mut plan.notices);
        }
        let mut is_current = true;
        for (mut pool, stored) in pools.into_iter().zip(&mut stored) {
            self.apply(&mut pool, &plan, &nodes, now, &mut notices)
                .await;
            if pool.status == stored.status {
                continue;
            }
            match api.write_status(&pool).await {
                Ok(written) => *stored = written,
                Err(error) => {
                    tracing::debug!(pool = pool.name(), %error, "cannot write a NodePool's status; retrying");
                    notices.retain(|notice| notice.about.uid != pool.metadata.uid);
                    is_current = false;
                }
            }
        }
        let waiting = self.follow_departures(&stored, &gone, now, &mut notices);
        self.start_calls(&stored, &nodes, &waiting);
        self.write_nodes(&stored, &nodes, &gone, &mut notices).await;
        // A failed write may mean that another leader has decided otherwise.
        if is_current {
            self.evict(&plan, now, &mut notices).await;
        }
        for (machine, message) in self.errors.drain(..) {
            let concerns = |pool: &&NodePool| {
                machine
                    .as_ref()
                    .is_none_or(|name| pool.status.machines.iter().any(|m| m.name == *name))
            };
            notices.extend(
                stored
                    .iter()
                    .filter(concerns)
                    .map(|pool| Notice::warning(pool, "ProviderError", message.clone())),
            );
        }
        for notice in self.recent.filter(notices, now) {
            api.record(notice);
        }
        Ok(plan.took)
    }

    /// Adds the finalizer before the pool has machines, and removes it after a deleted pool's last one.
    async fn keep_finalizer(&self, pool: &mut NodePool) {
        let mut finalizers = pool.metadata.finalizers.clone().unwrap_or_default();
        match (pool.is_deleted(), pool.has_finalizer()) {
            (false, false) => finalizers.push(FINALIZER.to_owned()),
            (true, true) if pool.status.machines.is_empty() => {
                finalizers.retain(|one| one != FINALIZER)
            }
            _ => return,
        }
        match self.calls.api.write_finalizers(pool, finalizers).await {
            Ok(written) => *pool = written,
            Err(error) => {
                tracing::debug!(pool = pool.name(), %error, "cannot write a NodePool's finalizer; retrying")
            }
        }
    }

    async fn advance(
        &mut self,
        pools: &mut [NodePool],
        nodes: &Nodes,
        gone: &BTreeSet<String>,
        now: Timestamp,
        notices: &mut Vec<Notice>,
    ) {
        if std::mem::take(&mut self.is_listing_new) {
            self.find_orphans(pools, nodes, now, notices).await;
        }
        let observed = Observed {
            nodes,
            listing: &self.listing,
            created: &self.created,
            deleted: &self.deleted,
            gone,
            join_timeout: signed(self.timing.join_timeout),
            now,
        };
        for pool in pools {
            for (name, cause) in machines::advance(pool, &observed, notices) {
                self.retire(pool, &name, &cause, now, notices).await;
            }
        }
    }

    /// Adopts unrecorded instances that have a Node, and selects the others for deletion unless they may be newer than a backup.
    async fn find_orphans(
        &mut self,
        pools: &mut [NodePool],
        nodes: &Nodes,
        now: Timestamp,
        notices: &mut Vec<Notice>,
    ) {
        let sizes: Vec<_> = pools.iter().map(|one| one.status.machines.len()).collect();
        self.orphans = machines::orphans(pools, nodes, &self.listing, now, notices);
        if !self.first_revision.is_some_and(restore::has_happened) {
            return;
        }
        for (pool, size) in pools.iter_mut().zip(sizes) {
            for machine in pool.status.machines.split_off(size) {
                self.reports_until = now + restore::REPORT_PERIOD;
                match self.calls.api.adopt_name(&machine.name).await {
                    Ok(()) => pool.status.machines.push(machine),
                    Err(error) => tracing::debug!(%error, "cannot adopt a node; retrying"),
                }
            }
        }
        for name in self
            .orphans
            .extract_if(.., |one| !self.retired.contains(one))
        {
            let message = format!(
                "Machine {name} has no Node. It may be newer than the restored backup and hold volumes, so it is kept. Connect its \
                 agent to the cluster, or delete the machine at the provider"
            );
            let owner = self
                .listing
                .of_machine(&name)
                .find_map(|one| one.pool.as_deref());
            match pools.iter().find(|pool| Some(pool.name()) == owner) {
                Some(pool) => notices.push(Notice::warning(pool, "MachineKept", message)),
                None => tracing::warn!("{message}"),
            }
        }
    }

    /// Marks a machine for deletion, if consistent reads confirm the cause and show no volume on it.
    async fn retire(
        &self,
        pool: &mut NodePool,
        name: &str,
        cause: &Cause,
        now: Timestamp,
        notices: &mut Vec<Notice>,
    ) {
        let is_early = *cause == Cause::Drained && now < self.reports_until;
        if is_early || self.confirm(name, cause).await != Ok(true) {
            return;
        }
        let volume = match cause {
            Cause::InstanceGone => Ok(None),
            _ => self.calls.api.volume_on(name).await,
        };
        match volume {
            Ok(None) => notices.push(machines::retire(pool, name, cause, now)),
            Ok(Some(volume)) => {
                let message = format!(
                    "Machine {name} is kept because it holds the PersistentVolume {volume}. Move or delete the volume to release it"
                );
                notices.push(Notice::warning(pool, "MachineKept", message));
            }
            Err(error) => tracing::debug!(%error, "cannot list the volumes; retrying"),
        }
    }

    /// Checks the cause of a deletion with consistent reads.
    async fn confirm(&self, name: &str, cause: &Cause) -> Result<bool> {
        let node = self.calls.api.node(name).await?;
        if *cause != Cause::Drained || !cause.holds(node.as_ref()) {
            return Ok(cause.holds(node.as_ref()));
        }
        let is_ready = node.is_some_and(|node| nodes::is_ready(&node));
        let pods = self.calls.api.pods_on(name).await?;
        Ok(!pods.iter().any(|pod| {
            needs_eviction(pod) && (is_ready || pod.metadata.deletion_timestamp.is_none())
        }))
    }

    /// Records the plan in the pool's status.
    async fn apply(
        &mut self,
        pool: &mut NodePool,
        plan: &Plan,
        nodes: &Nodes,
        now: Timestamp,
        notices: &mut Vec<Notice>,
    ) {
        for (names, phase) in [(&plan.drain, Phase::Draining), (&plan.keep, Phase::Running)] {
            for name in names {
                pool.machine_mut(name)
                    .into_iter()
                    .for_each(|machine| machine.enter(phase, now));
            }
        }
        for name in &plan.drained {
            if pool.machine_mut(name).is_some() {
                self.retire(pool, name, &Cause::Drained, now, notices).await;
            }
        }
        for _ in 0..plan.add.get(pool.name()).copied().unwrap_or(0) {
            let letter = |_| {
                char::from(NAME_ALPHABET[self.random.next_u32() as usize % NAME_ALPHABET.len()])
            };
            let suffix: String = (0..NAME_SUFFIX_LENGTH).map(letter).collect();
            let name = format!("{}-{suffix}", pool.name());
            pool.status.machines.push(Machine {
                name,
                phase: Phase::Creating,
                since: now,
                provider_id: None,
            });
        }
        let is_usable = |machine: &&Machine| {
            machine.phase == Phase::Running
                && nodes
                    .get(&machine.name)
                    .is_some_and(|node| nodes::is_usable(node))
        };
        pool.summarize(pool.status.machines.iter().filter(is_usable).count(), now);
    }

    /// Starts the creations and deletions that the stored pools call for, and forgets the machines that they no longer have.
    /// Machines that are `waiting` for load balancers are not deleted.
    fn start_calls(&mut self, pools: &[NodePool], nodes: &Nodes, waiting: &BTreeSet<String>) {
        let machines = || {
            pools.iter().flat_map(|pool| {
                pool.status
                    .machines
                    .iter()
                    .map(move |machine| (pool, machine))
            })
        };
        let mut deleting = Vec::new();
        for (pool, machine) in machines() {
            let (name, join_timeout) = (&machine.name, self.timing.join_timeout);
            match machine.phase {
                Phase::Creating if !self.created.contains_key(name) => {
                    self.attempt(name, |calls| calls.create(pool, name, join_timeout).boxed())
                }
                Phase::Deleting => {
                    deleting.push((name.clone(), machine.provider_id.clone(), false))
                }
                _ => {}
            }
        }
        for (name, ..) in &deleting {
            if !self.retired.contains(name) {
                self.retired.push_back(name.clone());
            }
        }
        let excess = self.retired.len().saturating_sub(RETIRED_MAX);
        self.retired.drain(..excess);
        self.orphans
            .retain(|name| !self.deleted.contains(name) && !nodes.contains_key(name));
        deleting.extend(self.orphans.iter().map(|name| (name.clone(), None, true)));
        deleting.retain(|(name, ..)| !self.deleted.contains(name) && !waiting.contains(name));
        for (name, recorded, is_orphan) in deleting {
            let created = self
                .created
                .get(&name)
                .and_then(|result| result.as_ref().ok());
            let instances = self.listing.of_machine(&name).chain(created);
            let ids = instances
                .map(|instance| instance.provider_id.clone())
                .chain(recorded)
                .collect();
            let is_listed = self.listing.of_machine(&name).any(|one| !one.terminated);
            self.attempt(&name, |calls| {
                calls
                    .delete(name.clone(), ids, is_orphan, is_listed)
                    .boxed()
            });
        }
        let mut known: BTreeSet<&String> = machines().map(|(_, machine)| &machine.name).collect();
        self.created.retain(|name, _| known.contains(name));
        self.deleted.retain(|name| known.contains(name));
        self.revoked.retain(|name| known.contains(name));
        known.extend(&self.orphans);
        self.attempts
            .retain(|name, attempts| attempts.is_running || known.contains(name));
        let joining = machines().filter(|(_, machine)| machine.phase == Phase::Joining);
        self.list(nodes, joining.map(|(_, machine)| machine.name.clone()));
    }

    /// Initialises, cordons and taints nodes, deletes those outside pools whose instance is gone, and revokes used tokens.
    async fn write_nodes(
        &mut self,
        pools: &[NodePool],
        nodes: &Nodes,
        gone: &BTreeSet<String>,
        notices: &mut Vec<Notice>,
    ) {
        let api = &*self.calls.api;
        let machines = pools.iter().flat_map(|pool| {
            pool.status
                .machines
                .iter()
                .map(move |machine| (machine.name.as_str(), (pool, machine)))
        });
        let machines: HashMap<_, _> = machines.collect();
        let unpooled: Vec<_> = self
            .listing
            .all()
            .filter(|instance| instance.pool.is_none())
            .collect();
        let mut writes: Vec<BoxFuture<'_, Result<Option<String>>>> = Vec::new();
        for (name, node) in nodes {
            let machine = machines.get(name.as_str()).copied();
            let instance = match machine {
                Some((_, machine)) => machines::instance_of(machine, &self.listing, &self.created),
                None => nodes::find_instance(node, &unpooled),
            };
            if machine.is_none() && gone.contains(name) {
                notices.push(Notice::normal(
                    &**node,
                    "DeletingNode",
                    "Its instance no longer exists".to_owned(),
                ));
                writes.push(Box::pin(async move {
                    if Cause::InstanceGone.holds(api.node(name).await?.as_ref()) {
                        api.delete_node(name).await?;
                    }
                    Ok(None)
                }));
                continue;
            }
            if machine.is_none()
                && instance.is_none()
                && nodes::has_taint(node, TAINT_UNINITIALIZED)
            {
                let message = "Waiting for the provider to list an instance with this node's provider ID, name or address";
                notices.push(Notice::normal(&**node, "Uninitialized", message.to_owned()));
            }
            let known = NodeState {
                machine,
                instance,
                saturated: self.loads.is_avoided(name),
            };
            if let Some(patch) =
                nodes::patch(node, known).or_else(|| nodes::status_patch(node, instance?))
            {
                writes.push(Box::pin(async move {
                    api.patch_node(name, patch).await.map(|()| None)
                }));
            }
            if machine.is_some_and(|(_, machine)| machine.phase == Phase::Running)
                && !self.revoked.contains(name)
            {
                writes.push(Box::pin(async move {
                    api.revoke_tokens(name).await.map(|()| Some(name.clone()))
                }));
            }
        }
        for result in all(writes).await {
            match result {
                Ok(revoked) => self.revoked.extend(revoked),
                Err(error) => tracing::debug!(%error, "cannot update a node; retrying"),
            }
        }
    }

    async fn evict(&mut self, plan: &Plan, now: Timestamp, notices: &mut Vec<Notice>) {
        let evictions = plan
            .evict
            .iter()
            .take(EVICTIONS_MAX)
            .map(|pod| self.calls.api.evict(pod));
        for (pod, result) in plan.evict.iter().zip(all(evictions.collect()).await) {
            notices.push(match result {
                Ok(()) => Notice::normal(
                    &**pod,
                    "Evicted",
                    "Evicted by the node autoscaler".to_owned(),
                ),
                Err(error) => Notice::warning(
                    &**pod,
                    "EvictionFailed",
                    format!("The node autoscaler cannot evict the pod: {error}"),
                ),
            });
        }
        for node in &plan.relieved {
            self.loads.relieved(node, now);
        }
    }
}

/// Runs the writes with bounded concurrency, and returns their results in order.
async fn all<T>(writes: Vec<BoxFuture<'_, T>>) -> Vec<T> {
    stream::iter(writes)
        .buffered(WRITES_AT_ONCE)
        .collect()
        .await
}
