//! `/metrics/resource`: CPU and memory of the node, its pods and their containers, under the kubelet's names
//! (<https://kubernetes.io/docs/reference/instrumentation/node-metrics/>).

use super::machine::MachineMetrics;
use super::text::{Sample, Text};
use super::{PodMetrics, since};
use euston_sandbox::Usage;
use k8s_openapi::jiff::Timestamp;

pub(crate) fn text(
    machine: &MachineMetrics,
    pods: &[PodMetrics],
    now: Timestamp,
) -> prometheus::Result<String> {
    let at = now.as_millisecond();
    let containers = |value: fn(&Usage, Timestamp) -> f64| {
        pods.iter().flat_map(move |pod| {
            pod.containers.iter().map(move |(name, usage)| {
                let labels = [
                    ("container", name.as_str()),
                    ("namespace", pod.namespace.as_str()),
                    ("pod", pod.name.as_str()),
                ];
                Sample::new(&labels, value(usage, now))
            })
        })
    };
    let of_pods = |value: fn(&Usage) -> f64| {
        let running = pods.iter().filter(|pod| !pod.containers.is_empty());
        running.map(move |pod| {
            let labels = [
                ("namespace", pod.namespace.as_str()),
                ("pod", pod.name.as_str()),
            ];
            let sum = pod.containers.iter().map(|(_, usage)| value(usage)).sum();
            Sample::new(&labels, sum)
        })
    };
    let cpu = |usage: &Usage| usage.cpu_time.as_secs_f64();
    let memory = |usage: &Usage| usage.recent.memory_bytes as f64;
    let mut text = Text::default();
    text.counter(
        "container_cpu_usage_seconds_total",
        "Cumulative cpu time consumed by the container in core-seconds",
        at,
        containers(|usage, _| usage.cpu_time.as_secs_f64()),
    )?;
    text.gauge(
        "container_memory_working_set_bytes",
        "Current working set of the container in bytes",
        at,
        containers(|usage, _| usage.recent.memory_bytes as f64),
    )?;
    text.gauge(
        "container_start_time_seconds",
        "Start time of the container since unix epoch in seconds",
        at,
        containers(|usage, now| since(now, usage.age).as_millisecond() as f64 / 1000.0),
    )?;
    text.counter(
        "node_cpu_usage_seconds_total",
        "Cumulative cpu time consumed by the node in core-seconds",
        at,
        [Sample::new(&[], machine.cpu_time.as_secs_f64())],
    )?;
    text.gauge(
        "node_memory_working_set_bytes",
        "Current working set of the node in bytes",
        at,
        [Sample::new(&[], machine.memory_bytes as f64)],
    )?;
    text.counter(
        "pod_cpu_usage_seconds_total",
        "Cumulative cpu time consumed by the pod in core-seconds",
        at,
        of_pods(cpu),
    )?;
    text.gauge(
        "pod_memory_working_set_bytes",
        "Current working set of the pod in bytes",
        at,
        of_pods(memory),
    )?;
    text.gauge(
        "resource_scrape_error",
        "1 if there was an error while getting container metrics, 0 otherwise",
        0,
        [Sample::new(&[], 0.0)],
    )?;
    Ok(text.done())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics::samples;

    #[test]
    fn names_and_labels_are_the_kubelets() {
        let text = text(
            &MachineMetrics::default(),
            &[samples::pod()],
            samples::now(),
        )
        .unwrap();
        for line in [
            "# TYPE container_cpu_usage_seconds_total counter",
            r#"container_cpu_usage_seconds_total{container="app",namespace="shop",pod="web"} 3 1767323160000"#,
            r#"container_memory_working_set_bytes{container="app",namespace="shop",pod="web"} 2097152 1767323160000"#,
            r#"container_start_time_seconds{container="app",namespace="shop",pod="web"} 1767323060 1767323160000"#,
            r#"pod_cpu_usage_seconds_total{namespace="shop",pod="web"} 3 1767323160000"#,
            r#"pod_memory_working_set_bytes{namespace="shop",pod="web"} 2097152 1767323160000"#,
            "node_cpu_usage_seconds_total 0 1767323160000",
            "resource_scrape_error 0",
        ] {
            assert!(text.lines().any(|l| l == line), "{line}\nis not in\n{text}");
        }
    }

    #[test]
    fn a_node_without_pods_has_its_own_figures() {
        let text = text(&MachineMetrics::default(), &[], samples::now()).unwrap();
        assert!(
            !text.contains("container_") && text.contains("node_memory"),
            "{text}"
        );
    }
}
