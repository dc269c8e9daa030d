//! Keeps histories and deleted databases within their bounds.

use std::time::{Duration, Instant, SystemTime};

use bytes::Bytes;
use euston_data::Error;
use raft_store::Store;

use super::Service;
use crate::catalog::Retention;
use crate::decide::{deleted, history};
use crate::history::plan::{self, Age, Planner};
use crate::history::recording::micros;
use crate::history::shares::Claims;
use crate::history::steps;
use crate::history::survey::{self, Item, Removal};
use crate::{damage, log, records};

/// After this time, a database's further steps wait until the others have had their turns.
const TURN: Duration = Duration::from_secs(10);

impl Service {
    /// Brings every history closer to its limits, erases what has been kept for its retention while servers ran, and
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
        for namespace in items.chunk_by(|a, b| a.name.namespace() == b.name.namespace()) {
            let claims = Claims::new(
                namespace
                    .iter()
                    .filter(|one| one.live.is_some())
                    .map(Item::bytes),
            );
            for item in namespace {
                let store = self.store().await?;
                if let Err(error) = Box::pin(self.maintain(&store, item, &claims, age)).await {
                    log::barrier(&store).await?;
                    result = Err(error);
                }
                tokio::task::coop::consume_budget().await;
            }
        }
        result
    }

    /// `share` is the database's part of its namespace's budget.
    async fn fit(
        &self,
        store: &Store,
        surveyed: &Item,
        (retention, share): (Retention, u64),
        age: Age<'_>,
    ) -> Result<(), Error> {
        let (began, mut latest) = (Instant::now(), None);
        while began.elapsed() < TURN {
            let item = latest.as_ref().unwrap_or(surveyed);
            let Some(head) = item.head() else { break };
            let budget = plan::budget(item, head, retention, age).min(share);
            let Some(step) = Planner::new(item, head, budget, retention.micros(), age).next_step()
            else {
                break;
            };
            let capacity = self.capacity(store, &item.name).await?;
            Box::pin(steps::perform(store, (item, head), step, &capacity)).await?;
            match log::read(store, |tx| survey::item(tx, &item.name)).await? {
                Some(next)
                    if next.id == item.id
                        && (next.history != item.history || next.head() != item.head()) =>
                {
                    latest = Some(next)
                }
                _ => break,
            }
        }
        Ok(())
    }

    /// `claims` are the sizes of the histories in its namespace.
    async fn maintain(
        &self,
        store: &Store,
        item: &Item,
        claims: &Claims,
        age: Age<'_>,
    ) -> Result<(), Error> {
        let (name, segments, damaged) = (&item.name, &item.history.segments, damage::files(store));
        let is_lost =
            |file: &Bytes| records::file_id(file).is_ok_and(|id| damaged.get(&id) == Some(&true));
        // Every earlier point may need it.
        if let Some(at) = segments.iter().rposition(|segment| is_lost(&segment.file)) {
            tracing::warn!(database = %name, "removing history of which no server has an intact copy");
            return item
                .remove(store, &Removal::Trim(segments[at].file.clone()))
                .await
                .map(drop);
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
            (Some(_), Some(retention)) => {
                let share = claims.limit(retention.namespace_budget());
                self.fit(store, item, (retention, share), age).await?;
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
