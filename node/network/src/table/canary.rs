//! A node's part of a rollout check (`euston_api::canary`): it sends a share of a Service's requests to the canary, and counts
//! the outcomes on both sides.
//!
//! The share shrinks with each failure, so the harm is bounded even while no controller can end the check.

use super::{CallClass, Endpoint, ServiceTable};
use crate::body::{Body, is_shed};
use crate::error::failure_status;
use crate::event::{is_not_started, run_time};
use crate::handler::Undelivered;
use crate::message::effective_status;
use euston_api::canary::CheckReport;
use http::{Response, StatusCode};
use parking_lot::{Mutex, MutexGuard};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The canary gets at most one request in this many. The old pods get the first ones, as a baseline.
const SHARE: u64 = 4;
/// The Service's requests per failure of the canary, after the first. This keeps its failures under 5 % from the 21st request on.
const REQUESTS_PER_FAILURE: u64 = 40;
/// The same for event deliveries, which are fewer, and whose events are kept.
const DELIVERIES_PER_FAILURE: u64 = 8;
/// A delivery has failed if it takes this many times as long as the old pods' slowest, plus a margin for a cold start.
const SLOWDOWN_MAX: u32 = 3;
const SLOWDOWN_MARGIN: Duration = Duration::from_millis(500);
/// A request whose client leaves after this long has failed. An earlier departure says nothing about the pod.
const ABANDONED_AFTER: Duration = Duration::from_millis(500);
/// This many failures are reported immediately. They suffice for a verdict, and later ones would only add load.
const URGENT_FAILURES: u64 = 8;
/// The cause ends up in an annotation, a condition and an event.
pub(super) const CAUSE_BYTES_MAX: usize = 600;

#[derive(Debug, Default)]
struct Tally {
    report: CheckReport,
    /// The number of the last request that went to the canary.
    last: u64,
    /// Requests that the old pods have shed, and that are not in `report`.
    old_shed: u64,
    has_canary_shed: bool,
    /// Of the deliveries that the old pods have completed.
    slowest: Option<Duration>,
}

impl Tally {
    /// Whether a request has failed; `None` if it does not count.
    fn judge(
        &mut self,
        class: CallClass,
        is_canary: bool,
        response: &Response<Body>,
    ) -> Option<bool> {
        let (is_job, status) = (class == CallClass::Job, effective_status(response));
        if is_job && is_not_started(response) {
            return None;
        }
        if is_shed(response) || is_job && status == StatusCode::TOO_MANY_REQUESTS {
            self.shed(is_canary);
            return is_canary.then_some(true);
        }
        if !is_job || !is_canary {
            self.slowest = self.slowest.max(run_time(response));
            return Some(class.is_failure(status));
        }
        let cause = match run_time(response).zip(self.slowest) {
            _ if class.is_failure(status) => format!("status {status}"),
            Some((new, old)) if new > old * SLOWDOWN_MAX + SLOWDOWN_MARGIN => {
                format!("a delivery took {new:.1?}, and the old pods need at most {old:.1?}")
            }
            _ => return Some(false),
        };
        self.report.cause.get_or_insert(cause);
        Some(true)
    }

    /// Overload spares the canary, so the old pods' shed requests would excuse any of its failures. They count only if it gives
    /// the same response, which then comes from the application.
    fn shed(&mut self, is_canary: bool) {
        self.has_canary_shed |= is_canary;
        self.old_shed += u64::from(!is_canary);
        if self.has_canary_shed {
            let shed = std::mem::take(&mut self.old_shed);
            self.report.old.requests += shed;
            self.report.old.failures += shed;
        }
    }

    /// Counts a request, and decides whether the canary gets it. The canary has one request of this node at a time, so a release
    /// that hangs holds up no more than that.
    fn route(&mut self, class: CallClass, has_canary: bool) -> bool {
        let per_failure = match class {
            CallClass::Request => REQUESTS_PER_FAILURE,
            CallClass::Job => DELIVERIES_PER_FAILURE,
        };
        let report = &mut self.report;
        report.routed += 1;
        let due = (self.last + SHARE).max(SHARE + report.new.failures * per_failure);
        let is_chosen = has_canary && !report.pending && report.routed >= due;
        if is_chosen {
            (report.pending, self.last) = (true, report.routed);
        }
        is_chosen
    }
}

/// The running check of one Service. Deliveries are counted apart, or many good requests would hide their failures.
#[derive(Debug)]
pub(super) struct Check([Mutex<Tally>; 2]);

impl Check {
    /// The check with this ID: `before` if that is the same one, so that its counts continue.
    pub(super) fn continuing(id: &str, before: Option<&Arc<Self>>) -> Arc<Self> {
        let same = before.filter(|before| before.tally(CallClass::Request).report.id == id);
        same.cloned().unwrap_or_else(|| {
            Arc::new(Self(std::array::from_fn(|_| {
                let mut tally = Tally::default();
                tally.report.id = id.to_owned();
                Mutex::new(tally)
            })))
        })
    }

    fn tally(&self, class: CallClass) -> MutexGuard<'_, Tally> {
        self.0[class as usize].lock()
    }

    /// Begins a request. Returns `canary` if that is to get it.
    pub(super) fn begin(
        self: &Arc<Self>,
        class: CallClass,
        canary: Option<&Arc<Endpoint>>,
    ) -> (Option<Arc<Endpoint>>, Trial) {
        let is_canary = self.tally(class).route(class, canary.is_some());
        let trial = Trial {
            check: self.clone(),
            class,
            is_canary,
            began: Some(Instant::now()),
        };
        (canary.filter(|_| is_canary).cloned(), trial)
    }

    pub(super) fn report(&self, class: CallClass) -> CheckReport {
        self.tally(class).report.clone()
    }
}

/// A request during a check. If it is dropped unfinished, its client has left.
pub(crate) struct Trial {
    check: Arc<Check>,
    class: CallClass,
    is_canary: bool,
    /// `None` once it is finished.
    began: Option<Instant>,
}

impl Trial {
    /// A refused request is not counted, because another endpoint gets it.
    pub(crate) fn finish(
        mut self,
        outcome: &Result<Response<Body>, Undelivered>,
        table: &ServiceTable,
    ) {
        self.began = None;
        let failed = match outcome {
            Ok(response) => {
                self.check
                    .tally(self.class)
                    .judge(self.class, self.is_canary, response)
            }
            Err(Undelivered::Failed(error)) => Some(failure_status(error).is_server_error()),
            Err(Undelivered::Refused { .. }) => None,
        };
        if self.record(failed) {
            table.notify_urgent();
        }
    }

    /// Returns whether the outcome should be reported immediately.
    fn record(&self, failed: Option<bool>) -> bool {
        let report = &mut self.check.tally(self.class).report;
        report.pending &= !self.is_canary;
        let Some(failed) = failed else {
            return false;
        };
        let counts = match self.is_canary {
            true => &mut report.new,
            false => &mut report.old,
        };
        counts.requests += 1;
        counts.failures += u64::from(failed);
        self.is_canary && failed && counts.failures <= URGENT_FAILURES
    }
}

impl Drop for Trial {
    fn drop(&mut self) {
        if let Some(began) = self.began {
            self.record((began.elapsed() >= ABANDONED_AFTER).then_some(true));
        }
    }
}

impl ServiceTable {
    /// Keeps the cause of a pod's failure, if the pod is a canary and this is its first.
    pub(crate) fn note_failure(&self, pod: IpAddr, cause: &str) {
        for service in self.checked.load().iter() {
            let Some(service) = self.by_name(&service.0, &service.1) else {
                continue;
            };
            let set = service.endpoints();
            let Some(check) = set.check().filter(|_| set.is_canary(pod)) else {
                continue;
            };
            let known = &mut check.tally(CallClass::Request).report.cause;
            if known.is_none() {
                *known = Some(cause[..cause.floor_char_boundary(CAUSE_BYTES_MAX)].to_owned());
                self.notify_urgent();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::body::plain;
    use crate::table::{ActivitySampler, Scope, Tried};
    use serde_json::json;

    const OLD: &str = "10.128.0.2";
    const CANARY: &str = "10.128.0.3";

    fn table() -> ServiceTable {
        let table = ServiceTable::new("n1");
        let service = json!({"metadata": {"namespace": "shop", "name": "web"},
            "spec": {"clusterIP": "10.96.0.7", "ports": [{"port": 80}]}});
        table.apply_service(&serde_json::from_value(service).unwrap());
        table
    }

    fn publish(table: &ServiceTable, annotation: Option<&str>) {
        let endpoint = |ip: &str, ready: bool| {
            json!({"addresses": [ip], "nodeName": "n1", "targetRef": {"kind": "Pod"},
                "conditions": {"ready": ready, "serving": true}})
        };
        let annotations = annotation.map(|value| json!({(euston_api::canary::SLICE): value}));
        let slice = json!({
            "metadata": {"namespace": "shop", "name": "web-1", "annotations": annotations,
                "labels": {"kubernetes.io/service-name": "web"}},
            "addressType": "IPv4", "ports": [{"port": 8080}],
            "endpoints": [endpoint(OLD, true), endpoint(CANARY, false)],
        });
        table.apply_slice(&serde_json::from_value(slice).unwrap());
    }

    /// Whether the canary got the request, which is in flight until the trial ends.
    fn begin(table: &ServiceTable) -> (bool, Option<Trial>) {
        let web = table.by_name("shop", "web").unwrap();
        let routed = web.route(
            Some(0),
            Scope::Internal,
            None,
            &Tried::default(),
            &http::Extensions::new(),
        );
        let (endpoint, trial) = routed.unwrap();
        (endpoint.addr.ip().to_string() == CANARY, trial)
    }

    /// The numbers of the requests that the canary got, from 1.
    fn send(table: &ServiceTable, count: u64, of_canary: StatusCode) -> Vec<u64> {
        let reaches_canary = |_: &u64| {
            let (is_canary, trial) = begin(table);
            let status = if is_canary { of_canary } else { StatusCode::OK };
            if let Some(trial) = trial {
                trial.finish(&Ok(plain(status, "")), table);
            }
            is_canary
        };
        (1..=count).filter(reaches_canary).collect()
    }

    fn report(table: &ServiceTable) -> CheckReport {
        let mut reports = ActivitySampler::default().sample(table);
        reports.remove(0).check.unwrap()
    }

    #[test]
    fn only_a_running_check_sends_requests_to_an_endpoint_that_is_not_ready() {
        for (annotation, expect) in [(None, &[][..]), (Some(""), &[]), (Some("b/2"), &[4, 8])] {
            let table = table();
            publish(&table, annotation);
            assert_eq!(send(&table, 9, StatusCode::NOT_FOUND), expect);
        }
    }

    #[test]
    fn a_failing_canary_harms_under_five_percent_without_a_controller() {
        let table = table();
        publish(&table, Some("b/2"));
        let harmed = send(&table, 1000, StatusCode::INTERNAL_SERVER_ERROR);
        for (count, number) in (1..).zip(&harmed).skip(1) {
            assert!(count * 20 < *number, "{harmed:?}");
        }
        table.note_failure(OLD.parse().unwrap(), "of an old pod");
        table.note_failure(CANARY.parse().unwrap(), &"é".repeat(1000));
        publish(&table, Some("b/2"));
        let counted = report(&table);
        assert_eq!((counted.new.requests, counted.new.failures), (25, 25));
        assert_eq!((counted.old.requests, counted.old.failures), (975, 0));
        assert_eq!(counted.cause, Some("é".repeat(300)));
        publish(&table, Some("c/3"));
        assert_eq!(report(&table).routed, 0);
    }

    #[tokio::test(start_paused = true)]
    async fn a_canary_that_hangs_has_one_request_and_fails_when_its_client_leaves() {
        for (waited, failures) in [(Duration::ZERO, 0), (ABANDONED_AFTER, 1)] {
            let table = table();
            publish(&table, Some("b/2"));
            let requests: Vec<_> = (0..100).map(|_| begin(&table)).collect();
            assert_eq!(requests.iter().filter(|(is, _)| *is).count(), 1);
            tokio::time::advance(waited).await;
            drop(requests);
            let counted = report(&table);
            assert_eq!((counted.new.failures, counted.pending), (failures, false));
        }
    }

    #[test]
    fn a_report_has_the_requests_since_the_previous_one() {
        let table = table();
        let sample = |sampler: &mut ActivitySampler| {
            let reports = sampler.sample(&table).into_iter();
            let brief = reports.map(|one| (one.requests, one.has_earlier_requests));
            brief.collect::<Vec<_>>()
        };
        let mut sampler = ActivitySampler::default();
        publish(&table, None);
        send(&table, 5, StatusCode::OK);
        assert_eq!(sample(&mut sampler), []);
        publish(&table, Some(""));
        assert_eq!(sample(&mut sampler), []);
        send(&table, 3, StatusCode::OK);
        publish(&table, Some(""));
        send(&table, 4, StatusCode::OK);
        assert_eq!(sample(&mut sampler), [(7, false)]);
        assert_eq!(sample(&mut sampler), []);
        // The stream of a new leader.
        assert_eq!(sample(&mut ActivitySampler::default()), [(0, true)]);
    }

    #[test]
    fn a_delivery_fails_unless_it_succeeds_about_as_fast_as_on_the_old_pods() {
        let mut tally = Tally::default();
        for (is_canary, status, result, expect) in [
            (false, 200, "1000000", Some(false)),
            (false, 429, "1", None),
            (true, 204, "3000000", Some(false)),
            (true, 200, "4000000", Some(true)),
            (true, 302, "1", Some(true)),
            (true, 400, "1", Some(true)),
            (true, 429, "1", Some(true)),
            (true, 504, "timed-out", Some(true)),
            (true, 503, "not-started", None),
        ] {
            let response = Response::builder()
                .status(status)
                .header(&crate::event::RESULT, result);
            let response = response.body(crate::body::empty()).unwrap();
            assert_eq!(
                tally.judge(CallClass::Job, is_canary, &response),
                expect,
                "{status} {result}"
            );
        }
    }

    #[tokio::test]
    async fn requests_that_only_the_old_pods_shed_are_no_baseline() {
        let (table, check) = (ServiceTable::new("node"), Check::continuing("1", None));
        let shed = |is_canary| {
            let (_, mut trial) = check.begin(CallClass::Request, None);
            trial.is_canary = is_canary;
            trial.finish(&Ok(crate::body::shed("busy")), &table);
            let CheckReport { old, new, .. } = check.report(CallClass::Request);
            (old.requests, old.failures, new.failures)
        };
        assert_eq!(
            [false, true, false].map(shed),
            [(0, 0, 0), (1, 1, 1), (2, 2, 1)]
        );
    }
}
