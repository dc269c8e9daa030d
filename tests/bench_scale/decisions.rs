//! The scheduler alone: pods are queued, assigned, and counted on their nodes.

use std::sync::Arc;
use std::time::Instant;

use anyhow::bail;
use euston_scheduler::cycle::{Decision, Scheduler};
use euston_scheduler::queue::Queue;
use euston_scheduler::{Cache, NodeFacts, PodInfo, default_plugins};
use euston_tests::markdown::{table, thousands};
use hdrhistogram::Histogram;
use k8s_openapi::api::core::v1::{Node, Pod};
use serde::Serialize;
use serde_json::{Value, json};

/// The number of workloads whose pods are interleaved: as many as grow at once in a busy cluster.
const IN_TURNS: usize = 10;

#[derive(clap::Args)]
pub struct Args {
    /// Sizes of the cluster
    #[arg(long, value_delimiter = ',', default_values_t = [10, 100, 1_000, 5_000])]
    nodes: Vec<usize>,

    /// Pods for each of them, in Deployments of a thousand
    #[arg(long, default_value_t = 100_000, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    pods: u32,
}

/// One line of the report.
#[derive(Serialize)]
pub struct Row {
    nodes: usize,
    pods: u32,
    what: &'static str,
    per_second: f64,
    /// From the pod as the API shows it to its place on a node.
    mean_micros: f64,
    p99_micros: f64,
    /// Pods on the fullest node, less those on the emptiest.
    uneven: usize,
}

/// The rows as a table for the docs.
#[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss)] // only for display
pub fn report(rows: &[Row]) -> String {
    let rows = rows.iter().map(|row| {
        vec![
            row.what.to_owned(),
            thousands(row.nodes as u64),
            thousands(row.pods.into()),
            thousands(row.per_second.round() as u64),
            format!("{:.1} us", row.mean_micros),
            format!("{:.1} us", row.p99_micros),
            thousands(row.uneven as u64),
        ]
    });
    let head = [
        "pods",
        "nodes",
        "how many",
        "decisions a second",
        "mean",
        "p99",
        "pods on the fullest node more than on the emptiest",
    ];
    table(&head, &rows.collect::<Vec<_>>())
}

/// Measures each cluster size with each type of pod.
///
/// # Errors
/// When a pod cannot be scheduled.
pub fn measure(args: &Args) -> anyhow::Result<Vec<Row>> {
    let spread = |label: &str, otherwise: &str| {
        json!({
            "maxSkew": 1, "topologyKey": label, "whenUnsatisfiable": otherwise,
            "labelSelector": {"matchLabels": {"app": "WORKLOAD"}},
        })
    };
    let zones = spread("topology.kubernetes.io/zone", "DoNotSchedule");
    let nodes = spread("kubernetes.io/hostname", "ScheduleAnyway");
    let sorts = [
        ("of plain Deployments", json!({})),
        (
            "spread evenly over zones",
            json!({"topologySpreadConstraints": [zones]}),
        ),
        (
            "spread over zones and nodes",
            json!({"topologySpreadConstraints": [zones, nodes]}),
        ),
    ];
    let mut rows = Vec::new();
    for (what, spec) in &sorts {
        for &nodes in &args.nodes {
            eprintln!("bench-scale: {nodes} nodes, pods {what}");
            rows.push(place(nodes, args.pods, what, spec)?);
        }
    }
    Ok(rows)
}

fn node(index: usize) -> NodeFacts {
    let node = json!({
        "metadata": {"name": format!("node-{index}"), "labels": {
            "kubernetes.io/hostname": format!("node-{index}"),
            "topology.kubernetes.io/zone": format!("zone-{}", index % 3),
        }},
        // Room for all pods, also on ten nodes.
        "status": {"allocatable": {"cpu": "2000", "memory": "4Ti", "pods": "200000"}},
    });
    NodeFacts::new(&parse::<Node>(node))
}

fn parse<T: serde::de::DeserializeOwned>(value: Value) -> T {
    serde_json::from_value(value).expect("what is written here can be read")
}

/// A pod of each Deployment, to be copied.
fn templates(count: u32, spec: &Value) -> Vec<Pod> {
    let template = |workload: u32| {
        let name = format!("app-{workload}");
        let mut pod = json!({
            "metadata": {"namespace": "default", "labels": {"app": name}, "ownerReferences": [{
                "apiVersion": "apps/v1", "kind": "ReplicaSet", "name": name, "uid": name, "controller": true,
            }]},
            "spec": {"containers": [{"name": "main", "image": format!("{name}:v1"),
                "resources": {"requests": {"cpu": "100m", "memory": "64Mi"}}}]},
        });
        let text = spec.to_string().replace("WORKLOAD", &name);
        let more: Value = serde_json::from_str(&text).unwrap_or_default();
        for (key, value) in more.as_object().into_iter().flatten() {
            pod["spec"][key] = value.clone();
        }
        parse(pod)
    };
    (0..count.div_ceil(1000)).map(template).collect()
}

fn place(nodes: usize, pods: u32, what: &'static str, spec: &Value) -> anyhow::Result<Row> {
    let (mut cache, mut queue) = (Cache::new(), Queue::new());
    (0..nodes).for_each(|index| {
        cache.set_node(node(index));
    });
    let mut scheduler = Scheduler::new(default_plugins(), 1);
    let templates = templates(pods, spec);
    let mut times = Histogram::<u64>::new(3).expect("three digits are possible");
    for index in 0..pods as usize {
        // Some Deployments grow together, then the next ones do.
        let (group, within) = (index / (1000 * IN_TURNS), index % IN_TURNS);
        let workload = (group * IN_TURNS + within).min(templates.len() - 1);
        let mut pod = templates[workload].clone();
        pod.metadata.name = Some(format!("pod-{index}"));
        pod.metadata.uid = Some(format!("uid-{index}"));
        let start = Instant::now();
        queue.set(PodInfo::new(&pod), start);
        let Some(pod) = queue.pop(start) else {
            unreachable!("one was just put in");
        };
        match scheduler.decide(&pod, &mut cache) {
            Decision::Node(at) => {
                let node = Arc::clone(&cache.nodes()[at].facts.name);
                queue.remove(&pod.key);
                let placed = cache.assume(pod, &node);
                queue.happened(placed, start);
            }
            Decision::None(why) => bail!("pod {index} found no place: {}", why.message()),
        }
        let took = u64::try_from(start.elapsed().as_nanos()).unwrap_or(u64::MAX);
        times.record(took)?;
    }
    let on = |node: &euston_scheduler::NodeInfo| node.usage.pods().count();
    let counts = || cache.nodes().iter().map(on);
    Ok(Row {
        nodes,
        pods,
        what,
        per_second: 1e9 / times.mean(),
        mean_micros: times.mean() / 1000.0,
        p99_micros: times.value_at_quantile(0.99) as f64 / 1000.0,
        uneven: counts().max().unwrap_or(0) - counts().min().unwrap_or(0),
    })
}
