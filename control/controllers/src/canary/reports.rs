//! The latest reports of the nodes on Services with checked rollouts.
//!
//! Nothing here needs to survive a leader change: the nodes keep the counts of a check, and send them again on a new stream.

use std::collections::{HashMap, HashSet};
use std::sync::OnceLock;
use std::time::Duration;

use euston_api::canary::ServiceReport;
use euston_api::release::DELIVERIES_SUFFIX;
use euston_client::ObjectKey;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::activity::{Activity, WINDOW};
use super::first_calls::FirstCalls;
use super::verdict::Evidence;

type ByService = HashMap<ObjectKey, ServiceReport>;

#[derive(Default)]
struct Latest {
    /// The nodes whose stream is open; `None` for one that is too old to take part.
    nodes: HashMap<String, Option<ByService>>,
    /// The Services that had requests lately.
    activity: HashMap<ObjectKey, Activity>,
    pruned: Option<Instant>,
}

#[derive(Default)]
pub(crate) struct Reports {
    pub(crate) first_calls: FirstCalls,
    latest: Mutex<Latest>,
    wanted: Notify,
    wanted_since: OnceLock<Instant>,
}

impl Reports {
    /// Has the streams opened. They must run before a rollout, to show whether there is traffic.
    pub(crate) fn want(&self) {
        if self.wanted_since.set(Instant::now()).is_ok() {
            self.wanted.notify_one();
        }
    }

    pub(crate) async fn wanted(&self) {
        self.wanted.notified().await;
    }

    /// Replaces a node's reports.
    pub(crate) fn record(&self, node: &str, reports: Option<Vec<ServiceReport>>, now: Instant) {
        let latest = &mut *self.latest.lock();
        let keyed = |one: ServiceReport| (ObjectKey::new(&one.namespace, &one.name), one);
        let reports: Option<ByService> = reports.map(|all| all.into_iter().map(keyed).collect());
        for (key, report) in reports.iter().flatten() {
            if report.requests > 0 || report.has_earlier_requests {
                let activity = latest.activity.entry(key.clone());
                let activity = activity.or_insert_with(|| Activity::new(now));
                activity.record(report.requests, report.has_earlier_requests, now);
            }
        }
        latest.nodes.insert(node.to_owned(), reports);
        if latest.pruned.is_none_or(|at| now - at >= WINDOW) {
            latest.activity.retain(|_, one| now - one.last < WINDOW);
            latest.pruned = Some(now);
        }
    }

    pub(crate) fn remove_node(&self, node: &str) {
        self.latest.lock().nodes.remove(node);
        self.first_calls.remove_node(node);
    }

    pub(crate) fn forget_activity(&self, services: &[ObjectKey]) {
        let mut latest = self.latest.lock();
        for service in services {
            latest.activity.remove(service);
        }
    }

    /// Sums the reports on the check `id` of a workload with these Services, for requests and for deliveries.
    /// `ready` names the nodes that should report.
    pub(crate) fn evidence(
        &self,
        id: &str,
        services: &[ObjectKey],
        ready: &HashSet<String>,
        now: Instant,
    ) -> [Evidence; 2] {
        let latest = self.latest.lock();
        let since = self.wanted_since.get();
        let mut evidence = Evidence {
            is_complete: services.is_empty() || ready.iter().all(|n| latest.nodes.contains_key(n)),
            listened: since.map_or(Duration::ZERO, |since| now - *since),
            ..Evidence::default()
        };
        for service in services {
            let mut is_active = false;
            for reports in latest.nodes.values().flatten() {
                let report = reports.get(service);
                is_active |= report.is_some_and(|report| report.requests > 0);
                let check = report.and_then(|report| report.check.as_ref());
                match check.filter(|check| check.id == id) {
                    Some(check) => evidence.add(check),
                    None => evidence.is_complete = false,
                }
            }
            let activity = latest.activity.get(service);
            evidence.has_traffic |= activity.is_some_and(|one| one.has_traffic(is_active, now));
        }
        let mut deliveries = Evidence {
            has_traffic: evidence.has_traffic,
            is_complete: evidence.is_complete,
            listened: evidence.listened,
            cause: evidence.cause.clone(),
            ..Evidence::default()
        };
        for service in services {
            let key = ObjectKey::new(
                &service.namespace,
                &format!("{}{DELIVERIES_SUFFIX}", service.name),
            );
            let checks = latest
                .nodes
                .values()
                .flatten()
                .filter_map(|reports| reports.get(&key)?.check.as_ref());
            checks
                .filter(|check| check.id == id)
                .for_each(|check| deliveries.add(check));
        }
        [evidence, deliveries]
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn evidence_is_complete_when_every_node_that_can_has_reported_this_check() {
        let (reports, now) = (Reports::default(), Instant::now());
        let report = |node: &str, id: &str| {
            let check = json!({"id": id, "routed": 4, "old": {"requests": 3}, "new": {"requests": 1, "failures": 1}});
            let all = json!([{"namespace": "shop", "name": "web", "requests": 4, "check": check}]);
            reports.record(node, serde_json::from_value(all).unwrap(), now);
        };
        let ready = ["n1", "n2", "old"].map(String::from).into();
        let seen = || {
            let [all, _] = reports.evidence("b/2", &[ObjectKey::new("shop", "web")], &ready, now);
            (all.is_complete, all.new.failures, all.has_traffic)
        };
        reports.record("old", None, now);
        report("n1", "b/2");
        assert_eq!(seen(), (false, 1, false));
        report("n2", "a/1");
        assert_eq!(seen(), (false, 1, true));
        report("n2", "b/2");
        assert_eq!(seen(), (true, 2, true));
        reports.remove_node("n1");
        assert_eq!(seen(), (false, 1, true));
    }
}
