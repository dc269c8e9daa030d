//! Records the times at which a watch shows each pod created, bound and ready.

use std::collections::HashMap;
use std::time::Instant;

use anyhow::{Context, bail};
use hdrhistogram::Histogram;
use serde::Deserialize;

#[derive(Deserialize)]
struct Event {
    #[serde(rename = "type")]
    type_: String,
    object: Object,
}

#[derive(Deserialize)]
struct Object {
    #[serde(default)]
    metadata: Name,
    #[serde(default)]
    spec: Spec,
    #[serde(default)]
    status: Status,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Name {
    name: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Spec {
    node_name: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Status {
    conditions: Vec<Condition>,
}

#[derive(Deserialize)]
struct Condition {
    #[serde(rename = "type")]
    type_: String,
    status: String,
}

struct Times {
    /// `None` if the pod was already bound when the watch first saw it, so its latency is unknown.
    created: Option<Instant>,
    bound: Option<Instant>,
    ready: Option<Instant>,
}

/// When each pod reached each stage.
#[derive(Default)]
pub struct Progress {
    pods: HashMap<String, Times>,
    pub bound: usize,
    pub ready: usize,
}

/// Latencies from the creation of pods, as seen by the watch.
pub struct Latencies {
    pub to_binding: Histogram<u64>,
    pub to_ready: Histogram<u64>,
}

impl Progress {
    pub fn created(&self) -> usize {
        self.pods.len()
    }

    /// Processes a line of the watch. Returns false if the watch must be restarted.
    pub fn take(&mut self, line: &[u8], now: Instant) -> anyhow::Result<bool> {
        let shown = || String::from_utf8_lossy(line);
        let event: Event = serde_json::from_slice(line)
            .with_context(|| format!("a watch says what cannot be read: {}", shown()))?;
        let Object {
            metadata,
            spec,
            status,
        } = event.object;
        match &*event.type_ {
            "ERROR" => return Ok(false),
            "DELETED" => bail!("pod {} was deleted", metadata.name),
            _ => {}
        }
        let is_bound = !spec.node_name.is_empty();
        let pod = self.pods.entry(metadata.name).or_insert(Times {
            created: (!is_bound).then_some(now),
            bound: None,
            ready: None,
        });
        if pod.bound.is_none() && is_bound {
            pod.bound = Some(now);
            self.bound += 1;
        }
        let mut conditions = status.conditions.iter();
        if pod.ready.is_none() && conditions.any(|c| c.type_ == "Ready" && c.status == "True") {
            pod.ready = Some(now);
            self.ready += 1;
        }
        Ok(true)
    }

    /// In microseconds.
    pub fn latencies(&self) -> anyhow::Result<Latencies> {
        let mut latencies = Latencies {
            to_binding: Histogram::new(3)?,
            to_ready: Histogram::new(3)?,
        };
        for pod in self.pods.values() {
            let Some(created) = pod.created else { continue };
            let micros = |at: Instant| u64::try_from((at - created).as_micros());
            if let Some(bound) = pod.bound {
                latencies.to_binding.record(micros(bound)?)?;
            }
            if let Some(ready) = pod.ready {
                latencies.to_ready.record(micros(ready)?)?;
            }
        }
        Ok(latencies)
    }

    /// Bindings a second, from the first to the last, and in the best second.
    pub fn bindings(&self) -> (f64, usize) {
        let mut bound: Vec<Instant> = self.pods.values().filter_map(|pod| pod.bound).collect();
        bound.sort_unstable();
        let (Some(first), Some(last)) = (bound.first(), bound.last()) else {
            return (0.0, 0);
        };
        let seconds = (*last - *first).as_secs_f64().max(0.001);
        let mut by_second: HashMap<u64, usize> = HashMap::new();
        for at in &bound {
            *by_second.entry((*at - *first).as_secs()).or_default() += 1;
        }
        let best = by_second.into_values().max();
        (bound.len() as f64 / seconds, best.unwrap_or(0))
    }
}
