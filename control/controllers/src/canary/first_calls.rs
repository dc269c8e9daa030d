//! The nodes' reports on the first calls of containers. A node sends them all again on a new stream.

use std::collections::HashMap;
use std::sync::OnceLock;
use std::time::Duration;

use euston_api::canary::Counts;
use euston_api::release::{Outcomes, REPLICA_SETS_MAX};
use euston_client::ObjectKey;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::verdict::Class;

/// Each report with its arrival.
type ByReplicaSet = HashMap<ObjectKey, (Instant, Outcomes)>;
type Handler = Box<dyn Fn(&ObjectKey) + Send + Sync>;

#[derive(Default)]
pub(crate) struct FirstCalls {
    nodes: Mutex<HashMap<String, ByReplicaSet>>,
    handler: OnceLock<Handler>,
}

impl FirstCalls {
    /// Sets what is called for each ReplicaSet that has a new report.
    pub(crate) fn on_change(&self, handler: Handler) {
        self.handler.get_or_init(|| handler);
    }

    pub(crate) fn record(&self, node: &str, reports: Vec<Outcomes>, now: Instant) {
        for report in reports {
            let key = ObjectKey::new(&report.namespace, &report.replica_set);
            let mut nodes = self.nodes.lock();
            let sets = nodes.entry(node.to_owned()).or_default();
            sets.insert(key.clone(), (now, report));
            if sets.len() > REPLICA_SETS_MAX
                && let Some((oldest, _)) = sets.iter().min_by_key(|(_, (arrived, _))| *arrived)
            {
                let oldest = oldest.clone();
                sets.remove(&oldest);
            }
            drop(nodes);
            if let Some(handler) = self.handler.get() {
                handler(&key);
            }
        }
    }

    pub(super) fn remove_node(&self, node: &str) {
        self.nodes.lock().remove(node);
    }

    /// The calls that ended within `age_max`, and the cause of a failure.
    pub(crate) fn count(
        &self,
        set: &ObjectKey,
        class: Class,
        age_max: Duration,
        now: Instant,
    ) -> (Counts, Option<String>) {
        let (mut counts, mut cause) = (Counts::default(), None);
        for (arrived, report) in self.nodes.lock().values().filter_map(|sets| sets.get(set)) {
            let calls = match class {
                Class::Requests => &report.requests,
                Class::Jobs => &report.jobs,
            };
            for (millis, has_failed) in calls {
                if Duration::from_millis(*millis) + (now - *arrived) <= age_max {
                    counts.requests += 1;
                    counts.failures += u64::from(*has_failed);
                }
            }
            cause = cause.or_else(|| report.cause.clone());
        }
        (counts, cause)
    }
}
