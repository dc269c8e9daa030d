//! Real controllers against a simulated API and cloud, under a seed and on paused time. `EUSTON_CLOUD_SEEDS=0..2000` runs more seeds.
//!
//! Faults: requests and provider calls fail, lose their response or are slow; listings lag, are empty, and include other clusters'
//! instances; pools run out of capacity; machines never boot, or are reclaimed; nodes are partitioned; informers lag; leaders crash,
//! and deposed leaders keep running.
//!
//! Checks: no instance is deleted while it runs pods or belongs elsewhere; the machines being created never exceed the demand;
//! a node joins only with its own unrevoked token; and without faults every pod runs, and then nothing is left.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use euston_client::ObjectKey;
use euston_scheduler::Profile;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, Pod};
use parking_lot::Mutex;
use rand_xoshiro::SplitMix64;
use rand_xoshiro::rand_core::{RngCore, SeedableRng};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::{Controller, Timing};
use crate::api::{Cluster, Result};
use crate::autoscaler::{self, Input, Plan, Snapshot};
use crate::load::Sample;
use crate::nodes::{self, Nodes, TAINT_UNINITIALIZED};
use crate::notice::Notice;
use crate::pool::{NodePool, Phase};
use crate::provider::{
    CloudProvider, Error, ErrorCode, Ingress, Instance, LoadBalancer, NewInstance,
};
use crate::targets::{SharedTargets, Targets};
use crate::testing::{at, node, object, pod, pool};

const CLUSTER: &str = "ours";
const TIMING: Timing = Timing {
    join_timeout: Duration::from_secs(60),
    saturation_period: Duration::from_secs(60),
};
/// Each pod requests a whole node, so the number of pods is the number of machines that are needed.
const PODS: usize = 6;

struct Vm {
    instance: Instance,
    token: String,
    /// Seconds at which it appears in listings, and at which it joins.
    listed_at: i64,
    boots_at: Option<i64>,
}

struct State {
    random: SplitMix64,
    second: i64,
    /// The chance, in percent, that a call fails before it takes effect, and again that it fails afterwards.
    faults: u32,
    sold_out: bool,
    lists_nothing: bool,
    partitioned: bool,
    version: u64,
    pools: Vec<NodePool>,
    nodes: Nodes,
    pods: Vec<Arc<Pod>>,
    /// Nodes and pods of the last seconds, newest first.
    history: VecDeque<(Nodes, Vec<Arc<Pod>>)>,
    tokens: BTreeMap<String, String>,
    /// The machines with a PersistentVolume.
    volumes: BTreeSet<String>,
    vms: Vec<Vm>,
    reasons: BTreeSet<&'static str>,
    violations: Vec<String>,
}

/// The API as one leader sees it, and the cloud.
#[derive(Clone)]
struct Sim {
    state: Arc<Mutex<State>>,
    targets: SharedTargets,
    origin: Instant,
    /// Seconds that its informers are behind.
    lag: usize,
}

impl State {
    fn below(&mut self, bound: u32) -> u32 {
        self.random.next_u32() % bound
    }

    fn fails(&mut self) -> bool {
        self.below(100) < self.faults
    }

    fn patch_node(&mut self, name: &str, mut patch: Value) {
        self.version += 1;
        patch["metadata"]["resourceVersion"] = self.version.to_string().into();
        let patched = object(json!(self.nodes[name]), patch);
        self.nodes.insert(name.to_owned(), Arc::new(patched));
    }

    fn write_pool(
        &mut self,
        pool: &NodePool,
        change: impl FnOnce(&mut NodePool),
    ) -> Result<NodePool> {
        let is_same = |stored: &&mut NodePool| {
            (stored.name(), &stored.metadata.resource_version)
                == (pool.name(), &pool.metadata.resource_version)
        };
        let stored = self.pools.iter_mut().find(is_same).ok_or("conflict")?;
        self.version += 1;
        stored.metadata.resource_version = Some(self.version.to_string());
        change(stored);
        Ok(stored.clone())
    }

    fn bind(&mut self, index: usize, node: &str) {
        self.pods[index] = Arc::new(pod(&format!("a{index}"), "1", node, json!({})));
    }

    fn pod_on(&self, node: &str) -> Option<usize> {
        self.pods
            .iter()
            .position(|pod| pod.spec.as_ref().unwrap().node_name.as_deref() == Some(node))
    }

    fn live(&self) -> impl Iterator<Item = &Instance> {
        self.vms.iter().map(|vm| &vm.instance).filter(|instance| {
            instance.cluster == CLUSTER && instance.pool.is_some() && !instance.terminated
        })
    }

    /// One second of the agents, the node controller and the scheduler.
    fn step(&mut self) {
        self.second += 1;
        for index in 0..self.vms.len() {
            let vm = &self.vms[index];
            let (name, is_up) = (
                vm.instance.name.clone(),
                !vm.instance.terminated && !self.partitioned,
            );
            if is_up && vm.boots_at.is_some_and(|second| second <= self.second) {
                if self.tokens.get(&vm.token) == Some(&name) {
                    let taints = json!({"spec": {"taints": [{"key": TAINT_UNINITIALIZED, "effect": "NoSchedule"}]}});
                    self.nodes
                        .insert(name.clone(), Arc::new(node(&name, 1, taints)));
                    self.patch_node(&name, json!({}));
                }
                self.vms[index].boots_at = None;
            }
            if self
                .nodes
                .get(&name)
                .is_some_and(|node| nodes::is_ready(node) != is_up)
            {
                let ready = json!({"type": "Ready", "status": if is_up { "True" } else { "Unknown" }, "lastTransitionTime": at(self.second)});
                self.patch_node(&name, json!({"status": {"conditions": [ready]}}));
            }
        }
        for index in 0..self.pods.len() {
            let current = self.pods[index]
                .spec
                .as_ref()
                .unwrap()
                .node_name
                .clone()
                .unwrap();
            if !self.nodes.contains_key(&current) {
                let is_free = |(name, node): &(&String, &Arc<Node>)| {
                    nodes::is_usable(node)
                        && !nodes::is_cordoned(node)
                        && self.pod_on(name).is_none()
                };
                let target = self
                    .nodes
                    .iter()
                    .find(is_free)
                    .map(|(name, _)| name.clone())
                    .unwrap_or_default();
                if target != current {
                    self.bind(index, &target);
                }
            }
        }
        self.history
            .push_front((self.nodes.clone(), self.pods.clone()));
        self.history.truncate(8);
    }
}

impl Sim {
    /// A call that takes time, and may fail before or after it has taken effect.
    async fn call<T>(&self, millis_max: u32, effect: impl FnOnce(&mut State) -> T) -> Result<T> {
        let delay = || Duration::from_millis(self.state.lock().below(millis_max).into());
        sleep(delay()).await;
        if self.state.lock().fails() {
            return Err("refused".to_owned());
        }
        let result = effect(&mut self.state.lock());
        sleep(delay()).await;
        if self.state.lock().fails() {
            Err("the response was lost".to_owned())
        } else {
            Ok(result)
        }
    }

    fn view(&self) -> (Nodes, Vec<Arc<Pod>>) {
        let state = self.state.lock();
        state
            .history
            .get(self.lag)
            .or(state.history.back())
            .cloned()
            .unwrap_or_default()
    }

    fn lead(&self) -> tokio::task::JoinHandle<()> {
        let (lag, seed) = {
            let mut state = self.state.lock();
            (state.below(5) as usize, state.random.next_u64())
        };
        let api = Arc::new(Self {
            lag,
            ..self.clone()
        });
        let targets = self.targets.clone();
        tokio::spawn(Controller::new(api.clone(), api, CLUSTER, targets, TIMING, seed).run())
    }
}

#[async_trait]
impl Cluster for Sim {
    fn now(&self) -> Timestamp {
        at(0) + self.origin.elapsed()
    }

    async fn changed(&self) {
        std::future::pending().await
    }

    fn nodes(&self) -> Nodes {
        self.view().0
    }

    fn record(&self, notice: Notice) {
        self.state.lock().reasons.insert(notice.reason);
    }

    async fn plan(&self, nodes: Nodes, input: Input) -> Result<Plan> {
        let snapshot = Snapshot {
            nodes,
            pods: self.view().1,
            profiles: vec![Profile::default()],
            ..Snapshot::default()
        };
        Ok(autoscaler::plan(&snapshot, &input))
    }

    async fn revision(&self) -> Result<u64> {
        self.call(50, |state| state.version).await
    }

    async fn volume_on(&self, node: &str) -> Result<Option<String>> {
        self.call(50, |state| state.volumes.get(node).cloned())
            .await
    }

    async fn pools(&self) -> Result<Vec<NodePool>> {
        self.call(50, |state| state.pools.clone()).await
    }

    async fn write_status(&self, pool: &NodePool) -> Result<NodePool> {
        self.call(500, |state| {
            state.write_pool(pool, |stored| stored.status = pool.status.clone())
        })
        .await?
    }

    async fn write_finalizers(&self, pool: &NodePool, finalizers: Vec<String>) -> Result<NodePool> {
        self.call(50, |state| {
            state.write_pool(pool, |stored| stored.metadata.finalizers = Some(finalizers))
        })
        .await?
    }

    async fn node(&self, name: &str) -> Result<Option<Node>> {
        self.call(50, |state| {
            state.nodes.get(name).map(|node| (**node).clone())
        })
        .await
    }

    async fn pods_on(&self, node: &str) -> Result<Vec<Pod>> {
        self.call(50, |state| {
            state
                .pod_on(node)
                .map(|index| (*state.pods[index]).clone())
                .into_iter()
                .collect()
        })
        .await
    }

    async fn patch_node(&self, name: &str, patch: Value) -> Result<()> {
        let is_current = |node: &Arc<Node>| {
            json!(node.metadata.resource_version) == patch["metadata"]["resourceVersion"]
        };
        let write = |state: &mut State| {
            state
                .nodes
                .get(name)
                .is_some_and(is_current)
                .then(|| state.patch_node(name, patch.clone()))
        };
        self.call(50, write)
            .await?
            .ok_or_else(|| "conflict".to_owned())
    }

    async fn delete_node(&self, name: &str) -> Result<()> {
        self.call(50, |state| drop(state.nodes.remove(name))).await
    }

    async fn evict(&self, pod: &Pod) -> Result<()> {
        let node = pod.spec.as_ref().unwrap().node_name.clone().unwrap();
        self.call(50, |state| {
            state
                .pod_on(&node)
                .into_iter()
                .for_each(|index| state.bind(index, ""))
        })
        .await
    }

    async fn sample(&self, _node: &str, _with_pods: bool) -> Result<Sample> {
        Ok(Sample::default())
    }

    async fn issue_token(&self, node: &str, _ttl: Duration) -> Result<(String, Vec<String>)> {
        let issue = |state: &mut State| {
            let token = state.random.next_u64().to_string();
            state.tokens.insert(token.clone(), node.to_owned());
            (token, Vec::new())
        };
        self.call(50, issue).await
    }

    async fn adopt_name(&self, _node: &str) -> Result<()> {
        self.call(50, |_| ()).await
    }

    async fn revoke_tokens(&self, node: &str) -> Result<()> {
        self.call(50, |state| state.tokens.retain(|_, of| of != node))
            .await
    }
}

#[async_trait]
impl CloudProvider for Sim {
    async fn create(
        &self,
        cluster: &str,
        new: &NewInstance,
    ) -> std::result::Result<Instance, Error> {
        let create = |state: &mut State| {
            if let Some(vm) = state.vms.iter().find(|vm| vm.instance.name == new.name) {
                return Ok(vm.instance.clone());
            }
            if state.sold_out && new.pool == "cheap" {
                return Err(Error {
                    code: ErrorCode::InsufficientCapacity,
                    message: "sold out".to_owned(),
                });
            }
            let instance = instance(cluster, &new.name, Some(&new.pool));
            let listed_at = state.second + i64::from(state.below(40));
            let boots_at = (!state.fails()).then(|| state.second + i64::from(state.below(30)));
            state.vms.push(Vm {
                instance: instance.clone(),
                token: new.token.clone(),
                listed_at,
                boots_at,
            });
            Ok(instance)
        };
        self.call(4000, create).await.map_err(Error::transient)?
    }

    async fn list(&self, _cluster: &str) -> std::result::Result<Vec<Instance>, Error> {
        let list = |state: &mut State| {
            // Terminated instances with an even creation time are not listed at all.
            let is_listed = |vm: &&Vm| {
                !state.lists_nothing
                    && vm.listed_at <= state.second
                    && !(vm.instance.terminated && vm.listed_at % 2 == 0)
            };
            state
                .vms
                .iter()
                .filter(is_listed)
                .map(|vm| vm.instance.clone())
                .collect()
        };
        self.call(2000, list).await.map_err(Error::transient)
    }

    async fn delete(&self, _cluster: &str, provider_id: &str) -> std::result::Result<(), Error> {
        let delete = |state: &mut State| {
            let index = state
                .vms
                .iter()
                .position(|vm| vm.instance.provider_id == provider_id)
                .unwrap();
            let Instance {
                name,
                cluster,
                pool,
                terminated,
                ..
            } = state.vms[index].instance.clone();
            if cluster != CLUSTER
                || pool.is_none()
                || state.volumes.contains(&name)
                || (!terminated && state.pod_on(&name).is_some())
            {
                state
                    .violations
                    .push(format!("{name} was deleted at {} s", state.second));
            }
            // An instance that has not propagated yet is reported as not found.
            state.vms[index].instance.terminated |= state.vms[index].listed_at <= state.second;
        };
        self.call(2000, delete).await.map_err(Error::transient)
    }

    fn deregistration_delay(&self) -> Duration {
        Duration::from_secs(60)
    }

    fn has_load_balancers(&self) -> bool {
        false
    }

    async fn ensure_load_balancer(
        &self,
        _: &str,
        _: &LoadBalancer,
    ) -> std::result::Result<Vec<Ingress>, Error> {
        unreachable!()
    }

    async fn delete_load_balancer(&self, _: &str, _: &str) -> std::result::Result<(), Error> {
        unreachable!()
    }
}

fn instance(cluster: &str, name: &str, pool: Option<&str>) -> Instance {
    let (cluster, pool) = (cluster.to_owned(), pool.map(str::to_owned));
    Instance {
        provider_id: format!("sim://{name}"),
        cluster,
        name: name.to_owned(),
        pool,
        ..Instance::default()
    }
}

struct Story {
    sim: Sim,
    seed: u64,
    leader: tokio::task::JoinHandle<()>,
    /// The previous leader, and when it stops.
    deposed: Option<(tokio::task::JoinHandle<()>, i64)>,
}

impl Story {
    fn new(seed: u64) -> Self {
        let priced = |name, price| {
            pool(
                name,
                1,
                json!({"metadata": {"finalizers": null}, "spec": {"maxSize": 20, "hourlyPrice": price}}),
            )
        };
        let foreign = [
            instance("theirs", "cheap-foreign", Some("cheap")),
            instance(CLUSTER, "server", None),
        ];
        let state = State {
            random: SplitMix64::seed_from_u64(seed),
            second: 0,
            faults: 0,
            sold_out: false,
            lists_nothing: false,
            partitioned: false,
            version: 0,
            pools: vec![priced("cheap", 1), priced("dear", 2)],
            nodes: Nodes::new(),
            pods: (0..PODS)
                .map(|index| Arc::new(pod(&format!("a{index}"), "1", "", json!({}))))
                .collect(),
            history: VecDeque::new(),
            tokens: BTreeMap::new(),
            volumes: BTreeSet::new(),
            vms: foreign
                .map(|instance| Vm {
                    instance,
                    token: String::new(),
                    listed_at: 0,
                    boots_at: None,
                })
                .into(),
            reasons: BTreeSet::new(),
            violations: Vec::new(),
        };
        let sim = Sim {
            state: Arc::new(Mutex::new(state)),
            targets: SharedTargets::default(),
            origin: Instant::now(),
            lag: 0,
        };
        Self {
            leader: sim.lead(),
            sim,
            seed,
            deposed: None,
        }
    }

    fn set(&self, change: impl FnOnce(&mut State)) {
        change(&mut self.sim.state.lock());
    }

    /// Lets a second pass. With faults, leaders change every 20 s on average.
    async fn tick(&mut self) {
        sleep(Duration::from_secs(1)).await;
        let (second, changes, overlap) = {
            let mut state = self.sim.state.lock();
            state.step();
            assert!(
                state.violations.is_empty(),
                "seed {}: {:?}",
                self.seed,
                state.violations
            );
            (
                state.second,
                state.faults > 0 && state.below(20) == 0,
                state.below(10),
            )
        };
        assert!(
            !self.leader.is_finished(),
            "seed {}: the controller panicked",
            self.seed
        );
        if let Some((deposed, _)) = self
            .deposed
            .take_if(|(_, until)| changes || *until <= second)
        {
            deposed.abort();
        }
        if changes {
            self.deposed = Some((
                std::mem::replace(&mut self.leader, self.sim.lead()),
                second + i64::from(overlap),
            ));
        }
    }

    async fn run(&mut self, seconds: u32, check: impl Fn(&State) -> bool) {
        for _ in 0..seconds {
            self.tick().await;
            let state = self.sim.state.lock();
            assert!(
                check(&state),
                "seed {} at {} s: {:#?}",
                self.seed,
                state.second,
                state.pools
            );
        }
    }

    async fn until(&mut self, what: &str, done: impl Fn(&State) -> bool) {
        for _ in 0..1500 {
            self.tick().await;
            if done(&self.sim.state.lock()) {
                return;
            }
        }
        let state = self.sim.state.lock();
        panic!(
            "seed {}: never {what}: {:#?} {:#?}",
            self.seed,
            state.pools,
            state.live().collect::<Vec<_>>()
        );
    }
}

fn is_served(state: &State) -> bool {
    state
        .nodes
        .iter()
        .filter(|(name, node)| nodes::is_ready(node) && state.pod_on(name).is_some())
        .count()
        == PODS
}

/// Returns the reasons of the events that were recorded.
async fn simulate(seed: u64) -> BTreeSet<&'static str> {
    let mut story = Story::new(seed);
    // A rush under faults. Two leaders never record more machines for one pool than the pods need.
    story.set(|state| (state.faults, state.sold_out) = (10, seed.is_multiple_of(2)));
    story
        .run(90, |state| {
            state.pools.iter().all(|pool| {
                pool.status
                    .machines
                    .iter()
                    .filter(|m| m.phase < Phase::Running)
                    .count()
                    <= PODS
            })
        })
        .await;
    story.until("served", is_served).await;

    // The provider reclaims two machines. Their nodes go, which releases their pods.
    story.set(|state| {
        let names: Vec<String> = state
            .nodes
            .keys()
            .filter(|name| state.pod_on(name).is_some())
            .take(2)
            .cloned()
            .collect();
        state
            .vms
            .iter_mut()
            .filter(|vm| names.contains(&vm.instance.name))
            .for_each(|vm| vm.instance.terminated = true);
    });
    story.until("served again", is_served).await;

    // Empty listings, at first alone, and then while no node can reach the control plane.
    story.set(|state| (state.faults, state.lists_nothing) = (0, true));
    story.run(100, is_served).await;
    story.set(|state| state.partitioned = true);
    story.run(130, |_| true).await;
    story.set(|state| (state.faults, state.lists_nothing, state.partitioned) = (10, false, false));
    story.until("served after the partition", is_served).await;

    // Demand ends.
    story.set(|state| state.pods.clear());
    story.run(100, |_| true).await;
    story.set(|state| state.faults = 0);
    story
        .until("empty", |state| {
            state.live().count() + state.nodes.len() == 0
                && state
                    .pools
                    .iter()
                    .all(|pool| pool.status.machines.is_empty())
        })
        .await;
    story.leader.abort();
    std::mem::take(&mut story.sim.state.lock().reasons)
}

#[test]
fn no_machine_is_leaked_or_wrongly_deleted() {
    let seeds = std::env::var("EUSTON_CLOUD_SEEDS").unwrap_or_else(|_| "0..12".to_owned());
    let (first, end) = seeds.split_once("..").unwrap();
    let mut reasons = BTreeSet::new();
    for seed in first.parse::<u64>().unwrap()..end.parse().unwrap() {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .build();
        reasons.extend(runtime.unwrap().block_on(Box::pin(simulate(seed))));
    }
    for reason in [
        "ScaleUpFailed",
        "ProviderError",
        "InstanceGone",
        "InstanceMissing",
        "ScaleDown",
    ] {
        assert!(
            reasons.contains(reason),
            "no seed reached {reason}: {reasons:?}"
        );
    }
}

/// Leaders that crash or overlap at every stage of a creation rent exactly the machines that are needed.
#[tokio::test(start_paused = true)]
async fn a_leader_change_during_creation_makes_no_duplicate() {
    for seed in 0..10 {
        let mut story = Story::new(seed);
        for _ in 0..20 {
            let next = story.sim.lead();
            story.run(1 + seed as u32 % 3, |_| true).await;
            std::mem::replace(&mut story.leader, next).abort();
        }
        story
            .until("served", |state| {
                is_served(state) && state.tokens.is_empty()
            })
            .await;
        assert_eq!(story.sim.state.lock().vms.len(), PODS + 2, "seed {seed}");
        story.leader.abort();
    }
}

#[tokio::test(start_paused = true)]
async fn a_restore_deletes_no_machine_that_may_hold_a_volume() {
    for seed in 0..5 {
        let mut story = Story::new(seed);
        story.until("served", is_served).await;
        story.run(5, is_served).await;
        story.leader.abort();
        let nodes = story.sim.state.lock().nodes.clone();
        let names: Vec<String> = nodes.keys().cloned().collect();
        let [bound, newer, joining, ..] = &names[..] else {
            panic!("{names:?}")
        };
        // The backup lacks one machine and has another as joining. No node reconnects.
        story.set(|state| {
            for pool in &mut state.pools {
                pool.status.machines.retain(|one| one.name != *newer);
                let joining = pool.machine_mut(joining).into_iter();
                joining.for_each(|one| one.enter(Phase::Joining, at(0)));
            }
            state.version += 1_000_000_000;
            state.volumes.insert(bound.clone());
            (state.nodes, state.pods, state.history) = Default::default();
        });
        story.leader = story.sim.lead();
        let live = |state: &State| -> BTreeSet<String> {
            state.live().map(|one| one.name.clone()).collect()
        };
        let kept: BTreeSet<String> = names[..3].iter().cloned().collect();
        story.run(600, |state| live(state).is_superset(&kept)).await;
        story.run(1, |state| live(state) == kept).await;
        assert!(story.sim.state.lock().reasons.contains("MachineKept"));

        // Without volumes, the machines go once they have been adopted.
        story.set(|state| {
            state.volumes.clear();
            for name in [newer, joining] {
                state.nodes.insert(name.clone(), nodes[name].clone());
            }
        });
        story.until("empty", |state| live(state).is_empty()).await;
        story.leader.abort();
    }
}

#[tokio::test(start_paused = true)]
async fn a_machine_is_deleted_a_delay_after_it_has_left_the_load_balancers() {
    let mut story = Story::new(0);
    story.until("served", is_served).await;
    let web = ObjectKey::new("default", "web");
    *story.sim.targets.lock() = Targets::inherited([web.clone()].into_iter());

    // A machine that has ended does not wait. An interrupted one loses its pod, and waits.
    story.set(|state| {
        state.vms[2].instance.terminated = true;
        state.vms[3].instance.interrupted = true;
    });
    let [ended, interrupted] =
        [2, 3].map(|at| story.sim.state.lock().vms[at].instance.name.clone());
    story
        .until("replaced", |state| {
            is_served(state)
                && !state.nodes.contains_key(&ended)
                && state.pod_on(&interrupted).is_none()
        })
        .await;

    story.set(|state| state.pods.clear());
    let all_remain = |state: &State| state.live().count() == PODS + 1;
    story.run(600, all_remain).await;
    assert!(story.sim.state.lock().reasons.contains("MachineKept"));
    story.sim.targets.lock().ensured(&web, &[]);
    story.run(59, all_remain).await;
    story.run(15, |_| true).await;
    story.run(1, |state| state.live().count() == 0).await;
    story.leader.abort();
}
