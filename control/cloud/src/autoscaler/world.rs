//! The state that the steps of one plan share.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use euston_client::ObjectKey;
use euston_scheduler::simulation::{self, Simulation};
use euston_scheduler::{Budget, NodeFacts, PodInfo};
use k8s_openapi::api::core::v1::{Node, Pod};

use super::template::{self, Template};
use super::{Input, Plan, Snapshot};
use crate::nodes;
use crate::pool::{Machine, NodePool, Phase};

const INFORMER_LAG_MAX: jiff::SignedDuration = jiff::SignedDuration::from_secs(30);

/// The simulated cluster. Building it reads every pod, so only a plan that places pods does.
pub(super) struct Cluster {
    pub(super) simulation: Simulation,
    /// Positions of the real nodes that accept pods.
    pub(super) usable: Vec<usize>,
    /// Positions of the nodes that are being created, or that this plan adds.
    pub(super) upcoming: Vec<usize>,
    daemons: Vec<PodInfo>,
}

pub(super) struct World<'a> {
    pub(super) snapshot: &'a Snapshot,
    pub(super) input: &'a Input,
    pub(super) plan: Plan,
    /// One for each pool, in their order.
    pub(super) templates: Vec<Template>,
    pub(super) machines: HashMap<&'a str, (&'a NodePool, &'a Machine)>,
    pub(super) pending: Vec<&'a Arc<Pod>>,
    pods_by_node: HashMap<&'a str, Vec<&'a Arc<Pod>>>,
    pub(super) budgets: Vec<Budget>,
    /// Nodes that this plan expects to receive pods.
    pub(super) claimed: HashSet<Arc<str>>,
    /// Positions of the nodes that take the load of a saturated node. Each takes that of one.
    pub(super) relief_targets: Vec<usize>,
    cluster: Option<Cluster>,
}

impl<'a> World<'a> {
    pub(super) fn new(snapshot: &'a Snapshot, input: &'a Input) -> Self {
        let (mut pending, mut pods_by_node) = (Vec::new(), HashMap::<_, Vec<_>>::new());
        for pod in &snapshot.pods {
            if let Some(node) = Simulation::node_of(pod) {
                pods_by_node.entry(node).or_default().push(pod);
            } else if Simulation::is_pending(pod, &snapshot.profiles) {
                pending.push(pod);
            }
        }
        let machines = input.pools.iter().flat_map(|pool| {
            pool.status
                .machines
                .iter()
                .map(move |machine| (machine.name.as_str(), (pool, machine)))
        });
        Self {
            snapshot,
            input,
            plan: Plan::default(),
            templates: input.pools.iter().map(Template::of).collect(),
            machines: machines.collect(),
            pending,
            pods_by_node,
            budgets: simulation::budgets(&snapshot.budgets),
            claimed: HashSet::new(),
            relief_targets: Vec::new(),
            cluster: None,
        }
    }

    pub(super) fn pods_on(&self, node: &str) -> &[&'a Arc<Pod>] {
        self.pods_by_node.get(node).map_or(&[], Vec::as_slice)
    }

    pub(super) fn node(&self, name: &str) -> Option<&'a Node> {
        self.snapshot.nodes.get(name).map(|node| &**node)
    }

    /// Whether the machine will accept pods soon, and does not yet.
    pub(super) fn is_upcoming(&self, machine: &Machine) -> bool {
        // The informer may not show yet what made another leader record it as `Running`.
        let is_new = crate::clock::age(machine.since, self.input.now) < INFORMER_LAG_MAX;
        let is_starting = match self.node(&machine.name) {
            Some(node) if nodes::is_ready(node) => !nodes::is_usable(node),
            node => is_new && node.is_none_or(|node| !nodes::is_initialized(node)),
        };
        machine.phase < Phase::Running || (machine.phase == Phase::Running && is_starting)
    }

    pub(super) fn added(&self, pool: &NodePool) -> usize {
        self.plan.add.get(pool.name()).copied().unwrap_or(0)
    }

    /// The pod as the scheduler would see it now.
    pub(super) fn pod_info(&mut self, pod: &Pod) -> Arc<PodInfo> {
        let mut info = self.cluster().simulation.to_schedule(pod);
        if let Some(demands) = self
            .snapshot
            .demands
            .as_ref()
            .filter(|_| !info.claims.is_empty())
        {
            info.volumes = demands(&info);
        }
        Arc::new(info)
    }

    pub(super) fn cluster(&mut self) -> &mut Cluster {
        let cluster = self.cluster.take().unwrap_or_else(|| self.simulate());
        self.cluster.insert(cluster)
    }

    /// Adds a node of the pool at this index to the simulation only, and returns its position.
    pub(super) fn try_node(&mut self, pool: usize) -> usize {
        let name = format!("new/{}", self.cluster().simulation.cache.nodes().len());
        let facts = self.templates[pool].named(&name);
        self.cluster().add_node(facts)
    }

    fn simulate(&self) -> Cluster {
        let mut cluster = Cluster {
            simulation: Simulation::new(&self.snapshot.profiles),
            usable: Vec::new(),
            upcoming: Vec::new(),
            daemons: self
                .snapshot
                .daemon_sets
                .iter()
                .map(|set| template::daemon(set))
                .collect(),
        };
        let cache = &mut cluster.simulation.cache;
        for namespace in &self.snapshot.namespaces {
            let name = namespace.metadata.name.as_deref().unwrap_or_default();
            cache.set_namespace(
                name,
                Some(namespace.metadata.labels.clone().unwrap_or_default()),
            );
        }
        let mut real = BTreeSet::new();
        for (name, node) in &self.snapshot.nodes {
            let machine = self
                .machines
                .get(name.as_str())
                .map(|(_, machine)| *machine);
            if machine.is_some_and(|machine| self.is_upcoming(machine)) {
                continue;
            }
            if nodes::is_usable(node)
                && machine.is_none_or(|machine| machine.phase == Phase::Running)
            {
                cluster.usable.push(cache.nodes().len());
            }
            cache.set_node(NodeFacts::new(node));
            real.insert(name.as_str());
        }
        for pod in real.into_iter().flat_map(|name| self.pods_on(name)) {
            cluster.simulation.observe(pod);
        }
        for (pool, template) in self.input.pools.iter().zip(&self.templates) {
            let recorded = pool
                .status
                .machines
                .iter()
                .filter(|machine| self.is_upcoming(machine));
            let planned = (0..self.added(pool)).map(|index| format!("{}/{index}", pool.name()));
            for name in recorded.map(|machine| machine.name.clone()).chain(planned) {
                let at = cluster.add_node(template.named(&name));
                cluster.upcoming.push(at);
            }
        }
        cluster
    }
}

impl Cluster {
    pub(super) fn name(&self, at: usize) -> Arc<str> {
        self.simulation.cache.nodes()[at].facts.name.clone()
    }

    pub(super) fn place(&mut self, pod: &Arc<PodInfo>, at: usize) {
        let node = self.name(at);
        self.simulation.cache.assume(pod.clone(), &node);
    }

    /// Adds a node with the pods of the DaemonSets.
    fn add_node(&mut self, facts: NodeFacts) -> usize {
        let (at, name) = (self.simulation.cache.nodes().len(), facts.name.clone());
        self.simulation.cache.set_node(facts);
        for daemon in &self.daemons {
            if self
                .simulation
                .first_fit(daemon, &mut std::iter::once(at))
                .is_some()
            {
                let key = ObjectKey::new(
                    &daemon.key.namespace,
                    &format!("{}/{name}", daemon.key.name),
                );
                self.simulation.cache.assume(
                    Arc::new(PodInfo {
                        key,
                        ..daemon.clone()
                    }),
                    &name,
                );
            }
        }
        at
    }

    /// Removes the node that was added last, with its pods. Other positions stay valid.
    pub(super) fn remove_last(&mut self) {
        let cache = &mut self.simulation.cache;
        let Some(node) = cache.nodes().last() else {
            return;
        };
        let name = node.facts.name.clone();
        let pods: Vec<ObjectKey> = node.usage.pods().map(|pod| pod.key.clone()).collect();
        for pod in &pods {
            cache.remove_pod(pod);
        }
        cache.remove_node(&name);
    }
}
