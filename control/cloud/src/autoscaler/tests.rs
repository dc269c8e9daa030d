use serde_json::{Value, json};

use super::*;
use crate::load::PodUsage;
use crate::nodes::{TAINT_DRAINING, TAINT_SATURATED};
use crate::pool::{Machine, Phase};
use crate::testing::{at, node, object, pod, pool};

/// A cluster at `at(600)`, whose nodes have been idle since `at(0)`.
struct Case(Snapshot, Input);

impl Case {
    fn new(pools: &[NodePool]) -> Self {
        let snapshot = Snapshot {
            profiles: vec![Profile::default()],
            ..Snapshot::default()
        };
        Self(snapshot, Input::new(pools.to_vec(), at(600)))
    }

    /// Adds a node with 4 cores. One whose name starts with `p` belongs to the first pool.
    fn node(mut self, name: &str, patch: Value) -> Self {
        self.0
            .nodes
            .insert(name.to_owned(), Arc::new(node(name, 4, patch)));
        self.1.loads.insert(name.to_owned(), Load::default());
        self.1.underused_since.insert(name.to_owned(), at(0));
        if name.starts_with('p') {
            self.machine(name, Phase::Running)
        } else {
            self
        }
    }

    fn machine(mut self, name: &str, phase: Phase) -> Self {
        let machines = &mut self.1.pools[0].status.machines;
        machines.retain(|machine| machine.name != name);
        machines.push(Machine {
            name: name.to_owned(),
            phase,
            since: at(590),
            provider_id: None,
        });
        self
    }

    fn pods(mut self, app: &str, count: usize, cpu: &str, node: &str, patch: Value) -> Self {
        let pods = (0..count)
            .map(|index| Arc::new(pod(&format!("{app}{index}"), cpu, node, patch.clone())));
        self.0.pods.extend(pods);
        self
    }

    /// Makes a node saturated by pods with these shares of its load.
    fn saturate(mut self, node: &str, shares: &[(&str, u64)]) -> Self {
        let usage = |(pod, cpu_nanos): &(&str, u64)| {
            (
                euston_client::ObjectKey::new("default", pod),
                PodUsage {
                    cpu_nanos: *cpu_nanos,
                    memory_bytes: 0,
                },
            )
        };
        let load = Load {
            cpu: 0.95,
            sandboxes: 0.0,
            sustained: true,
            pods: shares.iter().map(usage).collect(),
        };
        self.1.loads.insert(node.to_owned(), load);
        self
    }

    /// Compares the plan's actions, and looks for `event` among its events.
    #[track_caller]
    fn check(&self, expect: &str, event: &str) {
        let plan = plan(&self.0, &self.1);
        let mut actions: Vec<String> = plan
            .add
            .iter()
            .map(|(pool, count)| format!("add {count} {pool}"))
            .collect();
        for (verb, nodes) in [
            ("drain", &plan.drain),
            ("keep", &plan.keep),
            ("delete", &plan.drained),
        ] {
            actions.extend(nodes.iter().map(|node| format!("{verb} {node}")));
        }
        actions.extend(
            plan.evict
                .iter()
                .map(|pod| format!("evict {}", pod.metadata.name.as_ref().unwrap())),
        );
        let events: Vec<&str> = plan
            .notices
            .iter()
            .map(|notice| notice.message.as_str())
            .collect();
        assert_eq!(actions.join(", "), expect, "{events:?}");
        assert!(events.join("\n").contains(event), "{events:?}");
    }
}

fn spec(spec: Value) -> Value {
    json!({"spec": spec})
}

fn none() -> Value {
    json!({})
}

fn plain() -> Case {
    Case::new(&[pool("pool", 4, none())])
}

fn tainted(key: &str, effect: &str) -> Value {
    spec(json!({"taints": [{"key": key, "effect": effect}]}))
}

#[test]
fn pending_pods_get_the_cheapest_mix_of_nodes() {
    let pools = [
        pool("big", 16, spec(json!({"hourlyPrice": 1}))),
        pool("small", 2, spec(json!({"hourlyPrice": 0.2}))),
    ];
    let pending = |count, cpu| Case::new(&pools).pods("a", count, cpu, "", none());
    pending(3, "1").check("add 2 small", "Adding 2 node(s) for 3 pending pod(s)");
    pending(17, "1").check("add 1 big, add 1 small", "pool small is being added");
    pending(1, "3").check("add 1 big", "");
    pending(1, "17").check(
        "",
        "pool big: Insufficient cpu; pool small: Insufficient cpu",
    );
    pending(200, "2").check(
        "add 10 big, add 10 small",
        "pool big: maxSize 10 is reached",
    );
    let unpriced = [pool("big", 16, none()), pool("small", 2, none())];
    Case::new(&unpriced)
        .pods("a", 1, "1", "", none())
        .check("add 1 small", "");
}

#[test]
fn room_on_existing_and_upcoming_nodes_is_used_first() {
    let pending = || plain().pods("a", 8, "1", "", none());
    pending().node("n", none()).check("add 1 pool", "");
    pending()
        .node("n", none())
        .machine("p1", Phase::Joining)
        .check("", "");
    pending()
        .node("p1", tainted(crate::TAINT_UNINITIALIZED, "NoSchedule"))
        .machine("p2", Phase::Creating)
        .check("", "");
    pending()
        .node("p1", none())
        .machine("p1", Phase::Deleting)
        .check("add 2 pool", "");
    let mut with_daemon = pending();
    let template = json!({"spec": pod("d", "1", "", none()).spec});
    with_daemon.0.daemon_sets.push(Arc::new(object(
        json!({"metadata": {"name": "d"}, "spec": {"selector": {}, "template": template}}),
        none(),
    )));
    with_daemon.check("add 3 pool", "");
}

#[test]
fn the_schedulers_filters_apply_to_new_nodes() {
    let gpu =
        spec(json!({"labels": {"gpu": "yes"}, "taints": [{"key": "gpu", "effect": "NoSchedule"}]}));
    let pools = [pool("gpu", 4, gpu), pool("pool", 4, none())];
    let pending = |patch| Case::new(&pools).pods("a", 3, "0", "", spec(patch));
    pending(none()).check("add 1 pool", "");
    pending(json!({"nodeSelector": {"gpu": "yes"}}))
        .check("", "pool gpu: node(s) had untolerated taint");
    pending(json!({"nodeSelector": {"gpu": "yes"}, "tolerations": [{"operator": "Exists"}]}))
        .check("add 1 gpu", "");
    let term = json!({"topologyKey": "kubernetes.io/hostname", "labelSelector": {"matchLabels": {"app": "a"}}});
    pending(json!({"affinity": {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}})).check("add 3 pool", "");
    pending(json!({"schedulingGates": [{"name": "wait"}]})).check("", "");
    pending(json!({"schedulerName": "other"})).check("", "");
}

#[test]
fn pods_that_spread_over_zones_fill_the_nodes_of_each() {
    let zone = |name| pool(name, 4, spec(json!({"labels": {"zone": name}})));
    let spread = json!({"topologyKey": "zone", "maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule", "labelSelector": {"matchLabels": {"app": "a"}}});
    let labelled = |name| json!({"metadata": {"labels": {"zone": name}}});
    let case = Case::new(&[zone("x"), zone("y")])
        .node("n1", labelled("x"))
        .node("n2", labelled("y"));
    case.pods(
        "a",
        16,
        "1",
        "",
        spec(json!({"topologySpreadConstraints": [spread]})),
    )
    .check("add 1 x, add 1 y", "");
}

#[test]
fn a_pool_that_backs_off_yields_to_the_next() {
    let mut pools = [
        pool("cheap", 4, spec(json!({"hourlyPrice": 1}))),
        pool("dear", 4, spec(json!({"hourlyPrice": 2}))),
    ];
    pools[0].back_off("sold out", at(595));
    Case::new(&pools)
        .pods("a", 1, "1", "", none())
        .check("add 1 dear", "");
    Case::new(&pools[..1])
        .pods("a", 1, "1", "", none())
        .check("", "backing off, because sold out");
    pools[0].status.backoff.as_mut().unwrap().until = at(600);
    Case::new(&pools)
        .pods("a", 1, "1", "", none())
        .check("add 1 cheap", "");
}

#[test]
fn a_pool_of_unknown_capacity_adds_one_node_to_learn_it() {
    let unknown = |status| {
        Case::new(&[pool(
            "pool",
            0,
            json!({"spec": {"capacity": null}, "status": status}),
        )])
    };
    unknown(none())
        .pods("a", 2000, "1", "", none())
        .check("add 1 pool", "waiting for its first node");
    let observed = json!({"observedNode": {"allocatable": {"cpu": "2", "memory": "1Gi"}}});
    unknown(observed)
        .pods("a", 5, "1", "", none())
        .check("add 3 pool", "");
}

#[test]
fn pools_stay_within_their_sizes() {
    let sized = |patch| {
        Case::new(&[pool("pool", 4, spec(patch))])
            .node("p1", none())
            .node("p2", none())
    };
    sized(json!({"minSize": 4}))
        .pods("a", 16, "1", "", none())
        .check("add 2 pool", "to reach minSize");
    sized(json!({"minSize": 1})).check("drain p1", "its pool is at minSize");
    sized(none()).check("drain p1, drain p2", "underused for 1m");
    sized(json!({"scaleDownDelay": "11m"})).check("", "");
    sized(json!({"scaleDownDelay": "11m", "maxSize": 1}))
        .pods("a", 3, "1", "p1", none())
        .check("drain p2", "exceeds maxSize");
}

#[test]
fn a_node_is_consolidated_only_if_all_its_pods_can_move() {
    let with = |patch| {
        plain()
            .node("n", none())
            .node("p", none())
            .pods("a", 1, "1", "p", patch)
    };
    let evictable = |value| json!({"metadata": {"annotations": {"cluster-autoscaler.kubernetes.io/safe-to-evict": value}}});
    let volume =
        |source: &str, fields| spec(json!({"volumes": [{"name": "data", source: fields}]}));
    with(none()).check("drain p", "");
    with(none()).pods("b", 1, "1", "p", none()).check("", "");
    with(none())
        .pods("b", 4, "1", "n", none())
        .check("", "pod default/a0 fits no other node");
    with(evictable("false")).check("", "safe-to-evict=false");
    with(json!({"metadata": {"ownerReferences": null}})).check("", "has no controller");
    with(volume("emptyDir", none())).check("", "has the local volume data");
    with(volume("emptyDir", json!({"medium": "Memory"}))).check("drain p", "");
    with(object(volume("emptyDir", none()), evictable("true"))).check("drain p", "");
    with(object(
        volume("persistentVolumeClaim", json!({"claimName": "c"})),
        evictable("true"),
    ))
    .check("", "PersistentVolumeClaim");

    let mut protected = with(none());
    let budget = json!({"metadata": {"namespace": "default"}, "spec": {"selector": {"matchLabels": {"app": "a"}}}});
    protected.0.budgets.push(Arc::new(object(budget, none())));
    protected.check("", "PodDisruptionBudget");

    let mut stores = plain().node("p", none());
    let term = json!({"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": ["p"]}]});
    let data = json!({"metadata": {"name": "data"}, "spec": {"nodeAffinity": {"required": {"nodeSelectorTerms": [term]}}}});
    stores.0.volumes.push(Arc::new(object(data, none())));
    stores.check("", "holds the PersistentVolume data");

    for (node, cpu) in [("p", 0.4), ("n", 0.75)] {
        let mut busy = with(none());
        busy.1.loads.get_mut(node).unwrap().cpu = cpu;
        busy.check("", "");
    }
}

#[test]
fn a_drain_evicts_a_few_replicas_at_a_time() {
    let draining = || {
        plain()
            .node("p", tainted(TAINT_DRAINING, "NoSchedule"))
            .machine("p", Phase::Draining)
    };
    draining().check("delete p", "");
    draining()
        .pods("a", 2, "0", "p", none())
        .pods("b", 8, "0", "p", none())
        .check("evict a0, evict b0, evict b1", "");
    let starting =
        json!({"metadata": {"creationTimestamp": at(599)}, "status": {"conditions": []}});
    draining()
        .pods("a", 2, "0", "p", none())
        .pods("a-new", 1, "0", "n", starting)
        .check("", "");
    draining()
        .pods(
            "a",
            1,
            "0",
            "p",
            json!({"metadata": {"ownerReferences": null}}),
        )
        .check("keep p", "back in service");
}

#[test]
fn nodes_that_stay_not_ready_are_replaced_unless_most_are() {
    let down = json!({"status": {"conditions": [{"type": "Ready", "status": "Unknown", "lastTransitionTime": at(-600)}]}});
    let two = || {
        plain()
            .node("n", none())
            .node("p1", down.clone())
            .node("p2", down.clone())
    };
    two().check("drain p1, drain p2", "has not been Ready for 20m");
    two().node("p3", down.clone()).check("", "");
}

#[test]
fn saturation_adds_a_node_and_then_moves_load_onto_it() {
    let hot = |shares: &[(&str, u64)]| {
        let case = plain().node("n", tainted(TAINT_SATURATED, "PreferNoSchedule"));
        case.pods("a", 1, "0", "n", none())
            .pods("b", 1, "0", "n", none())
            .saturate("n", shares)
    };
    let even = [("a0", 45), ("b0", 55)];
    hot(&even).check("add 1 pool", "because n is saturated");
    hot(&even).machine("p", Phase::Joining).check("", "");
    hot(&even)
        .node("p", none())
        .check("evict b0", "for which p has room");
    hot(&[("a0", 99), ("b0", 1)]).check("", "add replicas");
    let mut brief = hot(&even);
    brief.1.loads.get_mut("n").unwrap().sustained = false;
    brief.check("", "");
}

#[test]
fn an_interrupted_node_is_drained_whatever_would_keep_it() {
    let pinned = json!({"metadata": {"annotations": {"cluster-autoscaler.kubernetes.io/safe-to-evict": "false"}}});
    let mut case = Case::new(&[pool("web", 4, spec(json!({"minSize": 1})))])
        .node("p1", none())
        .node("p2", none())
        .pods("a", 2, "1", "p1", pinned);
    case.1.interrupted.insert("p1".to_owned());
    case.check("drain p1", "about to end its instance");
    let taints = json!({"taints": [{"key": TAINT_DRAINING, "effect": "NoSchedule"}]});
    let case = case.node("p1", spec(taints)).machine("p1", Phase::Draining);
    case.check("evict a0, evict a1", "");
}
