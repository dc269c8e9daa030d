use std::sync::Arc;

use super::*;
use crate::cycle::{Decision, Scheduler};
use crate::default_plugins;
use crate::node::NodeFacts;
use euston_client::ObjectKey;
use k8s_openapi::api::core::v1::Node;
use serde_json::{Value, json};

/// The total scores of all feasible nodes, computed without rankings.
fn totals(pod: &PodInfo, cache: &mut Cache) -> HashMap<usize, i64> {
    cache.look_around(pod);
    let scheduler = Scheduler::new(default_plugins(), 0);
    let (plugins, nodes) = (&scheduler.plugins, cache.nodes());
    let views = scheduler.views(pod, cache);
    let suits = |node: &NodeInfo| {
        let mut reasons = Vec::new();
        let filters = plugins.filters.iter().filter(|f| f.applies(pod));
        filters.for_each(|filter| filter.filter(pod, node, &mut reasons));
        views
            .iter()
            .for_each(|(_, view)| view.filter(node, &[], &mut reasons));
        reasons.is_empty()
    };
    let suitable: Vec<usize> = (0..nodes.len()).filter(|at| suits(&nodes[*at])).collect();
    let mut totals: HashMap<usize, i64> = suitable.iter().map(|at| (*at, 0)).collect();
    let mut add = |weight: &i64, scores: Vec<i64>| {
        for (at, score) in suitable.iter().zip(scores) {
            *totals.get_mut(at).unwrap() += score * weight;
        }
    };
    for (weight, view) in &views {
        let scores = suitable.iter().map(|at| view.score(&nodes[*at]));
        let mut scores: Vec<i64> = scores.collect();
        view.normalize(&mut scores);
        add(weight, scores);
    }
    for (weight, plugin) in plugins.scores.iter().filter(|(_, p)| p.applies(pod)) {
        let scores = suitable.iter().map(|at| plugin.score(pod, &nodes[*at]));
        let mut scores: Vec<i64> = scores.collect();
        plugin.scale().read_all(&mut scores);
        add(weight, scores);
    }
    totals
}

/// The CPU request and inter-pod constraints of each workload.
const SORTS: [(&str, &str); 7] = [
    ("100m", "{}"),
    ("250m", "{}"),
    ("0", "{}"),
    ("900m", "{}"),
    (
        "100m",
        r#"{"topologySpreadConstraints": [{"maxSkew": 1, "topologyKey": "zone", "whenUnsatisfiable": "DoNotSchedule",
            "labelSelector": {"matchLabels": {"app": "4"}}}]}"#,
    ),
    (
        "100m",
        r#"{"affinity": {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [
            {"topologyKey": "host", "labelSelector": {"matchLabels": {"app": "5"}}}]}}}"#,
    ),
    (
        "0",
        r#"{"topologySpreadConstraints": [{"maxSkew": 2, "topologyKey": "zone", "whenUnsatisfiable": "ScheduleAnyway",
            "labelSelector": {"matchLabels": {"app": "6"}}}],
            "affinity": {"podAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": [{"weight": 9,
            "podAffinityTerm": {"topologyKey": "zone", "labelSelector": {"matchLabels": {"app": "0"}}}}]}}}"#,
    ),
];

/// One node in `rare` has a given workload's image.
fn set_node(cache: &mut Cache, random: &mut Random, name: usize, rare: usize) {
    let effect = ["NoSchedule", "PreferNoSchedule", "PreferNoSchedule"][random.below(3)];
    let taints: Vec<Value> = (0..random.below(8).saturating_sub(5))
        .map(|key| json!({"key": key.to_string(), "effect": effect}))
        .collect();
    let image = format!("app:v{}", random.below(2 * rare));
    let node: Node = serde_json::from_value(json!({
        "metadata": {"name": format!("n{name}"), "labels": {
            "host": name.to_string(), "zone": random.below(4).to_string(),
        }},
        "spec": {"taints": taints, "unschedulable": random.one_in(9)},
        "status": {
            "allocatable": {"cpu": (1 + random.below(4)).to_string(), "memory": "4Gi", "pods": "12"},
            "images": [{"names": [image]}],
        },
    }))
    .unwrap();
    cache.set_node(NodeFacts::new(&node));
}

/// Randomly adds and removes pods of several workloads and changes nodes. Checks that every
/// decision picks a best node.
fn story(seed: u64, nodes_max: usize, rare: usize) {
    let mut random = Random::new(seed);
    let (mut cache, mut scheduler) = (Cache::new(), Scheduler::new(default_plugins(), seed));
    let nodes = 1 + random.below(nodes_max);
    (0..nodes).for_each(|name| set_node(&mut cache, &mut random, name, rare));
    let mut placed: Vec<ObjectKey> = Vec::new();
    for step in 0..250 {
        match random.below(12) {
            0 if !placed.is_empty() => {
                let gone = placed.swap_remove(random.below(placed.len()));
                cache.remove_pod(&gone);
            }
            1 => {
                let name = random.below(nodes + 2);
                set_node(&mut cache, &mut random, name, rare);
            }
            2 if random.one_in(4) => {
                let name = format!("n{}", random.below(nodes));
                cache.remove_node(&name);
            }
            _ => {}
        }
        let workload = random.below(SORTS.len());
        let (cpu, spec) = SORTS[workload];
        let mut spec: Value = serde_json::from_str(spec).unwrap();
        spec["containers"] = json!([{"name": "c", "resources": {"requests": {"cpu": cpu}}}]);
        let meta = json!({"name": format!("p{step}"), "namespace": "default", "uid": "u", "labels": {"app": workload.to_string()}});
        let pod = serde_json::from_value(json!({"metadata": meta, "spec": spec})).unwrap();
        let mut pod = PodInfo::new(&pod);
        pod.owner = (workload != 3).then(|| format!("rs-{workload}").into());
        pod.images = vec![format!("app:v{}", workload % 2)];
        let totals = totals(&pod, &mut cache);
        let best = totals.values().max();
        match scheduler.decide(&pod, &mut cache) {
            Decision::Node(at) => {
                assert_eq!(totals.get(&at), best, "seed {seed}, step {step}");
                let name = Arc::clone(&cache.nodes()[at].facts.name);
                placed.push(pod.key.clone());
                cache.assume(Arc::new(pod), &name);
            }
            Decision::None(why) => {
                assert_eq!(best, None, "seed {seed}, step {step}");
                let fresh = Scheduler::new(default_plugins(), 0).decide(&pod, &mut cache);
                let Decision::None(fresh) = fresh else {
                    panic!("seed {seed}, step {step}: a node was found after all");
                };
                assert_eq!(why.message(), fresh.message(), "seed {seed}, step {step}");
            }
        }
    }
    assert!(
        !scheduler.rankings.of_workloads.all.is_empty(),
        "seed {seed}: nothing was ranked"
    );
}

#[test]
fn the_best_of_all_nodes_is_found_whatever_happens_between_decisions() {
    (0..12).for_each(|seed| story(seed, 40, 1));
    // Workloads with few home nodes. Stay below 100 nodes, above which a scan only takes a sample.
    (12..20).for_each(|seed| story(seed, 98, 20));
}
