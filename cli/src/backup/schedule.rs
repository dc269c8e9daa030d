//! Scheduled backups with retention.
//!
//! The location is the only state: a backup is due when its newest archive of this cluster is an interval old. So a
//! restart neither skips nor repeats one, and servers that share a location need no coordination.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context, ensure};
use clap::Args;
use jiff::Timestamp;

use super::location::Location;
use super::names::{self, Name};
use super::s3_options::S3Options;
use super::source::Source;
use super::transfer::{self, Depth};
use crate::args::duration;
use crate::output;

/// The longest time between two looks at the wall clock.
const CLOCK_CHECK: Duration = Duration::from_secs(30);
/// The longest pause after a failure.
const RETRY: Duration = Duration::from_secs(60);
/// The longest time that a follower leaves the leader to write a backup that is due.
const FOLLOWER_DELAY: Duration = Duration::from_secs(10 * 60);

#[derive(Args, Debug, Clone)]
pub(crate) struct ScheduleOptions {
    /// Save backups on a schedule to this directory or to s3://BUCKET/PREFIX
    #[arg(long, value_name = "LOCATION")]
    pub(crate) backup_to: Option<String>,
    /// Time between scheduled backups
    #[arg(long, value_name = "DURATION", value_parser = duration, default_value = "12h", requires = "backup_to")]
    backup_interval: Duration,
    /// Number of scheduled backups to keep
    #[arg(long, value_name = "N", default_value_t = 14, requires = "backup_to",
        value_parser = clap::value_parser!(u32).range(1..))]
    backup_keep: u32,
}

impl ScheduleOptions {
    /// Rejects a location that cannot work. An unreachable S3 service does not prevent a start.
    pub(crate) fn check(&self, s3: &S3Options) -> anyhow::Result<()> {
        if let Some(text) = &self.backup_to
            && let Location::Directory(dir) =
                Location::new(text, s3).context("cannot use --backup-to")?
        {
            ensure!(
                !dir.is_file(),
                "cannot use --backup-to: {text} is a file, not a directory"
            );
        }
        Ok(())
    }
}

pub(crate) struct Schedule {
    location: String,
    interval: Duration,
    keep: usize,
    s3: S3Options,
    source: Source,
    status: Arc<Status>,
}

#[derive(Default)]
struct Status {
    /// The time of the newest archive in seconds since the Unix epoch, or 0.
    newest: AtomicI64,
    failures: AtomicU64,
}

impl Schedule {
    /// `None` without `--backup-to`.
    pub(crate) fn new(options: &ScheduleOptions, s3: &S3Options, source: Source) -> Option<Self> {
        Some(Self {
            location: options.backup_to.clone()?,
            interval: options.backup_interval,
            keep: options.backup_keep as usize,
            s3: s3.clone(),
            source,
            status: Arc::default(),
        })
    }

    pub(crate) fn metrics(&self) -> impl Fn() -> String + Send + use<> {
        let status = self.status.clone();
        move || {
            format!(
                "# HELP euston_backup_last_success_timestamp_seconds When the newest scheduled backup was taken; 0 if there is none.\n\
                 # TYPE euston_backup_last_success_timestamp_seconds gauge\n\
                 euston_backup_last_success_timestamp_seconds {}\n\
                 # HELP euston_backup_failures_total Failed attempts of this server to take a scheduled backup or to apply the retention.\n\
                 # TYPE euston_backup_failures_total counter\n\
                 euston_backup_failures_total {}\n",
                status.newest.load(Ordering::Relaxed),
                status.failures.load(Ordering::Relaxed),
            )
        }
    }

    /// Runs until it is dropped.
    pub(crate) async fn run(self) {
        // Servers that start together would all find the first backup due.
        tokio::time::sleep(self.follower_delay().min(CLOCK_CHECK)).await;
        loop {
            if self.is_due()
                && let Err(error) = Box::pin(self.back_up()).await
            {
                self.status.failures.fetch_add(1, Ordering::Relaxed);
                let why = output::sentence(&error);
                tracing::error!("the scheduled backup to {} failed: {why}", self.location);
                tokio::time::sleep(self.interval.min(RETRY)).await;
            }
            tokio::time::sleep((self.interval / 20).min(CLOCK_CHECK)).await;
        }
    }

    fn follower_delay(&self) -> Duration {
        let store = self.source.store.status();
        match store.leader == Some(store.member_id) {
            true => Duration::ZERO,
            false => (self.interval / 4).min(FOLLOWER_DELAY),
        }
    }

    fn is_due(&self) -> bool {
        let delay = self.follower_delay();
        let newest = self.status.newest.load(Ordering::Relaxed);
        // A negative age means that the clock was set back.
        let age = u64::try_from(Timestamp::now().as_second() - newest).map(Duration::from_secs);
        newest == 0 || !age.is_ok_and(|age| age < self.interval.saturating_add(delay))
    }

    async fn back_up(&self) -> anyhow::Result<()> {
        let location = Location::new(&self.location, &self.s3)?;
        self.list(&location).await?;
        if !self.is_due() {
            return Ok(());
        }
        let name = Name {
            time: Timestamp::now(),
            origin: self.source.cluster_id(),
        };
        let (name, chunks) = (name.to_string(), self.source.archive().await?);
        // Loading the snapshot would double the server's memory.
        let contents = transfer::store(chunks, Depth::Checksums, &location, &name).await?;
        tracing::info!(
            bytes = contents.bytes,
            "saved the backup {}",
            location.describe(&name)
        );
        let mut all = self.list(&location).await?;
        all.truncate(all.len().saturating_sub(self.keep));
        for old in all.iter().map(Name::to_string) {
            let deleted = location.delete(&old).await;
            deleted.with_context(|| format!("cannot delete the old backup {old}"))?;
        }
        location.delete_partial().await
    }

    /// This cluster's scheduled archives, oldest first. Records the newest.
    async fn list(&self, location: &Location) -> anyhow::Result<Vec<Name>> {
        let all = location.backups().await?;
        let own = names::scheduled(all, &self.source.cluster_id(), Timestamp::now());
        let newest = own.last().map_or(0, |name| name.time.as_second());
        self.status.newest.store(newest, Ordering::Relaxed);
        Ok(own)
    }
}
