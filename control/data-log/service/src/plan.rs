//! Compares Database objects with the data log, and decides what to write. No I/O.

use std::collections::HashMap;
use std::time::Duration;

use euston_api::time::whole_seconds;
use euston_data::names::QUOTA_BYTES;
use euston_data::{Kind, Name};
use euston_data_log::Summary;
use euston_kinds::data::{Database, DatabaseStatus, FINALIZER, READY};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;

/// The least time between two reports of one database's size or owner, and before a failed step is repeated.
const INTERVAL: SignedDuration = SignedDuration::from_secs(10);
/// After this time, a deleted object's content is deleted again.
const PURGE_LIFETIME: SignedDuration = SignedDuration::from_mins(10);
/// Writes in one pass. The rest waits for the next.
const STEPS_MAX: usize = 100;
/// A database is full if it cannot grow by one page.
const PAGE_BYTES: u64 = 4096;

/// Every default budget of a history without a quota has room for this.
const HISTORY_BYTES_MIN: u64 = 256 << 20;
/// The most that the API accepts.
const HISTORY_DAYS_MAX: u64 = 365;

/// The state of the data log, read after the objects.
pub(crate) enum Log {
    Listed(Vec<Summary>),
    /// The same, while something affects databases.
    Impaired(Vec<Summary>, Impairments),
    /// It cannot be created yet, for this reason.
    Disabled(String),
    /// It has not responded for some time.
    Unavailable,
}

#[derive(Clone, Default, PartialEq)]
pub(crate) struct Impairments {
    pub(crate) full_servers: Vec<String>,
    /// Databases of which no server has an intact copy, each with its message.
    pub(crate) damaged: HashMap<Name, String>,
}

/// A write, in order of urgency.
#[derive(Debug, PartialEq)]
pub(crate) enum Step {
    /// Delete the content of a deleted object.
    Purge(Box<Database>),
    /// Remove the finalizer.
    Release(Box<Database>),
    /// Create the object for a database that has none.
    Adopt(Kind),
    /// Replace the status.
    Report(Box<Database>, Box<DatabaseStatus>),
}

/// What earlier passes did.
#[derive(Default)]
pub(crate) struct History {
    /// The UIDs of objects whose content was deleted.
    purged: HashMap<String, Timestamp>,
    reported: HashMap<Name, Timestamp>,
    failed: HashMap<Name, Timestamp>,
}

impl History {
    pub(crate) fn record(&mut self, name: Name, step: &Step, succeeded: bool, now: Timestamp) {
        match step {
            _ if !succeeded => drop(self.failed.insert(name, now)),
            Step::Purge(object) => self
                .purged
                .extend(object.metadata.uid.clone().zip(Some(now))),
            Step::Report(..) => drop(self.reported.insert(name, now)),
            Step::Release(_) | Step::Adopt(_) => {}
        }
    }

    /// Forgets what no longer matters.
    pub(crate) fn prune(&mut self, now: Timestamp) {
        self.purged
            .retain(|_, at| now.duration_since(*at).abs() < PURGE_LIFETIME);
        for times in [&mut self.reported, &mut self.failed] {
            times.retain(|_, at| now.duration_since(*at).abs() < INTERVAL);
        }
    }

    /// Whether a step may become due only because time passes.
    pub(crate) fn delays_steps(&self) -> bool {
        !(self.reported.is_empty() && self.failed.is_empty())
    }
}

/// Whether the object was deleted and waits for the deletion of its content.
pub(crate) fn needs_purge(object: &Database) -> bool {
    let mut finalizers = object.metadata.finalizers.iter().flatten();
    object.metadata.deletion_timestamp.is_some() && finalizers.any(|name| name == FINALIZER)
}

/// Gives an adopted object limits that cover the existing history, because the former object's limits are unknown.
pub(crate) fn keep_history(object: &mut Database, age: Duration, bytes: u64) {
    let days = age.as_secs().div_ceil(86_400).min(HISTORY_DAYS_MAX);
    let time =
        (age > object.history_duration()).then(|| ("euston.dev/history", format!("{days}d")));
    let size = (bytes > HISTORY_BYTES_MIN).then(|| {
        (
            "euston.dev/history-size",
            format!("{}Gi", bytes.div_ceil(1 << 30)),
        )
    });
    for (key, value) in time.into_iter().chain(size) {
        object
            .metadata
            .annotations
            .get_or_insert_default()
            .insert(key.to_owned(), value);
    }
}

pub(crate) fn data_lost(name: &Name) -> String {
    format!(
        "the database {name} had data that the servers no longer have; restore a backup, or start it empty with `euston db delete -n {} {}`",
        name.namespace(),
        name.name()
    )
}

/// The most urgent steps, in that order. `quota` returns the limit of a namespace.
pub(crate) fn steps(
    objects: impl Iterator<Item = Database>,
    log: &Log,
    quota: impl Fn(&str) -> Option<u64>,
    history: &History,
    now: Timestamp,
) -> Vec<(Name, Step)> {
    let summaries = match log {
        Log::Listed(summaries) | Log::Impaired(summaries, _) => &summaries[..],
        Log::Disabled(_) | Log::Unavailable => &[],
    };
    let mut used: HashMap<&str, u64> = HashMap::new();
    for summary in summaries {
        let bytes = used.entry(summary.name.namespace()).or_default();
        *bytes = bytes.saturating_add(summary.size);
    }
    used.retain(|namespace, bytes| is_full(*bytes, quota(namespace)));
    let mut unclaimed: HashMap<_, _> = summaries.iter().map(|one| (&one.name, one)).collect();
    let mut steps = Vec::new();
    let mut add = |name: Name, step| {
        if !history.failed.contains_key(&name) {
            steps.push((name, step));
        }
        if steps.len() == 2 * STEPS_MAX {
            keep_most_urgent(&mut steps);
        }
    };
    for object in objects {
        let object = &object;
        let meta = &object.metadata;
        let [namespace, name] =
            [&meta.namespace, &meta.name].map(|text| text.as_deref().unwrap_or_default());
        let Ok(name) = Name::new(namespace, name) else {
            continue;
        };
        let summary = unclaimed.remove(&name);
        let step = if meta.deletion_timestamp.is_some() {
            deletion(object, log, summary, history)
        } else {
            let readiness = readiness(&name, object, log, summary, used.contains_key(namespace));
            let status = status(object, summary, readiness, now);
            let is_due = !history.reported.contains_key(&name) || is_urgent(object, &status);
            (is_due && object.status.as_ref() != Some(&status))
                .then(|| Step::Report(Box::new(object.clone()), Box::new(status)))
        };
        if let Some(step) = step {
            add(name, step);
        }
    }
    for orphan in unclaimed.into_values() {
        add(orphan.name.clone(), Step::Adopt(orphan.kind));
    }
    keep_most_urgent(&mut steps);
    steps
}

fn keep_most_urgent(steps: &mut Vec<(Name, Step)>) {
    // Among routine reports, the object that was written longest ago is first, so that none starves.
    steps.sort_by_key(|(_, step)| match step {
        Step::Purge(_) | Step::Release(_) | Step::Adopt(_) => (0, 0),
        Step::Report(object, status) if is_urgent(object, status) => (1, 0),
        Step::Report(object, _) => {
            let version = object.metadata.resource_version.as_deref();
            (
                2,
                version.and_then(|text| text.parse().ok()).unwrap_or(0_u64),
            )
        }
    });
    steps.truncate(STEPS_MAX);
}

/// The finalizer stays until a later pass finds no content: a pod that was admitted just before the deletion may still create it.
fn deletion(
    object: &Database,
    log: &Log,
    summary: Option<&Summary>,
    history: &History,
) -> Option<Step> {
    if !needs_purge(object) || matches!(log, Log::Unavailable) {
        return None;
    }
    let uid = object.metadata.uid.as_ref();
    Some(
        match uid.is_some_and(|uid| history.purged.contains_key(uid)) && summary.is_none() {
            true => Step::Release(Box::new(object.clone())),
            false => Step::Purge(Box::new(object.clone())),
        },
    )
}

fn is_full(bytes: u64, bytes_max: Option<u64>) -> bool {
    bytes_max.is_some_and(|max| bytes.saturating_add(PAGE_BYTES) > max)
}

/// The reason and the message if the database is not ready.
fn readiness(
    name: &Name,
    object: &Database,
    log: &Log,
    summary: Option<&Summary>,
    is_namespace_full: bool,
) -> Result<(), (&'static str, String)> {
    Err(match (log, summary) {
        (Log::Unavailable, _) => (
            "NoQuorum",
            "a majority of the servers' data logs is unavailable".to_owned(),
        ),
        (_, None) if object.size() > 0 => ("DataLost", data_lost(name)),
        (Log::Disabled(why), _) => ("Disabled", why.clone()),
        (Log::Impaired(_, by), _) if let Some(why) = by.damaged.get(name) => {
            ("Damaged", why.clone())
        }
        (_, Some(found)) if found.kind != object.data_kind() => (
            "TypeMismatch",
            format!("the stored content has the type {:?}", found.kind),
        ),
        (_, Some(found)) if is_full(found.size, object.bytes_max()) => {
            ("Full", "the database has reached spec.maxSize".to_owned())
        }
        (Log::Impaired(_, by), _) if !by.full_servers.is_empty() => (
            "Full",
            format!(
                "no database can grow until there is more free disk space on {}",
                by.full_servers.join(", ")
            ),
        ),
        _ if is_namespace_full => (
            "Full",
            format!("the namespace has reached its ResourceQuota for {QUOTA_BYTES}"),
        ),
        _ => return Ok(()),
    })
}

fn status(
    object: &Database,
    summary: Option<&Summary>,
    readiness: Result<(), (&'static str, String)>,
    now: Timestamp,
) -> DatabaseStatus {
    let (status, (reason, message)) = match readiness {
        Ok(()) => ("True", ("Available", String::new())),
        Err(problem) => ("False", problem),
    };
    let unchanged = object.ready().filter(|old| old.status == status);
    let ready = Condition {
        type_: READY.to_owned(),
        status: status.to_owned(),
        reason: reason.to_owned(),
        message,
        observed_generation: object.metadata.generation,
        last_transition_time: unchanged.map_or_else(
            || whole_seconds(now),
            |old| old.last_transition_time.clone(),
        ),
    };
    // Without a summary the last size stays, as the evidence that there was data.
    let size = summary.map_or(object.size(), |summary| summary.size);
    DatabaseStatus {
        conditions: Some(vec![ready]),
        owner: summary.and_then(|summary| summary.owner.clone()),
        size: Some(size.try_into().unwrap_or(i64::MAX)),
    }
}

/// A changed condition, and a database's first data, are reported without delay.
fn is_urgent(object: &Database, status: &DatabaseStatus) -> bool {
    object.ready() != status.conditions.iter().flatten().next()
        || (object.size() == 0 && status.size != Some(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name() -> Name {
        Name::new("team", "shop.default").unwrap()
    }

    fn listed(size: u64) -> Log {
        Log::Listed(vec![Summary {
            name: name(),
            kind: Kind::SQLite,
            size,
            version: 1,
            epoch: 1,
            owner: Some("n1".to_owned()),
        }])
    }

    /// One object, and the controller's memory.
    struct World {
        object: Database,
        history: History,
        quota: Option<u64>,
        now: Timestamp,
    }

    impl World {
        fn new() -> Self {
            let mut object = Database::new(&name(), Kind::SQLite);
            object.metadata.uid = Some("u".to_owned());
            object.metadata.finalizers = Some(vec![FINALIZER.to_owned()]);
            Self {
                object,
                history: History::default(),
                quota: None,
                now: Timestamp::UNIX_EPOCH,
            }
        }

        /// Runs a pass one second later, and describes its step.
        fn pass(&mut self, log: &Log) -> String {
            self.now += SignedDuration::from_secs(1);
            let objects = [self.object.clone()].into_iter();
            self.history.prune(self.now);
            let mut steps = steps(objects, log, |_| self.quota, &self.history, self.now);
            let Some((name, step)) = steps.pop() else {
                return String::new();
            };
            assert_eq!(steps, []);
            self.history.record(name, &step, true, self.now);
            match step {
                Step::Report(_, status) => {
                    self.object.status = Some(*status);
                    format!("{} {}", self.object.readiness(), self.object.size())
                }
                Step::Purge(_) => "purge".to_owned(),
                Step::Release(_) => "release".to_owned(),
                Step::Adopt(_) => "adopt".to_owned(),
            }
        }
    }

    #[test]
    fn growth_is_reported_at_intervals_and_an_idle_database_never() {
        let mut world = World::new();
        assert_eq!(world.pass(&Log::Listed(Vec::new())), "True 0");
        assert_eq!(world.pass(&listed(1)), "True 1");
        let mut reports: Vec<_> = (2..=25).map(|size| world.pass(&listed(size))).collect();
        reports.extend((0..100).map(|_| world.pass(&listed(25))));
        reports.retain(|report| !report.is_empty());
        assert_eq!(reports, ["True 11", "True 21", "True 25"]);
    }

    #[test]
    fn conditions_are_reported_at_once_and_keep_the_last_size() {
        let mut world = World::new();
        assert_eq!(
            world.pass(&Log::Disabled("upgrade".to_owned())),
            "False (Disabled) 0"
        );
        assert_eq!(world.pass(&listed(8192)), "True 8192");
        assert_eq!(world.pass(&Log::Unavailable), "False (NoQuorum) 8192");
        assert_eq!(
            world.pass(&Log::Listed(Vec::new())),
            "False (DataLost) 8192"
        );
        assert_eq!(world.pass(&listed(8192)), "True 8192");
        world.quota = Some(10_000);
        assert_eq!(world.pass(&listed(8192)), "False (Full) 8192");
    }

    #[test]
    fn an_adopted_object_covers_the_existing_history() {
        let (mut object, day) = (World::new().object, Duration::from_secs(86_400));
        keep_history(&mut object, day, 1 << 20);
        assert_eq!(object.metadata.annotations, None);
        keep_history(&mut object, day * 59 / 2, 3 << 29);
        assert_eq!(
            (object.history_duration(), object.history_bytes()),
            (day * 30, Some(2 << 30))
        );
    }

    #[test]
    fn damage_affects_only_its_own_database() {
        for (damaged, expect) in [
            ("shop.default", "False (Damaged) 1"),
            ("bank.default", "True 1"),
        ] {
            let Log::Listed(summaries) = listed(1) else {
                unreachable!()
            };
            let by = Impairments {
                damaged: [(Name::new("team", damaged).unwrap(), String::new())].into(),
                ..Impairments::default()
            };
            assert_eq!(World::new().pass(&Log::Impaired(summaries, by)), expect);
        }
    }

    #[test]
    fn the_finalizer_stays_until_a_later_pass_finds_no_content() {
        let (mut world, empty) = (World::new(), Log::Listed(Vec::new()));
        world.object.metadata.deletion_timestamp = Some(world.now.into());
        assert_eq!(world.pass(&Log::Unavailable), "");
        assert_eq!(world.pass(&empty), "purge");
        assert_eq!(world.pass(&listed(0)), "purge");
        assert_eq!(world.pass(&Log::Unavailable), "");
        assert_eq!(world.pass(&empty), "release");
        // Another finalizer may keep the object.
        world.object.metadata.finalizers = None;
        assert_eq!(world.pass(&listed(1)), "");
    }

    #[test]
    fn a_deletion_is_first_among_any_number_of_reports() {
        let World {
            object,
            history,
            now,
            ..
        } = World::new();
        let objects = (0..5 * STEPS_MAX).map(|number| {
            let mut object = object.clone();
            object.metadata.name = Some(format!("db{number}"));
            object.metadata.deletion_timestamp = (number == 250).then(|| now.into());
            object
        });
        let steps = steps(objects, &Log::Listed(Vec::new()), |_| None, &history, now);
        assert_eq!((steps.len(), steps[0].0.name()), (STEPS_MAX, "db250"));
    }

    #[test]
    fn content_without_an_object_is_adopted_and_a_failure_delays_the_next_attempt() {
        let (mut history, now) = (History::default(), Timestamp::UNIX_EPOCH);
        let plan =
            |history: &History| steps(std::iter::empty(), &listed(1), |_| None, history, now);
        let adopt = [(name(), Step::Adopt(Kind::SQLite))];
        assert_eq!(plan(&history), adopt);
        history.record(name(), &adopt[0].1, false, now);
        assert_eq!(plan(&history), []);
        history.prune(now + INTERVAL);
        assert_eq!(plan(&history), adopt);
    }
}
