//! The defaults that follow from a project's limits. No I/O.

use std::time::Duration;

use euston_knative::eventing::DELIVERY_TIMEOUT;
use euston_project::values;

use super::workload::Workload;
use crate::developer::deploy::settings::Settings;

pub(crate) const REQUEST_TIMEOUT_DEFAULT: Duration = Duration::from_secs(600);
const GRACE_PERIOD_DEFAULT: Duration = Duration::from_secs(30);
/// A resident guest gets its stop signal this long before the end of the grace period, even during a request.
const SIGNAL_LEAD: Duration = Duration::from_secs(10);
const REQUESTS_PER_POD_DEFAULT: i32 = 70;

/// `None` leaves the cluster's default.
pub(crate) fn grace_period(
    settings: &Settings,
    workload: Workload,
    is_resident: bool,
) -> Option<Duration> {
    let has_jobs = workload == Workload::Worker
        || !settings.subjects.is_empty()
        || settings
            .events
            .iter()
            .any(|all| !all.subscriptions.is_empty() || !all.schedules.is_empty());
    if !has_jobs || !settings.defaults.grace_period_covers_jobs {
        return settings.limits.grace_period;
    }
    let mut period = settings
        .limits
        .request_timeout
        .unwrap_or(REQUEST_TIMEOUT_DEFAULT);
    if workload.socket_port().is_some() {
        // Only its delivery's timeout ends a server's job.
        let subscriptions = settings.events.iter().flat_map(|all| &all.subscriptions);
        let schedules = settings
            .schedule_annotations
            .values()
            .filter_map(|all| values::duration(all.get(DELIVERY_TIMEOUT)?).ok());
        period = subscriptions
            .filter_map(|one| one.timeout)
            .chain(schedules)
            .fold(period, Duration::max);
    } else if is_resident {
        period += SIGNAL_LEAD;
    }
    (period > GRACE_PERIOD_DEFAULT).then_some(period)
}

/// The autoscaler's target. A blocking application runs one request in each thread of each sandbox worker.
pub(crate) fn requests_per_pod(settings: &Settings) -> Option<i32> {
    let workers = settings.sandbox.workers.map(i32::from);
    let threads = settings.sandbox.threads.map(i32::from);
    let capacity = workers
        .or(threads)
        .map(|_| workers.unwrap_or(1) * threads.unwrap_or(1));
    let limit = settings
        .limits
        .requests_at_once
        .and_then(|limit| i32::try_from(limit).ok());
    let limit = limit.filter(|limit| {
        settings.defaults.target_follows_limit
            && *limit < capacity.unwrap_or(REQUESTS_PER_POD_DEFAULT)
    });
    settings
        .scaling
        .requests_per_pod
        .or(settings.scaling.max.and(limit.or(capacity)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn editions(keys: &str) -> [Settings; 2] {
        [1, 2]
            .map(|edition| Settings::example(&format!("edition = {edition}\n{keys}"), "").unwrap())
    }

    #[test]
    fn in_the_second_edition_a_job_may_finish_when_its_pod_stops() {
        let jobs = "subscriptions = [{ name = 'a', timeout = '1h' }]";
        let ticks = "schedules = [{ name = 'a', schedule = '0 4 * * *', timeout = '2h' }]";
        let (http, tcp, five) = (
            Workload::Http(80),
            Workload::Tcp(80),
            "request-timeout = '5m'",
        );
        for (workload, is_resident, limits, events, expected) in [
            (http, false, five, jobs, [30, 300]),
            (http, true, five, jobs, [30, 310]),
            (http, false, "", ticks, [30, 600]),
            (http, false, five, "", [30, 30]),
            (http, false, "request-timeout = '1s'", jobs, [30, 30]),
            (http, false, "grace-period = '5s'", jobs, [5, 5]),
            (Workload::Worker, false, five, "", [30, 300]),
            (tcp, false, "", jobs, [30, 3600]),
            (tcp, false, "", ticks, [30, 7200]),
        ] {
            let files = editions(&format!("[limits]\n{limits}\n[events]\n{events}"));
            let found = files.map(|settings| {
                grace_period(&settings, workload, is_resident).map_or(30, |one| one.as_secs())
            });
            assert_eq!(found, expected, "{workload:?} {limits} {events}");
        }
    }

    #[test]
    fn in_the_second_edition_the_target_is_at_most_the_limit() {
        for (limit, scaling, expected) in [
            (1, "max = 9", [None, Some(1)]),
            (500, "max = 9", [None, None]),
            (1, "", [None, None]),
            (1, "max = 9\nrequests-per-pod = 5", [Some(5), Some(5)]),
        ] {
            let keys =
                format!("limits.requests-at-once = {limit}\n[scaling]\nto-zero = '9s'\n{scaling}");
            assert_eq!(
                editions(&keys).each_ref().map(requests_per_pod),
                expected,
                "{keys}"
            );
        }
    }
}
