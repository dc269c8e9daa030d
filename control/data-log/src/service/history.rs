//! Describing the history of SQLite databases, and restoring them.

use std::sync::atomic::Ordering;
use std::time::{Duration, SystemTime};

use euston_data::{Error, Kind, Name};
use futures::{StreamExt, TryStreamExt, stream};
use raft_store::Store;
use tokio::time::Instant;

use super::Service;
use crate::catalog::Retention;
use crate::decide::{self, Transaction, history};
use crate::history::past::{self, Lookup, Past};
use crate::history::recording::{micros, time};
use crate::history::survey::{self, Item};
use crate::records::history::{ENABLED, SECOND};
use crate::{log, space, transfer};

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
    /// From this time on, every second can be restored.
    pub exact_since: SystemTime,
    /// Whether `exact_since` is within the retention time, and earlier times have only some points.
    pub is_coarse: bool,
    /// Whether a part within the retention time has been removed.
    pub is_shortened: bool,
    /// What it takes on each server.
    pub bytes: u64,
}

/// The result of a restore.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Restored {
    /// The time of the content. It is before the requested one where the history is coarser.
    pub time: SystemTime,
    /// If `time` is not the requested one, the next time that can be restored.
    pub next: Option<SystemTime>,
    /// Whether a migration, restore or import lies between `time` and `next`, and has lost its own point.
    pub skips_mark: bool,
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

    /// A history that a full disk has spared continues, because another namespace has filled that.
    pub(super) async fn retention_for_commit(
        &self,
        store: &Store,
        name: &Name,
    ) -> Result<Option<Retention>, Error> {
        let retention = self.retention(store, name).await?;
        let is_spared = |tx: &mut Transaction| {
            Ok(survey::item(tx, name)?.is_some_and(|item| !item.history.segments.is_empty()))
        };
        if retention.is_none()
            && log::read_local(store, is_spared)?
            && self.outdated_for_history(false).is_none()
        {
            return self.0.catalog.retention(name).await;
        }
        Ok(retention)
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
        let mut all = Vec::new();
        for item in self.items(namespace).await? {
            let Some(head) = item.head() else { continue };
            let (since, exact_since) = (item.history.since(head), item.history.exact_since(head));
            let retention = match exact_since > since || item.history.is_shortened {
                true => self.0.catalog.retention(&item.name).await?,
                false => None,
            };
            let is_retained = |time| retention.is_some_and(|one| timeline.age(time) < one.micros());
            all.push(HistorySummary {
                since: time(timeline.date(since)),
                exact_since: time(timeline.date(exact_since)),
                is_coarse: exact_since > since && is_retained(exact_since),
                is_shortened: item.history.is_shortened && is_retained(since),
                bytes: item.bytes(),
                name: item.name,
            });
        }
        Ok(all)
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
        let Some(mut past) = found? else {
            return Ok(None);
        };
        let (point, next_from, skips_mark, mut undo) =
            (past.point, past.next_from, past.skips_mark, None);
        times.push(probable);
        times.retain(|other| *other != to && !(point.from..point.until).contains(other));
        if point.until != u64::MAX && timeline.is_postdated(point.until) {
            times.extend([point.from, point.until]);
        }
        let date_of = |at: u64| time(timeline.date(at));
        let bounds = times.iter().min().zip(times.iter().max());
        if let Some(target) = target {
            // Before the upload begins, which expires if it is idle.
            let prepared = log::blocking(move || past.prepare().map(|()| past)).await;
            let past = prepared.map_err(|error| past::read_error(name, error))?;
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
            next: (to >= point.until).then(|| date_of(next_from)),
            skips_mark: skips_mark && to >= point.until,
            size: point.size,
            undo: undo.map(date_of),
            uncertain: bounds
                .map(|(first, last)| (date_of(to.min(*first)), date_of(to.max(*last)))),
            is_measured: timeline.is_measured_since(to),
        }))
    }
}
