//! Decides whether a CronJob is due, which Jobs to delete, and its status. Does no I/O.
//!
//! Matches the observable behaviour of Kubernetes' `pkg/controller/cronjob`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use euston_api::cron::{MISSED_MAX, Schedule, time_zone, zone_of};
use euston_client::{EventType, reference};
use jiff::tz::{Offset, TimeZone};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::batch::v1::{CronJob, CronJobStatus, Job};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};

use crate::claim::controller_reference;
use crate::clock::SETBACK_SECONDS_MAX;
use crate::job::{finished, held};

/// The annotation that holds a Job's scheduled time.
const SCHEDULED: &str = "batch.kubernetes.io/cronjob-scheduled-timestamp";

/// Added to the requeue delay, so that the wall clock has reached the scheduled time on wakeup.
const MARGIN: Duration = Duration::from_millis(20);

pub(super) type PlannedEvent = (EventType, &'static str, String);

/// Applied in this order: delete Jobs, start a Job, write the status.
#[derive(Debug, Default)]
pub(super) struct Plan {
    /// Finished Jobs beyond the history limits, and running Jobs that the new one replaces.
    pub(super) delete: Vec<Arc<Job>>,
    /// The scheduled time of the Job to start.
    pub(super) start: Option<Timestamp>,
    pub(super) status: CronJobStatus,
    pub(super) next: Option<Duration>,
    pub(super) news: Vec<PlannedEvent>,
}

/// Plans a CronJob. `jobs` are all the Jobs that it owns.
pub(super) fn plan(cron: &CronJob, jobs: &[Arc<Job>], now: Timestamp) -> Plan {
    let mut plan = Plan {
        status: cron.status.clone().unwrap_or_default(),
        ..Plan::default()
    };
    take_stock(&mut plan, jobs, now);
    if cron.metadata.deletion_timestamp.is_some() {
        return plan;
    }
    thin_out(&mut plan, cron, jobs, now);
    if cron.spec.suspend != Some(true)
        && let Some((schedule, zone)) = schedule(cron, &mut plan.news)
    {
        decide(&mut plan, cron, jobs, &schedule, &zone, now);
    }
    plan
}

/// Derives the active list and the last schedule and success times from the Jobs. Each Job records
/// its scheduled time, so one that was created just before a crash is not started again.
fn take_stock(plan: &mut Plan, jobs: &[Arc<Job>], now: Timestamp) {
    let status = &mut plan.status;
    let before = status.active.take().unwrap_or_default();
    let uid = |job: &Job| job.metadata.uid.clone();
    for gone in before
        .iter()
        .filter(|b| jobs.iter().all(|job| uid(job) != b.uid))
    {
        let name = gone.name.as_deref().unwrap_or_default();
        let message = format!("Active job went missing: {name}");
        plan.news.push((EventType::Normal, "MissingJob", message));
    }
    let mut active = Vec::new();
    for job in jobs {
        let listed = before.iter().find(|listed| listed.uid == uid(job));
        let scheduled = scheduled_for(job);
        let name = job.metadata.name.as_deref().unwrap_or_default();
        let past = scheduled.filter(|time| !is_future(*time, now));
        status.last_schedule_time = status.last_schedule_time.take().max(past.map(Time));
        if let Some(end) = finished(job) {
            if listed.is_some() {
                let message = format!("Saw completed job: {name}, condition: {}", end.type_);
                plan.news
                    .push((EventType::Normal, "SawCompletedJob", message));
            }
            let done = job
                .status
                .as_ref()
                .and_then(|status| status.completion_time.clone());
            let times = status.last_successful_time.take().into_iter().chain(done);
            status.last_successful_time =
                times.max_by_key(|time| (!is_future(time.0, now), time.0));
        } else if let Some(listed) = listed {
            active.push(listed.clone());
        } else if scheduled.is_some() {
            // Only scheduled Jobs are added. A manually started Job runs alongside the schedule.
            active.push(reference(&**job));
        }
    }
    active.sort_by(|a, b| a.name.cmp(&b.name));
    status.active = Some(active).filter(|active| !active.is_empty());
}

/// Whether the clock was set back since it showed `time`.
fn is_future(time: Timestamp, now: Timestamp) -> bool {
    time.as_second() > now.as_second() + SETBACK_SECONDS_MAX
}

fn scheduled_for(job: &Job) -> Option<Timestamp> {
    let annotation = job.metadata.annotations.as_ref()?.get(SCHEDULED)?;
    annotation.parse().ok()
}

/// Deletes the oldest finished Jobs beyond the history limits.
fn thin_out(plan: &mut Plan, cron: &CronJob, jobs: &[Arc<Job>], now: Timestamp) {
    let spec = &cron.spec;
    for (type_, limit) in [
        ("Complete", spec.successful_jobs_history_limit),
        ("Failed", spec.failed_jobs_history_limit),
    ] {
        let Some(limit) = limit.and_then(|limit| usize::try_from(limit).ok()) else {
            continue;
        };
        let ended = jobs.iter().filter(|job| {
            held(job.status.as_ref(), type_).is_some() && job.metadata.deletion_timestamp.is_none()
        });
        let mut ended: Vec<&Arc<Job>> = ended.collect();
        ended.sort_by_cached_key(|job| {
            let start = job
                .status
                .as_ref()
                .and_then(|status| status.start_time.clone());
            let age = start.as_ref().map(|time| crate::clock::age(time.0, now));
            (std::cmp::Reverse(age), start, job.metadata.name.clone())
        });
        let surplus = ended.len().saturating_sub(limit);
        plan.delete.extend(ended.into_iter().take(surplus).cloned());
    }
}

/// Parses the schedule and its time zone. If either is invalid, adds a warning and returns `None`.
fn schedule(cron: &CronJob, news: &mut Vec<PlannedEvent>) -> Option<(Schedule, TimeZone)> {
    let text = &cron.spec.schedule;
    let zone = zone_of(text)
        .or(cron.spec.time_zone.as_deref())
        .unwrap_or("UTC");
    let Some(zone) = time_zone(zone) else {
        let message = format!("invalid timeZone: {zone:?}: unknown time zone {zone}");
        news.push((EventType::Warning, "UnknownTimeZone", message));
        return None;
    };
    match Schedule::parse(text) {
        Ok(schedule) => Some((schedule, zone)),
        Err(why) => {
            let message = format!("unparseable schedule: {text:?} : {why}");
            news.push((EventType::Warning, "UnparseableSchedule", message));
            None
        }
    }
}

fn decide(
    plan: &mut Plan,
    cron: &CronJob,
    jobs: &[Arc<Job>],
    schedule: &Schedule,
    zone: &TimeZone,
    now: Timestamp,
) {
    let Some(next) = schedule.next(now, zone) else {
        let message = format!(
            "invalid schedule: {} : it never matches",
            cron.spec.schedule
        );
        return plan
            .news
            .push((EventType::Warning, "InvalidSchedule", message));
    };
    plan.next = Some(Duration::try_from(next.duration_since(now)).unwrap_or_default() + MARGIN);
    let created = cron.metadata.creation_timestamp.as_ref().map(|time| time.0);
    let last = plan.status.last_schedule_time.as_ref().map(|time| time.0);
    let mut since = last.or(created).unwrap_or(now);
    if is_future(since, now) {
        // Which earlier times have run is unknown, so only one that has just come is due.
        since = now - SignedDuration::from_secs(SETBACK_SECONDS_MAX);
    }
    if let Some(seconds) = cron.spec.starting_deadline_seconds {
        let earliest = now.checked_sub(SignedDuration::from_secs(seconds));
        // A scheduled time exactly at the deadline is still on time.
        let earliest = earliest.and_then(|time| time.checked_sub(SignedDuration::from_secs(1)));
        since = since.max(earliest.unwrap_or(Timestamp::MIN));
    }
    let Some((due, missed)) = schedule.last(since, now, zone) else {
        return;
    };
    if jobs
        .iter()
        .any(|job| job.metadata.name.as_ref() == Some(&job_name(cron, due)))
    {
        // A schedule with seconds can fire several times per minute, but a minute gets only one
        // Job.
        return;
    }
    if missed > MISSED_MAX {
        let message = "too many missed start times. Set or decrease .spec.startingDeadlineSeconds or check clock skew";
        plan.news
            .push((EventType::Warning, "TooManyMissedTimes", message.to_owned()));
    }
    let active = plan.status.active.as_deref().unwrap_or_default();
    match cron.spec.concurrency_policy.as_deref() {
        Some("Forbid") if !active.is_empty() => {
            let message = "Not starting job because prior execution is running and concurrency policy is Forbid";
            // The end of the active Job triggers the next reconcile.
            return plan
                .news
                .push((EventType::Normal, "JobAlreadyActive", message.to_owned()));
        }
        Some("Replace") => {
            let runs = |job: &&Arc<Job>| active.iter().any(|a| a.uid == job.metadata.uid);
            plan.delete.extend(jobs.iter().filter(runs).cloned());
            plan.status.active = None;
        }
        _ => {}
    }
    plan.start = Some(due);
}

/// The name is derived from the scheduled minute, which prevents duplicate Jobs.
fn job_name(cron: &CronJob, due: Timestamp) -> String {
    let name = cron.metadata.name.as_deref().unwrap_or_default();
    format!("{name}-{}", due.as_second().div_euclid(60))
}

/// The Job for the scheduled time `due`.
pub(super) fn job(cron: &CronJob, due: Timestamp) -> Job {
    let template = cron.spec.job_template.clone();
    let meta = template.metadata.unwrap_or_default();
    let zone = cron
        .spec
        .time_zone
        .as_deref()
        .and_then(time_zone)
        .unwrap_or(TimeZone::UTC);
    let mut annotations: BTreeMap<String, String> = meta.annotations.unwrap_or_default();
    annotations.insert(SCHEDULED.to_owned(), written(due, &zone));
    Job {
        metadata: ObjectMeta {
            name: Some(job_name(cron, due)),
            namespace: cron.metadata.namespace.clone(),
            labels: meta.labels,
            annotations: Some(annotations),
            owner_references: Some(vec![controller_reference(cron)]),
            ..ObjectMeta::default()
        },
        spec: template.spec,
        status: None,
    }
}

/// Formats the time as RFC 3339 with the zone's offset.
fn written(due: Timestamp, zone: &TimeZone) -> String {
    let offset = zone.to_offset(due);
    // A zero offset is written as `Z`, as in Kubernetes.
    if offset == Offset::UTC {
        return due.to_string();
    }
    due.display_with_offset(offset).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn at(text: &str) -> Timestamp {
        format!("2026-03-01T{text}Z").parse().unwrap()
    }

    /// `* * * * * | policy=Forbid last=10:00:00`
    fn cron(words: &str) -> CronJob {
        let (schedule, words) = words.split_once(" | ").unwrap_or((words, ""));
        let mut spec =
            json!({ "schedule": schedule, "jobTemplate": { "spec": { "template": {} } } });
        let mut meta = json!({ "name": "c", "namespace": "ns", "uid": "c", "creationTimestamp": "2026-03-01T09:00:30Z" });
        let mut status = json!({});
        for word in words.split_whitespace() {
            let (name, value) = word.split_once('=').unwrap_or((word, ""));
            match name {
                "policy" => spec["concurrencyPolicy"] = json!(value),
                "suspend" => spec["suspend"] = json!(true),
                "leaving" => meta["deletionTimestamp"] = json!("2026-03-01T09:00:30Z"),
                "zone" => spec["timeZone"] = json!(value),
                "deadline" => {
                    spec["startingDeadlineSeconds"] = json!(value.parse::<i64>().unwrap())
                }
                "ok" => spec["successfulJobsHistoryLimit"] = json!(value.parse::<i32>().unwrap()),
                "bad" => spec["failedJobsHistoryLimit"] = json!(value.parse::<i32>().unwrap()),
                "last" => status["lastScheduleTime"] = json!(at(value)),
                "active" => {
                    let jobs = value
                        .split(',')
                        .map(|name| json!({ "name": name, "uid": name }));
                    status["active"] = Value::Array(jobs.collect());
                }
                other => panic!("{other}"),
            }
        }
        serde_json::from_value(json!({ "metadata": meta, "spec": spec, "status": status })).unwrap()
    }

    /// `a for=10:00:00 Complete=10:01:00`
    fn owned(words: &str) -> Arc<Job> {
        let mut words = words.split_whitespace();
        let name = words.next().unwrap();
        let mut job = json!({ "metadata": { "name": name, "namespace": "ns", "uid": name, "annotations": {} }, "status": {} });
        for word in words {
            let (what, time) = word.split_once('=').unwrap();
            if what == "for" {
                job["metadata"]["annotations"][SCHEDULED] = json!(at(time));
            } else {
                job["status"] = json!({ "startTime": at(time), "conditions": [{ "type": what, "status": "True" }] });
                if what == "Complete" {
                    job["status"]["completionTime"] = json!(at(time));
                }
            }
        }
        Arc::new(serde_json::from_value(job).unwrap())
    }

    /// A summary of the plan: `start=10:00 delete:a active:b next=59 Reason`.
    fn told(words: &str, jobs: &[&str], now: &str) -> String {
        let jobs: Vec<_> = jobs.iter().map(|words| owned(words)).collect();
        let plan = plan(&cron(words), &jobs, at(now));
        let mut told = Vec::new();
        told.extend(
            plan.start
                .map(|start| format!("start={}", start.strftime("%H:%M"))),
        );
        let names: Vec<_> = plan
            .delete
            .iter()
            .filter_map(|job| job.metadata.name.clone())
            .collect();
        let active: Vec<_> = plan
            .status
            .active
            .iter()
            .flatten()
            .filter_map(|job| job.name.clone())
            .collect();
        for (what, names) in [("delete", names), ("active", active)] {
            if !names.is_empty() {
                told.push(format!("{what}:{}", names.join(",")));
            }
        }
        told.extend(plan.next.map(|next| format!("next={}", next.as_secs())));
        told.extend(plan.news.iter().map(|news| news.1.to_owned()));
        told.join(" ")
    }

    #[test]
    fn a_job_starts_when_it_is_due() {
        for (words, jobs, now, expect) in [
            ("0 * * * *", &[][..], "09:30:00", "next=1800"),
            ("0 * * * *", &[], "10:00:00", "start=10:00 next=3600"),
            ("0 * * * *", &[], "10:20:00", "start=10:00 next=2400"),
            ("0 * * * *", &[], "13:20:00", "start=13:00 next=2400"),
            ("0 * * * * | last=10:00:00", &[], "10:20:00", "next=2400"),
            (
                "0 * * * * | last=10:00:00",
                &[],
                "11:00:01",
                "start=11:00 next=3599",
            ),
            // The controller crashed after creating the Job and before writing the status.
            (
                "0 * * * *",
                &["a for=10:00:00"],
                "10:20:00",
                "active:a next=2400",
            ),
            ("0 * * * *", &["a"], "10:20:00", "start=10:00 next=2400"),
            ("0 * * * * | suspend", &[], "10:20:00", ""),
            ("0 * * * * | leaving", &[], "10:20:00", ""),
            (
                "0 * * * * | deadline=600",
                &[],
                "10:10:00",
                "start=10:00 next=3000",
            ),
            ("0 * * * * | deadline=600", &[], "10:10:01", "next=2999"),
            (
                "0 * * * * | deadline=0",
                &[],
                "10:00:00",
                "start=10:00 next=3600",
            ),
            (
                "0 * * * * | deadline=9223372036854775807",
                &[],
                "10:20:00",
                "start=10:00 next=2400",
            ),
            (
                "* * * * *",
                &[],
                "20:00:00",
                "start=20:00 next=60 TooManyMissedTimes",
            ),
            (
                "* * * * * | deadline=200",
                &[],
                "20:00:00",
                "start=20:00 next=60",
            ),
            (
                "0 12 * * * | zone=Asia/Tokyo last=09:00:00",
                &[],
                "10:00:00",
                "next=61200",
            ),
            (
                "0 19 * * * | zone=Asia/Tokyo last=09:00:00",
                &[],
                "10:00:00",
                "start=10:00 next=86400",
            ),
            (
                "TZ=Asia/Tokyo 0 19 * * * | last=09:00:00",
                &[],
                "10:00:00",
                "start=10:00 next=86400",
            ),
            ("0 0 31 2 *", &[], "10:00:00", "InvalidSchedule"),
            ("0 0 0 0 0", &[], "10:00:00", "UnparseableSchedule"),
            (
                "0 * * * * | zone=Mars/Base",
                &[],
                "10:00:00",
                "UnknownTimeZone",
            ),
        ] {
            assert_eq!(told(words, jobs, now), expect, "{words} {jobs:?} {now}");
        }
    }

    #[test]
    fn who_still_runs_decides_with_the_policy() {
        let runs = &["a for=10:00:00"][..];
        for (words, jobs, now, expect) in [
            (
                "0 * * * * | policy=Allow active=a",
                runs,
                "11:00:00",
                "start=11:00 active:a next=3600",
            ),
            (
                "0 * * * * | policy=Forbid active=a",
                runs,
                "11:00:00",
                "active:a next=3600 JobAlreadyActive",
            ),
            (
                "0 * * * * | policy=Forbid active=a",
                &["a for=10:00:00 Complete=11:10:00"],
                "11:10:00",
                "start=11:00 next=3000 SawCompletedJob",
            ),
            (
                "0 * * * * | policy=Replace active=a",
                runs,
                "11:00:00",
                "start=11:00 delete:a next=3600",
            ),
            (
                "0 * * * * | policy=Replace active=a",
                runs,
                "10:30:00",
                "active:a next=1800",
            ),
            (
                "0 * * * * | policy=Forbid active=a last=10:00:00",
                &[],
                "11:00:00",
                "start=11:00 next=3600 MissingJob",
            ),
            // A manually started Job does not block a scheduled one.
            (
                "0 * * * * | policy=Forbid last=10:00:00",
                &["a"],
                "11:00:00",
                "start=11:00 next=3600",
            ),
        ] {
            assert_eq!(told(words, jobs, now), expect, "{words} {jobs:?} {now}");
        }
    }

    #[test]
    fn the_oldest_finished_jobs_go() {
        let jobs = &[
            "a Complete=09:03:00",
            "b Complete=09:01:00",
            "c Complete=09:02:00",
            "d Failed=09:04:00",
            "e Failed=09:05:00",
        ];
        for (limits, expect) in [
            ("ok=3 bad=1", "delete:d"),
            ("ok=1 bad=5", "delete:b,c"),
            ("ok=0 bad=0", "delete:b,c,a,d,e"),
            ("ok=2147483647", ""),
        ] {
            assert_eq!(
                told(&format!("0 * * * * | suspend {limits}"), jobs, "09:30:00"),
                expect,
                "{limits}"
            );
        }
        let jobs = jobs.map(owned);
        let plan = plan(&cron("0 * * * *"), &jobs, at("09:30:00"));
        assert_eq!(plan.status.last_successful_time, Some(Time(at("09:03:00"))));
    }

    #[test]
    fn a_job_is_named_after_its_moment() {
        let made = job(&cron("0 * * * * | zone=Asia/Tokyo"), at("10:00:00"));
        let meta = &made.metadata;
        assert_eq!(meta.name.as_deref(), Some("c-29539320"));
        assert_eq!(
            meta.annotations.as_ref().unwrap()[SCHEDULED],
            "2026-03-01T19:00:00+09:00"
        );
        assert_eq!(scheduled_for(&made), Some(at("10:00:00")));
        for words in ["0 * * * *", "0 * * * * | zone=Europe/London"] {
            let utc = job(&cron(words), at("10:00:00"));
            assert_eq!(
                utc.metadata.annotations.as_ref().unwrap()[SCHEDULED],
                "2026-03-01T10:00:00Z",
                "{words}"
            );
        }
    }
}
