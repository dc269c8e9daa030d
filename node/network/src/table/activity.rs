//! Reports which Services with checked rollouts have requests, so that a rollout without traffic need not wait for any.
//!
//! It samples the round-robin position, which every request advances anyway.

use super::{CallClass, Key, ServiceTable, Writer};
use ahash::AHashMap;
use euston_api::canary::ServiceReport;
use euston_api::release::DELIVERIES_SUFFIX;
use std::sync::Arc;

/// Fewer requests in a Service's whole life are not traffic, whenever they came.
const EARLIER_REQUESTS_MIN: u64 = 3;

/// The state of one stream of reports.
#[derive(Default)]
pub struct ActivitySampler {
    /// The requests of each Service at the previous sample; `None` before the first.
    before: Option<AHashMap<Key, u64>>,
}

impl ActivitySampler {
    /// The Services that have a running check, or have had requests since the previous call.
    pub fn sample(&mut self, table: &ServiceTable) -> Vec<ServiceReport> {
        let mut watched: Vec<Key> = table.writer.lock().watched.iter().cloned().collect();
        watched.sort();
        let (mut totals, mut reports) = (AHashMap::new(), Vec::new());
        for key in watched {
            let Some(service) = table.by_name(&key.0, &key.1) else {
                continue;
            };
            let set = service.endpoints();
            let (total, check) = (
                set.requests(),
                set.check().map(|check| check.report(CallClass::Request)),
            );
            let before = self.before.as_ref().and_then(|all| all.get(&key));
            let requests = total.saturating_sub(*before.unwrap_or(&total)) + set.in_flight();
            // A Service that appears later without a check was scaled to zero, or has just been annotated.
            let is_unobserved = before.is_none() && (self.before.is_none() || check.is_some());
            let has_earlier_requests = is_unobserved && total >= EARLIER_REQUESTS_MIN;
            if requests > 0 || has_earlier_requests || check.is_some() {
                reports.push(ServiceReport {
                    namespace: key.0.to_string(),
                    name: key.1.to_string(),
                    requests,
                    has_earlier_requests,
                    check,
                });
            }
            let deliveries = set.check().map(|check| check.report(CallClass::Job));
            if deliveries.as_ref().is_some_and(|report| report.routed > 0) {
                reports.push(ServiceReport {
                    namespace: key.0.to_string(),
                    name: format!("{}{DELIVERIES_SUFFIX}", key.1),
                    check: deliveries,
                    ..ServiceReport::default()
                });
            }
            totals.insert(key, total);
        }
        self.before = Some(totals);
        reports
    }
}

impl ServiceTable {
    /// Updates the lists of Services to report on. `rollout` is the annotation of the Service's slices.
    pub(super) fn note_rollout(&self, writer: &mut Writer, key: &Key, rollout: Option<&str>) {
        let is_new = match rollout {
            Some(_) => writer.watched.insert(key.clone()),
            None if writer.watched.remove(key) => false,
            None => return,
        };
        let is_checked = rollout.is_some_and(|id| !id.is_empty());
        if is_checked != self.checked.load().contains(key) {
            let mut checked = Vec::clone(&self.checked.load());
            checked.retain(|other| other != key);
            checked.extend(is_checked.then(|| key.clone()));
            self.checked.store(Arc::new(checked));
        }
        if is_new || is_checked {
            self.notify_urgent();
        }
    }
}
