//! Deleted databases: listing, recovering and erasing them.

use std::time::SystemTime;

use euston_data::log::TAKEOVER_WAIT;
use euston_data::{Error, Kind, Name};

use super::Service;
use crate::catalog::Origin;
use crate::decide::{self, Transaction, deleted};
use crate::history::recording::time;
use crate::history::survey::Item;
use crate::log;
use crate::records::history::{EVICTIONS, Eviction};

/// A deleted database that is still kept.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct DeletedSummary {
    /// Its name, which later databases may have too.
    pub name: Name,
    /// Tells it from those.
    pub id: u64,
    /// What it holds.
    pub kind: Kind,
    /// The bytes of its file or its objects.
    pub size: u64,
    /// When it was deleted.
    pub deleted_at: SystemTime,
    /// When it is erased. An outage of the cluster postpones that.
    pub expires_at: SystemTime,
    /// What the catalog knew at the deletion.
    pub origin: Origin,
    /// False while its deletion or its erasure is in progress.
    pub is_recoverable: bool,
}

/// A deleted database that was erased early, because a server was short of space.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct EvictionSummary {
    /// Its name.
    pub name: Name,
    /// When it was erased.
    pub at: SystemTime,
}

impl Service {
    /// The evicted databases of existing namespaces that would otherwise still be kept, the oldest first.
    pub async fn evictions(&self) -> Result<Vec<EvictionSummary>, Error> {
        let Some(store) = self.store_if_created().await? else {
            return Ok(Vec::new());
        };
        let (timeline, mut all) = (self.timeline().await?, Vec::new());
        let found = log::read(&store, |tx| {
            tx.list::<Eviction>(raft_store::KeyRange::prefix(EVICTIONS), 0)
        });
        for (_, one) in found.await? {
            if let Ok(name) = Name::new(&one.namespace, &one.name)
                && timeline.now < one.expires_at
                && self.0.catalog.origin(&name).await?.namespace_uid == one.namespace_uid
            {
                all.push(EvictionSummary {
                    name,
                    at: time(timeline.date(one.at)),
                });
            }
        }
        Ok(all)
    }

    /// Those of one namespace or of all, by name and then the newest first.
    pub async fn deleted(&self, namespace: Option<&str>) -> Result<Vec<DeletedSummary>, Error> {
        let (mut items, timeline) = (self.items(namespace).await?, self.timeline().await?);
        let at = |item: &Item| item.history.deleted.as_ref().map(|one| one.at);
        items.sort_by(|a, b| (&a.name, at(b)).cmp(&(&b.name, at(a))));
        let summary = |item: Item| {
            let deleted = item.history.deleted?;
            Some(DeletedSummary {
                name: item.name,
                id: item.id,
                kind: deleted.database.kind(),
                size: deleted.database.size,
                deleted_at: time(timeline.date(deleted.at)),
                expires_at: time(timeline.date_at_age(deleted.at, deleted.retention())),
                origin: Origin::new(deleted.namespace_uid, deleted.settings),
                is_recoverable: deleted.is_complete && !deleted.is_erasing,
            })
        };
        Ok(items.into_iter().filter_map(summary).collect())
    }

    /// Recovers one with its history as `target`, whose content is deleted in turn. That needs `may_replace` unless it is empty.
    pub async fn undelete(
        &self,
        which: &DeletedSummary,
        target: &Name,
        may_replace: bool,
    ) -> Result<(), Error> {
        self.check_history().await?;
        let store = self.store().await?;
        if log::read(&store, |tx| decide::find(tx, target, which.kind))
            .await?
            .is_none()
        {
            self.0.catalog.admit(target, which.kind).await?;
        }
        let mut capacity = self.capacity(&store, target).await?;
        // It is on the disks already.
        capacity.disk_bytes = u64::MAX;
        let (change, origin) = (
            self.change(&store, self.retention(&store, target).await?)
                .await?,
            self.0.catalog.origin(target).await?,
        );
        let undelete = |tx: &mut Transaction| {
            deleted::undelete(
                tx,
                (&which.name, which.id),
                (target, may_replace),
                (&change, &origin),
                &capacity,
            )
        };
        if log::update(&store, undelete).await? {
            tokio::time::sleep(TAKEOVER_WAIT).await;
        }
        while log::update(&store, |tx| deleted::continue_move(tx, target)).await? {}
        Ok(())
    }

    /// Checks that the namespace's quota has room to recover one as the new database `target`.
    pub async fn check_quota(&self, which: &DeletedSummary, target: &Name) -> Result<(), Error> {
        let mut capacity = self.capacity(&self.store().await?, target).await?;
        capacity.disk_bytes = u64::MAX;
        capacity.check(target, 0, which.size)
    }

    /// Erases one.
    pub async fn purge(&self, which: &DeletedSummary) -> Result<(), Error> {
        let store = self.store().await?;
        while log::update(&store, |tx| deleted::erase(tx, &which.name, which.id)).await? {}
        Ok(())
    }
}
