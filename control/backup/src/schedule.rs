//! Scheduled backups with retention.
//!
//! The location is the only state: a backup is due when its newest archive of this cluster is an interval old. So a
//! restart neither skips nor repeats one, and servers that share a location need no coordination.

use std::time::Duration;

use anyhow::{Context, bail};
use euston_machine::describe;
use jiff::Timestamp;
use prometheus::{IntCounter, IntGauge, Registry, TextEncoder};
use tokio::sync::watch;

use crate::catalog;
use crate::encryption::{Encryptor, Identities, Recipient};
use crate::location::Location;
use crate::names::{MANUAL, Name};
use crate::s3_options::S3Options;
use crate::selection;
use crate::selection::Listed;
use crate::source::Source;
use crate::transfer;
use crate::transfer::Depth;

/// The longest time between two looks at the clock.
const CLOCK_CHECK: Duration = Duration::from_secs(30);
/// The longest pause after a failure.
const RETRY: Duration = Duration::from_secs(60);
/// The longest time that a follower leaves the leader to write a backup that is due.
const FOLLOWER_DELAY: Duration = Duration::from_secs(10 * 60);

pub struct ScheduleOptions {
    location: String,
    interval: Duration,
    keep: usize,
    s3: S3Options,
    recipients: Vec<Recipient>,
}

impl ScheduleOptions {
    /// `location` is a directory or `s3://BUCKET/PREFIX`, where the newest `keep` archives stay.
    pub fn new(
        location: String,
        interval: Duration,
        keep: usize,
        s3: S3Options,
        recipients: Vec<Recipient>,
    ) -> Self {
        Self {
            location,
            interval,
            keep,
            s3,
            recipients,
        }
    }

    /// Rejects a location that cannot work. An unreachable S3 service does not prevent a start.
    pub fn check(&self) -> anyhow::Result<()> {
        Encryptor::new(&self.recipients)?;
        let text = &self.location;
        if let Location::Directory(dir) =
            Location::new(text, &self.s3).context("cannot use --backup-to")?
            && let Some(file) = dir.ancestors().find(|path| path.is_file())
        {
            bail!(
                "cannot use --backup-to: {} is a file, not a directory",
                file.display()
            );
        }
        Ok(())
    }
}

pub struct Schedule {
    options: ScheduleOptions,
    source: Source,
    metrics: Metrics,
    status: watch::Sender<ScheduleStatus>,
}

/// The newest scheduled backup, as this server last saw it.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct ScheduleStatus {
    pub interval: Duration,
    pub newest: Option<Timestamp>,
    pub missing_volumes: usize,
    pub damaged_databases: usize,
    /// Why this server's last attempt failed.
    pub error: Option<String>,
}

struct Metrics {
    registry: Registry,
    newest: IntGauge,
    missing: IntGauge,
    damaged: IntGauge,
    failures: IntCounter,
}

impl Metrics {
    fn new() -> prometheus::Result<Self> {
        let metrics = Self {
            registry: Registry::new(),
            newest: IntGauge::new(
                "euston_backup_last_success_timestamp_seconds",
                "When the newest scheduled backup was taken; 0 if there is none.",
            )?,
            missing: IntGauge::new(
                "euston_backup_missing_volumes",
                "Volumes that the newest scheduled backup could not read.",
            )?,
            damaged: IntGauge::new(
                "euston_backup_damaged_databases",
                "Databases of which the newest scheduled backup has no intact copy.",
            )?,
            failures: IntCounter::new(
                "euston_backup_failures_total",
                "Failed attempts of this server to take a scheduled backup or to apply the retention.",
            )?,
        };
        for gauge in [&metrics.newest, &metrics.missing, &metrics.damaged] {
            metrics.registry.register(Box::new(gauge.clone()))?;
        }
        metrics
            .registry
            .register(Box::new(metrics.failures.clone()))?;
        Ok(metrics)
    }
}

impl Schedule {
    pub fn new(options: ScheduleOptions, source: Source) -> anyhow::Result<Self> {
        Ok(Self {
            status: watch::Sender::new(ScheduleStatus {
                interval: options.interval,
                ..ScheduleStatus::default()
            }),
            options,
            source,
            metrics: Metrics::new()?,
        })
    }

    pub fn metrics(&self) -> impl Fn() -> String + Send + use<> {
        let registry = self.metrics.registry.clone();
        move || {
            let text = TextEncoder::new().encode_to_string(&registry.gather());
            text.unwrap_or_default()
        }
    }

    pub fn status(&self) -> impl Fn() -> ScheduleStatus + Send + Sync + use<> {
        let status = self.status.subscribe();
        move || status.borrow().clone()
    }

    /// Runs until it is dropped.
    pub async fn run(self) {
        // Servers that start together would all find the first backup due.
        tokio::time::sleep(self.follower_delay().min(CLOCK_CHECK)).await;
        loop {
            if self.is_due() || self.has_failed() {
                let error = Box::pin(self.back_up())
                    .await
                    .err()
                    .map(|error| describe::sentence(&error));
                self.status
                    .send_modify(|status| status.error.clone_from(&error));
                if let Some(why) = error {
                    self.count_failure(&why);
                    tokio::time::sleep(self.options.interval.min(RETRY)).await;
                }
            }
            tokio::time::sleep((self.options.interval / 20).min(CLOCK_CHECK)).await;
        }
    }

    fn has_failed(&self) -> bool {
        self.status.borrow().error.is_some()
    }

    fn count_failure(&self, why: &str) {
        self.metrics.failures.inc();
        tracing::error!(
            "the scheduled backup to {} failed: {why}",
            self.options.location
        );
    }

    fn follower_delay(&self) -> Duration {
        let store = self.source.store.status();
        match store.leader == Some(store.member_id) {
            true => Duration::ZERO,
            false => (self.options.interval / 4).min(FOLLOWER_DELAY),
        }
    }

    fn is_due(&self) -> bool {
        let delay = self.follower_delay();
        let newest = self.metrics.newest.get();
        // A negative age means that the clock was set back.
        let age = u64::try_from(euston_clock::now().as_second() - newest).map(Duration::from_secs);
        newest == 0 || !age.is_ok_and(|age| age < self.options.interval.saturating_add(delay))
    }

    async fn back_up(&self) -> anyhow::Result<()> {
        let location = Location::new(&self.options.location, &self.options.s3)?;
        let is_first = self.list(&location).await?.is_empty();
        if !self.is_due() {
            return match self.has_failed() {
                true => self.apply_retention(&location).await,
                false => Ok(()),
            };
        }
        let cluster = self.source.cluster_id();
        let is_foreign = |name: &Name| name.origin != MANUAL && name.origin != cluster;
        if is_first
            && let Some(other) = catalog::list(&location, &Identities::default(), is_foreign)
                .await?
                .last()
        {
            tracing::warn!(
                "{} is a backup of another cluster ID, and is kept. If this server has lost its data, restore that archive",
                location.describe(&other.name.to_string())
            );
        }
        let recipients = &self.options.recipients;
        let name = Name {
            time: euston_clock::now(),
            origin: cluster,
            is_encrypted: !recipients.is_empty(),
        };
        let (name, chunks) = (name.to_string(), self.source.archive(true).await?);
        // Loading the snapshot would double the server's memory.
        let contents =
            transfer::store(chunks, Depth::Checksums, &location, &name, recipients).await?;
        tracing::info!(
            bytes = contents.bytes,
            "saved the backup {}",
            location.describe(&name)
        );
        for volume in contents.missing() {
            tracing::warn!("the backup {name} lacks the claim {volume}");
        }
        // Another attempt would not help, and the status has the number of such databases.
        if let Err(error) = contents.check_intact() {
            self.count_failure(&describe::sentence(&error));
        }
        self.apply_retention(&location).await
    }

    async fn apply_retention(&self, location: &Location) -> anyhow::Result<()> {
        let (all, now) = (self.list(location).await?, euston_clock::now());
        let age = |time| euston_clock::known_age(time, now);
        let (own, keep) = retention(all, self.options.keep, self.options.interval, age);
        for old in selection::expired(&own, keep) {
            let deleted = catalog::delete(location, old).await;
            deleted.with_context(|| format!("cannot delete the old backup {}", old.name))?;
        }
        location.delete_partial().await
    }

    /// This cluster's scheduled archives, by name. Records the newest that is not dated in the future.
    async fn list(&self, location: &Location) -> anyhow::Result<Vec<Listed>> {
        let cluster = self.source.cluster_id();
        let all = catalog::list(location, &Identities::default(), |name| {
            name.origin == cluster
        })
        .await?;
        let own = selection::scheduled(all.clone(), &cluster, euston_clock::now());
        let newest = own.last();
        let status = ScheduleStatus {
            interval: self.options.interval,
            newest: newest.map(|one| one.name.time),
            missing_volumes: newest.map_or(0, |one| one.missing_volumes().len()),
            damaged_databases: newest.map_or(0, |one| one.damaged_databases().len()),
            error: self.status.borrow().error.clone(),
        };
        self.metrics
            .newest
            .set(status.newest.map_or(0, Timestamp::as_second));
        self.metrics.missing.set(status.missing_volumes.try_into()?);
        self.metrics
            .damaged
            .set(status.damaged_databases.try_into()?);
        self.status.send_replace(status);
        Ok(all)
    }
}

/// The archives of known age in the order in which they were taken, and how many to keep. One that a jump of the clock has
/// caused is kept in addition, so that it displaces no other.
fn retention(
    all: Vec<Listed>,
    keep: usize,
    interval: Duration,
    age: impl Fn(Timestamp) -> Option<Duration>,
) -> (Vec<Listed>, usize) {
    let mut aged = Vec::from_iter(
        all.into_iter()
            .filter_map(|one| Some((age(one.name.time)?, one))),
    );
    aged.sort_by_key(|(age, _)| std::cmp::Reverse(*age));
    let is_early = |pair: &&[(Duration, Listed)]| {
        let (passed, dated) = (
            pair[0].0 - pair[1].0,
            pair[1].1.name.time.duration_since(pair[0].1.name.time),
        );
        passed < interval
            && dated.unsigned_abs().abs_diff(passed) > euston_clock::TOLERANCE.unsigned_abs()
    };
    let early = aged.windows(2).rev().take(keep).filter(is_early).count();
    (
        aged.into_iter().map(|(_, one)| one).collect(),
        keep.saturating_add(early),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each archive has the hour in its name and its true age in hours. Two are kept, ten hours apart.
    #[track_caller]
    fn check(archives: &[(i64, u64)], expect: &[i64]) {
        let hour = |time: Timestamp| time.as_second() / 3600;
        let listed = archives.iter().map(|(hour, _)| Listed {
            name: Name {
                time: Timestamp::from_second(hour * 3600).unwrap(),
                origin: "a".to_owned(),
                is_encrypted: false,
            },
            bytes: 0,
            cluster: None,
            missing: Default::default(),
        });
        let age = |time| {
            let found = archives.iter().find(|one| one.0 == hour(time));
            found.map(|one| Duration::from_secs(one.1 * 3600))
        };
        let (own, keep) = retention(listed.collect(), 2, Duration::from_secs(36_000), age);
        let expired = selection::expired(&own, keep).into_iter();
        assert_eq!(
            Vec::from_iter(expired.map(|one| hour(one.name.time))),
            expect
        );
    }

    #[test]
    fn an_archive_from_a_wrong_clock_displaces_none_and_expires_in_its_turn() {
        check(&[(10, 20), (20, 10), (30, 0)], &[10]);
        check(&[(10, 11), (20, 1), (900, 0)], &[]);
        check(&[(1, 0), (10, 11), (20, 1)], &[]);
        check(&[(30, 20), (40, 10), (50, 0), (900, 29)], &[30, 900]);
    }
}
