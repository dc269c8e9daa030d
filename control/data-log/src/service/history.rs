//! Restoring SQLite databases, and the maintenance of history.

use std::sync::atomic::Ordering;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use euston_data::{Error, Kind, Name};
use futures::{StreamExt, TryStreamExt, stream};
use raft_store::Store;
use tokio::time::Instant;

use super::Service;
use crate::catalog::Retention;
use crate::decide::{self, Transaction, deleted, history};
use crate::history::budget::{self, Age};
use crate::history::past::{self, Lookup, Past};
use crate::history::recording::{micros, time};
use crate::history::survey::{self, Item, Removal};
use crate::records::history::{ENABLED, SECOND};
use crate::{damage, log, records, space, transfer};

/// The first [`raft_store::FEATURE_LEVEL`] with history.
const SINCE_FEATURE_LEVEL: u32 = 7;
/// How far a client's clock may be ahead.
const FUTURE_MAX: u64 = 2 * SECOND;
/// How long a restore waits for a moment between large commits.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(60);

/// The history of a SQLite database.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct HistorySummary {
    /// The database.
    pub name: Name,
    /// The earliest time that can be restored.
    pub since: SystemTime,
    /// What it takes on each server.
    pub bytes: u64,
}

/// The result of a restore.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Restored {
    /// The time of the content. It is before the requested one where the history is coarser.
    pub time: SystemTime,
    /// The size of the content.
    pub size: u64,
    /// The time that restores the replaced content.
    pub undo: Option<SystemTime>,
    /// If a wrong clock leaves open which content the database had: the first and the last time that restore a possible one.
    pub uncertain: Option<(SystemTime, SystemTime)>,
    /// Whether the servers have run since that time, so that its distance from now depends on no system clock.
    pub is_measured: bool,
}

impl Service {
    /// Why there is no history, if some server's release lacks it. Those that have not reported theirs count `with_unknown`.
    pub(super) fn outdated_for_history(&self, with_unknown: bool) -> Option<String> {
        let control = self.0.control.as_ref()?;
        let statuses = control.member_statuses();
        let is_outdated = |id| match statuses
            .iter()
            .find(|one| one.id == id && one.version.is_some())
        {
            Some(status) => status.feature_level < SINCE_FEATURE_LEVEL,
            None => with_unknown,
        };
        let servers = control
            .members()
            .into_iter()
            .filter(|server| is_outdated(server.id));
        let names = Vec::from_iter(servers.map(|server| server.name));
        let unknown = if with_unknown {
            ", or have not responded"
        } else {
            ""
        };
        (!names.is_empty()).then(|| format!("history is off until the upgrade is finished; these servers run an earlier release{unknown}: {}", names.join(", ")))
    }

    /// Checks that all servers keep history. Once they did, one that is down does not turn it off.
    ///
    /// # Errors
    /// [`Error::Disabled`], or a transient error.
    pub async fn check_history(&self) -> Result<(), Error> {
        let check = |with_unknown| {
            self.outdated_for_history(with_unknown)
                .map_or(Ok(()), |why| Err(Error::Disabled(why)))
        };
        check(false)?;
        let Some(store) = self.store_if_created().await? else {
            return Ok(());
        };
        let is_enabled = |tx: &mut Transaction| Ok(tx.created_at(ENABLED.into())?.is_some());
        if log::read_local(&store, is_enabled)? {
            return Ok(());
        }
        log::update(&store, |tx| {
            if !is_enabled(tx)? {
                check(true)?;
                tx.quota = raft_store::Quota::Exempt;
                tx.put(ENABLED.into(), &());
            }
            Ok(())
        })
        .await
    }

    /// The retention, or why the database has no history at present.
    async fn retention_or_cause(&self, store: &Store, name: &Name) -> Result<Retention, Error> {
        let off = |why: &str| Error::Disabled(format!("history is off {why}"));
        let retention = self.0.catalog.retention(name).await?;
        let retention = retention.ok_or_else(|| off("for this database"))?;
        self.check_history().await?;
        let is_full =
            || self.0.free_bytes.load(Ordering::Relaxed) == 0 || space::is_voter_full(store);
        if is_full() {
            // An outdated record must not end a history.
            log::barrier(store).await?;
            if is_full() {
                return Err(off("while a server's disk is full"));
            }
        }
        Ok(retention)
    }

    pub(super) async fn retention(
        &self,
        store: &Store,
        name: &Name,
    ) -> Result<Option<Retention>, Error> {
        match self.retention_or_cause(store, name).await {
            Err(Error::Disabled(_)) => Ok(None),
            found => found.map(Some),
        }
    }

    pub(super) async fn items(&self, namespace: Option<&str>) -> Result<Vec<Item>, Error> {
        match self.store_if_created().await? {
            Some(store) => log::read(&store, |tx| survey::items(tx, namespace)).await,
            None => Ok(Vec::new()),
        }
    }

    /// The histories in one namespace, or in all.
    pub async fn histories(&self, namespace: Option<&str>) -> Result<Vec<HistorySummary>, Error> {
        let timeline = self.timeline().await?;
        let summary = |item: Item| {
            let since = item.history.since(item.live.as_ref()?.history.as_ref()?);
            Some(HistorySummary {
                since: time(timeline.date(since)),
                bytes: item.bytes(),
                name: item.name,
            })
        };
        Ok(self
            .items(namespace)
            .await?
            .into_iter()
            .filter_map(summary)
            .collect())
    }

    /// A time that restores exactly the present content, and that thinning keeps. `None` without a history or a database.
    pub async fn restore_point(&self, name: &Name) -> Result<Option<SystemTime>, Error> {
        let Some(store) = self.store_if_created().await? else {
            return Ok(None);
        };
        let retention @ Some(_) = self.retention(&store, name).await? else {
            return Ok(None);
        };
        let (timeline, change) = (
            self.timeline().await?,
            self.change(&store, retention).await?,
        );
        let mark = log::update(&store, |tx| history::switch(tx, name, &change, true));
        Ok(mark.await?.map(|mark| time(timeline.date(mark))))
    }

    /// `to` and `now` are log times.
    async fn past(&self, name: &Name, to: u64, now: u64) -> Result<Option<Box<Past>>, Error> {
        let missing = || Error::NotFound(format!("the database {name} does not exist"));
        let store = self.store_if_created().await?.ok_or_else(missing)?;
        self.retention_or_cause(&store, name).await?;
        let deadline = Instant::now() + LOOKUP_TIMEOUT;
        while Instant::now() < deadline {
            transfer::apply_journal(&store, name).await?;
            let database = log::read_local(&store, |tx| decide::existing(tx, name, Kind::SQLite))?;
            let Some(head) = database.history else {
                return Ok(None);
            };
            if to > now.max(head.changed_at).max(head.marked_at) + FUTURE_MAX {
                return Err(Error::Invalid("that time is in the future".into()));
            }
            let (reader, owned) = (store.clone(), name.clone());
            match log::blocking(move || past::lookup(&reader, &owned, to)).await {
                Ok(Lookup::Found(past)) => return Ok(Some(past)),
                Ok(Lookup::TooEarly) => return Ok(None),
                Ok(Lookup::Changing) => {}
                // A segment was thinned or dropped meanwhile.
                Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
                Err(error) => return Err(past::read_error(name, error)),
            }
        }
        Err(Error::Unavailable(
            "the database has too many concurrent changes".into(),
        ))
    }

    /// Makes a past content of `name` the content of `target` atomically, as [`Service::import`] does. Another database than
    /// `name` must have no content. Without a target, nothing changes. `None` if the history does not reach back that far.
    pub async fn restore(
        &self,
        name: &Name,
        to: SystemTime,
        target: Option<&Name>,
    ) -> Result<Option<Restored>, Error> {
        let (timeline, date) = (self.timeline().await?, micros(to));
        let probable = timeline.time(date);
        // The times that the cluster prints have a fraction.
        let mut times = timeline.alternatives(date, !date.is_multiple_of(SECOND));
        let (mut to, mut found) = (probable, self.past(name, probable, timeline.now).await);
        if let Some(other) = times.first()
            && (matches!(found, Ok(None)) || probable > timeline.now + FUTURE_MAX)
        {
            (to, found) = (*other, self.past(name, *other, timeline.now).await);
        }
        let Some(past) = found? else {
            return Ok(None);
        };
        let (point, mut undo) = (past.point, None);
        times.push(probable);
        times.retain(|other| *other != to && !(point.from..point.until).contains(other));
        if point.until != u64::MAX && timeline.is_postdated(point.until) {
            times.extend([point.from, point.until]);
        }
        let date_of = |at: u64| time(timeline.date(at));
        let bounds = times.iter().min().zip(times.iter().max());
        if let Some(target) = target {
            let chunks = stream::try_unfold(past, |mut past| {
                log::blocking(move || Ok(past.next_chunk()?.map(|chunk| (chunk, past))))
            });
            let source = name.clone();
            let chunks = chunks
                .map_err(move |error| past::read_error(&source, error))
                .boxed();
            let restored = (target == name).then_some(point.from);
            undo = Box::pin(self.replace(target, target == name, (point.size, chunks), restored))
                .await?;
        }
        Ok(Some(Restored {
            time: match to < point.until {
                true => time(date),
                false => date_of(point.until.saturating_sub(1)),
            },
            size: point.size,
            undo: undo.map(date_of),
            uncertain: bounds
                .map(|(first, last)| (date_of(to.min(*first)), date_of(to.max(*last)))),
            is_measured: timeline.is_measured_since(to),
        }))
    }

    /// Brings every history one step closer to its limits, erases what has been kept for its retention while servers ran, and
    /// finishes interrupted operations. One server calls it every few seconds. Returns the number of databases, or the last error.
    pub async fn maintain_history_by_age(&self) -> Result<usize, Error> {
        let (items, timeline) = (self.items(None).await?, self.timeline().await?);
        let latest = Item::latest_time(&items);
        if latest > timeline.now && timeline.is_postdated(latest) {
            self.0.clock.skip_past(&self.store().await?, latest).await?;
        }
        self.maintain_all(&items, &|time| timeline.age(time)).await
    }

    /// As [`Service::maintain_history_by_age`], but trusts the calendar: it erases what has expired by `now`.
    pub async fn maintain_history(&self, now: SystemTime) -> Result<usize, Error> {
        let (items, timeline) = (self.items(None).await?, self.timeline().await?);
        self.maintain_all(&items, &|time| {
            micros(now).saturating_sub(timeline.date(time))
        })
        .await
    }

    async fn maintain_all(&self, items: &[Item], age: Age<'_>) -> Result<usize, Error> {
        let mut result = Ok(items.len());
        for item in items {
            let store = self.store().await?;
            if let Err(error) = Box::pin(self.maintain(&store, item, age)).await {
                log::barrier(&store).await?;
                result = Err(error);
            }
            tokio::task::coop::consume_budget().await;
        }
        result
    }

    async fn maintain(&self, store: &Store, item: &Item, age: Age<'_>) -> Result<(), Error> {
        let (name, segments, damaged) = (&item.name, &item.history.segments, damage::files(store));
        let is_lost =
            |file: &Bytes| records::file_id(file).is_ok_and(|id| damaged.get(&id) == Some(&true));
        let trim =
            |last: Bytes| async move { item.remove(store, &Removal::Trim(last)).await.map(drop) };
        // Every earlier point may need it.
        if let Some(at) = segments.iter().rposition(|segment| is_lost(&segment.file)) {
            tracing::warn!(database = %name, "removing history of which no server has an intact copy");
            return trim(segments[at].file.clone()).await;
        }
        let Some(database) = &item.live else {
            let what = match &item.history.deleted {
                None => "a history that had ended",
                Some(one) if one.is_erasing => "the rest of a deleted database",
                Some(one) if is_lost(&one.database.file) => {
                    "a deleted database without an intact copy"
                }
                Some(one) if age(one.at) < one.retention() => return Ok(()),
                Some(one) if one.is_complete => "a deleted database after its retention time",
                Some(_) => "an abandoned import",
            };
            while item.remove(store, &Removal::Erase).await? {}
            tracing::info!(database = %name, "erased {what}");
            return Ok(());
        };
        if database.incoming.is_some() {
            while log::update(store, |tx| deleted::continue_move(tx, name)).await? {}
        }
        if database.is_deleting || !self.0.catalog.has_object(name) {
            return Ok(());
        }
        let retention = match database.history {
            // While the cluster keeps none, an existing history lasts until the next write.
            Some(_) => self.0.catalog.retention(name).await?,
            // Also for a blob store, so that the cluster records that it keeps deleted ones.
            None => self.retention(store, name).await?,
        };
        match (&database.history, retention) {
            (Some(head), Some(retention)) => {
                let retention = budget::with_grace(item, head, retention, age);
                if let Some(last) = budget::expired(segments, head, retention, age) {
                    trim(last.file.clone()).await?;
                    tracing::info!(database = %name, "erased history after its retention time");
                } else if item.can_truncate() {
                    item.remove(store, &Removal::Truncate).await?;
                } else if budget::is_exceeded(item, head, retention) {
                    let capacity = self.capacity(store, name).await?;
                    let now = head.changed_at.saturating_add(age(head.changed_at));
                    budget::shrink(store, (item, head), retention, now, &capacity).await?;
                }
            }
            (None, retention) if retention.is_none() || database.is_blobs || database.size == 0 => {
            }
            (_, retention) => {
                let change = self.change(store, retention).await?;
                log::update(store, |tx| history::switch(tx, name, &change, false)).await?;
                if retention.is_none() {
                    tracing::info!(database = %name, "erased a history that was turned off");
                }
            }
        }
        Ok(())
    }
}
