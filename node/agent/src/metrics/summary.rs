//! `/stats/summary` in the kubelet's format (`k8s.io/kubelet/pkg/apis/stats/v1alpha1`), where it
//! applies: a Wasm pod has no network interfaces, and its files are measured only if it has limits.

use super::machine::MachineMetrics;
use super::{PodMetrics, since};
use euston_sandbox::Recent;
use k8s_openapi::jiff::Timestamp;
use serde::Serialize;
use std::time::Duration;

#[derive(Serialize)]
pub(crate) struct Summary<'a> {
    node: NodeStats<'a>,
    pods: Vec<PodStats<'a>>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct NodeStats<'a> {
    node_name: &'a str,
    start_time: Timestamp,
    cpu: Cpu,
    memory: Memory,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct PodStats<'a> {
    pod_ref: PodRef<'a>,
    start_time: Option<Timestamp>,
    containers: Vec<ContainerStats<'a>>,
    cpu: Cpu,
    memory: Memory,
}

#[derive(Serialize)]
struct PodRef<'a> {
    name: &'a str,
    namespace: &'a str,
    uid: &'a str,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ContainerStats<'a> {
    name: &'a str,
    start_time: Timestamp,
    cpu: Cpu,
    memory: Memory,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Cpu {
    time: Timestamp,
    usage_nano_cores: u64,
    usage_core_nano_seconds: u64,
    /// Euston's extension: the window over which `usageNanoCores` is averaged.
    window_nano_seconds: u64,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Memory {
    time: Timestamp,
    #[serde(skip_serializing_if = "Option::is_none")]
    available_bytes: Option<u64>,
    usage_bytes: u64,
    working_set_bytes: u64,
}

impl Cpu {
    fn new(now: Timestamp, total: Duration, recent: &Recent) -> Self {
        Self {
            time: now,
            usage_nano_cores: recent.nano_cores(),
            usage_core_nano_seconds: nanos(total),
            window_nano_seconds: nanos(recent.window),
        }
    }
}

impl Memory {
    fn new(now: Timestamp, now_bytes: u64, recent_bytes: u64) -> Self {
        Self {
            time: now,
            available_bytes: None,
            usage_bytes: now_bytes,
            working_set_bytes: recent_bytes,
        }
    }
}

fn nanos(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}

impl<'a> Summary<'a> {
    pub(crate) fn new(
        node_name: &'a str,
        machine: &MachineMetrics,
        pods: &'a [PodMetrics],
        now: Timestamp,
    ) -> Self {
        let used = machine.memory_bytes;
        Self {
            node: NodeStats {
                node_name,
                start_time: since(now, machine.age),
                cpu: Cpu::new(now, machine.cpu_time, &machine.recent),
                memory: Memory {
                    available_bytes: Some(machine.available_bytes),
                    ..Memory::new(now, used, used)
                },
            },
            pods: pods.iter().map(|pod| PodStats::new(pod, now)).collect(),
        }
    }
}

impl<'a> PodStats<'a> {
    fn new(pod: &'a PodMetrics, now: Timestamp) -> Self {
        let mut sum = Recent::default();
        let (mut cpu_time, mut memory_bytes) = (Duration::ZERO, 0);
        let mut rate = 0;
        for (_, usage) in &pod.containers {
            cpu_time += usage.cpu_time;
            memory_bytes += usage.memory_bytes;
            rate += usage.recent.nano_cores();
            sum.window = sum.window.max(usage.recent.window);
            sum.memory_bytes += usage.recent.memory_bytes;
        }
        let containers = pod.containers.iter().map(|(name, usage)| ContainerStats {
            name,
            start_time: since(now, usage.age),
            cpu: Cpu::new(now, usage.cpu_time, &usage.recent),
            memory: Memory::new(now, usage.memory_bytes, usage.recent.memory_bytes),
        });
        Self {
            pod_ref: PodRef {
                name: &pod.name,
                namespace: &pod.namespace,
                uid: &pod.uid,
            },
            start_time: pod.started,
            containers: containers.collect(),
            cpu: Cpu {
                // Containers that started at different times have windows of their own.
                usage_nano_cores: rate,
                ..Cpu::new(now, cpu_time, &sum)
            },
            memory: Memory::new(now, memory_bytes, sum.memory_bytes),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics::samples;

    #[test]
    fn the_form_is_the_kubelets() {
        let mut pod = samples::pod();
        let (_, usage) = pod.containers[0].clone();
        pod.containers.push(("side".into(), usage));
        let pods = [pod];
        let summary = Summary::new("n1", &MachineMetrics::default(), &pods, samples::now());
        let json = serde_json::to_value(&summary).unwrap();
        assert_eq!(json["node"]["nodeName"], "n1");
        let pod = &json["pods"][0];
        assert_eq!(pod["podRef"]["namespace"], "shop");
        assert_eq!(pod["cpu"]["usageNanoCores"], 100_000_000);
        assert_eq!(pod["cpu"]["usageCoreNanoSeconds"], 6_000_000_000_u64);
        assert_eq!(pod["memory"]["workingSetBytes"], 4 << 20);
        let container = &pod["containers"][1];
        assert_eq!(container["name"], "side");
        assert_eq!(container["startTime"], "2026-01-02T03:04:20Z");
        assert_eq!(container["cpu"]["usageNanoCores"], 50_000_000);
        assert_eq!(container["cpu"]["windowNanoSeconds"], 10_000_000_000_u64);
        assert_eq!(container["memory"]["workingSetBytes"], 2 << 20);
    }
}
