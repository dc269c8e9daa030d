//! Whole SQLite files: export, and the replacement behind an import or a restore.

use bytes::Bytes;
use euston_data::log::TAKEOVER_WAIT;
use euston_data::{Error, Kind, Name};
use futures::stream::BoxStream;
use tokio::time::sleep;

use super::Service;
use crate::decide::{self, sqlite};
use crate::records::random_id;
use crate::{log, transfer};

impl Service {
    /// The size and content of a SQLite database's file, with every commit that was acknowledged before the call.
    pub async fn export(
        &self,
        name: &Name,
    ) -> Result<(u64, BoxStream<'static, Result<Bytes, Error>>), Error> {
        let missing = || Error::NotFound(format!("the database {name} does not exist"));
        let store = self.store_if_created().await?.ok_or_else(missing)?;
        transfer::export(&store, name).await
    }

    /// Creates or replaces a SQLite database atomically. Of the content, only the size and the header are checked.
    pub async fn import(
        &self,
        name: &Name,
        may_replace: bool,
        size: u64,
        content: BoxStream<'static, Result<Bytes, Error>>,
    ) -> Result<(), Error> {
        Box::pin(self.replace(name, may_replace, (size, content), None))
            .await
            .map(drop)
    }

    /// See [`sqlite::replace`]. Returns the time that undoes it.
    pub(super) async fn replace(
        &self,
        name: &Name,
        may_replace: bool,
        (size, content): (u64, BoxStream<'static, Result<Bytes, Error>>),
        restored: Option<u64>,
    ) -> Result<Option<u64>, Error> {
        let store = self.create_log().await?;
        let capacity = self.capacity(&store, name).await?;
        let exists = log::read(&store, |tx| {
            let found = decide::find(tx, name, Kind::SQLite)?;
            let before = found.as_ref().map_or(0, |database| database.size);
            capacity.check(name, before, size)?;
            Ok(found.is_some())
        })
        .await?;
        let file = random_id();
        let replace = async {
            let capacity_now = || self.capacity(&store, name);
            transfer::upload(&store, name, &file, (size, content), capacity_now).await?;
            if !exists {
                self.0.catalog.admit(name, Kind::SQLite).await?;
            }
            let attempt = || async {
                let retention = match transfer::apply_journal(&store, name).await {
                    Ok(()) => self.retention(&store, name).await?,
                    Err(error) if error.is_transient() => return Err(error),
                    // The last commit is damaged, so there is no content to keep.
                    Err(_) => None,
                };
                let capacity = capacity_now().await?;
                let change = self.change(&store, retention).await?;
                log::update(&store, |tx| {
                    sqlite::replace(tx, name, &file, may_replace, &capacity, (&change, restored))
                })
                .await
            };
            // Once more, as for each part of the upload. The first error may have left the outcome open.
            match attempt().await {
                Err(error) if error.is_transient() => attempt().await.map_err(|next| {
                    if matches!(next, Error::Unknown(_)) {
                        next
                    } else {
                        error
                    }
                }),
                replaced => replaced,
            }
        };
        let replaced = replace.await;
        match replaced {
            Ok((true, _)) => sleep(TAKEOVER_WAIT).await,
            Ok((false, _)) => {}
            // Otherwise it expires.
            Err(_) => drop(transfer::abort(&store, name, &file).await),
        }
        replaced.map(|(_, undo)| undo)
    }
}
