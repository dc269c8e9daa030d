//! `kubectl top` reports accurate usage for busy, large and idle pods.

use euston_tests::wait::until;

use super::{Kubectl, at_hand};
use crate::cluster::Cluster;

/// A spinning pod limited to a fifth of a CPU, one that holds 64 MiB, and an idle one.
const PODS: &str = "
apiVersion: v1
kind: Pod
metadata: {name: busy, labels: {app: guests}}
spec:
  containers:
  - {name: spinner, image: 'spinner:v1', resources: {limits: {cpu: 200m}}}
---
apiVersion: v1
kind: Pod
metadata: {name: large, labels: {app: guests}}
spec:
  containers:
  - {name: memhog, image: 'memhog:v1', env: [{name: MIB, value: '64'}, {name: HOLD_SECONDS, value: '3600'}]}
---
apiVersion: v1
kind: Pod
metadata: {name: idle}
spec:
  containers:
  - {name: hello, image: 'hello:v1', ports: [{containerPort: 80}]}
";

/// Of each line: names, thousandths of a CPU, mebibytes.
fn figures(text: &str) -> Vec<(String, u64, u64)> {
    let lines = text.lines().filter_map(|line| {
        let words: Vec<&str> = line.split_whitespace().collect();
        let (memory, rest) = words.split_last()?;
        let (cpu, names) = rest.split_last()?;
        Some((
            names.join(" "),
            cpu.strip_suffix('m')?.parse().ok()?,
            memory.strip_suffix("Mi")?.parse().ok()?,
        ))
    });
    lines.collect()
}

fn top(
    kubectl: &Kubectl,
    cluster: &Cluster,
    args: &str,
) -> Result<Vec<(String, u64, u64)>, String> {
    let line = format!("top pod --no-headers {args}");
    let (success, text) = kubectl.run(cluster, "default", line.trim_end(), "");
    if success {
        Ok(figures(&text))
    } else {
        Err(text)
    }
}

#[tokio::test]
async fn kubectl_top_shows_what_pods_and_nodes_use() {
    let cluster = Cluster::start(&[]);
    cluster.push_guests(&["spinner", "memhog", "hello"]);
    for (round, kubectl) in at_hand().iter().enumerate() {
        if round == 0 {
            kubectl.expect(&cluster, "default", "apply -f -", PODS, (true, "created"));
        }
        let version = &kubectl.version;
        let shown = until(&format!("{version}: true figures"), || async {
            let shown = top(kubectl, &cluster, "")?;
            // A busy machine may give the spinner less than its limit, and never much more.
            // Just after its start, `large` has a high average from filling its memory.
            match shown.as_slice() {
                [
                    (busy, cpu, _),
                    (idle, 0..=5, 0),
                    (large, large_cpu, 64..=72),
                ] if busy == "busy"
                    && idle == "idle"
                    && large == "large"
                    && large_cpu < cpu
                    && (50..=230).contains(cpu) =>
                {
                    Ok(shown)
                }
                _ => Err(format!("{shown:?}")),
            }
        })
        .await;
        assert_eq!(shown.len(), 3);
        for (args, expect) in [
            ("--containers", "busy spinner, idle hello, large memhog"),
            ("--sort-by=cpu -l app=guests", "busy, large"),
            ("--sort-by=memory -l app=guests", "large, busy"),
            ("idle", "idle"),
            ("-A --field-selector=metadata.name=large", "default large"),
        ] {
            let shown = top(kubectl, &cluster, args).unwrap();
            let names: Vec<String> = shown.into_iter().map(|(name, ..)| name).collect();
            assert_eq!(names.join(", "), expect, "{version}: {args}");
        }
        for (line, succeeds, prints) in [
            ("top node", true, "node-1"),
            ("top node node-1 --no-headers", true, "%"),
            ("top pod nobody", false, "\"nobody\" not found"),
            (
                "get --raw /apis/metrics.k8s.io/v1beta1/namespaces/default/pods/large",
                true,
                "\"memhog\"",
            ),
            (
                "get --raw /api/v1/nodes/node-1/proxy/metrics/resource",
                true,
                "container_memory_working_set_bytes{container=\"memhog\",namespace=\"default\",pod=\"large\"} 6",
            ),
            (
                "get --raw /api/v1/nodes/node-1/proxy/metrics",
                true,
                "kubelet_pod_start_duration_seconds_count 3",
            ),
            ("auth can-i list pods.metrics.k8s.io", true, "yes"),
        ] {
            kubectl.expect(&cluster, "default", line, "", (succeeds, prints));
        }
    }
}
