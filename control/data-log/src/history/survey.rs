//! Lists what is kept, and removes parts of it.

use std::collections::BTreeMap;

use bytes::Bytes;
use euston_data::{Error, Name};
use raft_store::{KeyRange, Store};

use crate::decide::{Transaction, deleted, history};
use crate::log;
use crate::records::history::{HISTORIES, Head, History, parse_key};
use crate::records::{self, DATABASES, Database};

/// A database and its history, of which either may be missing.
pub(crate) struct Item {
    pub(crate) name: Name,
    pub(crate) id: u64,
    pub(crate) live: Option<Database>,
    pub(crate) history: History,
}

#[derive(Debug, PartialEq)]
pub(crate) enum Removal {
    /// A [`history::trim`] after the retention time.
    Expire(Bytes),
    /// An early one.
    Trim(Bytes),
    /// See [`history::truncate`].
    Truncate,
    /// See [`deleted::erase`].
    Erase,
    /// See [`deleted::evict`].
    Evict,
}

/// The items of one namespace, or of all.
pub(crate) fn items(tx: &Transaction, namespace: Option<&str>) -> Result<Vec<Item>, Error> {
    let within = namespace.map(|name| format!("{name}/")).unwrap_or_default();
    let range = |prefix: &str| KeyRange::prefix(format!("{prefix}{within}"));
    let histories = tx.list::<History>(range(HISTORIES), 0)?.into_iter();
    let mut histories: BTreeMap<_, _> = histories
        .filter_map(|(key, one)| Some((parse_key(&key)?, one)))
        .collect();
    let mut items = Vec::new();
    for (key, database) in tx.list::<Database>(range(DATABASES), 0)? {
        let Some(name) = records::name_of_database(&key) else {
            continue;
        };
        let (id, history) = database
            .history
            .as_ref()
            .map_or_else(Default::default, |head| {
                let found = histories.remove(&(name.clone(), head.id));
                (head.id, found.unwrap_or_default().with_head(head))
            });
        items.push(Item {
            name,
            id,
            live: Some(database),
            history,
        });
    }
    items.extend(histories.into_iter().map(|((name, id), history)| Item {
        name,
        id,
        live: None,
        history,
    }));
    Ok(items)
}

/// A live database that has a history.
pub(crate) fn item(tx: &mut Transaction, name: &Name) -> Result<Option<Item>, Error> {
    let live: Option<Database> = tx.get(records::database(name))?;
    let Some(head) = live.as_ref().and_then(|one| one.history.as_ref()) else {
        return Ok(None);
    };
    Ok(Some(Item {
        name: name.clone(),
        id: head.id,
        history: history::load(tx, name, head)?,
        live,
    }))
}

impl Item {
    /// That of the live database.
    pub(crate) fn head(&self) -> Option<&Head> {
        self.live.as_ref()?.history.as_ref()
    }

    /// The log time of the latest change, restore point or deletion.
    pub(crate) fn latest_time(items: &[Self]) -> u64 {
        let databases = items
            .iter()
            .filter_map(|item| item.live.as_ref().or(item.deleted()));
        let changes = databases
            .flat_map(|one| &one.history)
            .map(|head| head.changed_at.max(head.marked_at));
        let deletions = items.iter().flat_map(|item| &item.history.deleted);
        changes
            .chain(deletions.map(|one| one.at))
            .max()
            .unwrap_or(0)
    }

    fn deleted(&self) -> Option<&Database> {
        self.history
            .deleted
            .as_ref()
            .map(|deleted| &deleted.database)
    }

    /// What removing everything but the live content would free.
    pub(crate) fn bytes(&self) -> u64 {
        let former_end =
            |one: &Database| Some(one.history.as_ref()?.file_bytes.saturating_sub(one.size));
        let former_end = self.live.as_ref().or(self.deleted()).and_then(former_end);
        self.history.bytes() + former_end.unwrap_or(0) + self.deleted().map_or(0, |one| one.size)
    }

    /// The part of [`Self::bytes`] that is not the content of a deleted database.
    pub(crate) fn history_bytes(&self) -> u64 {
        match self.live {
            Some(_) => self.bytes(),
            None => self.history.bytes(),
        }
    }

    /// As [`Self::bytes`], in files.
    pub(crate) fn files(&self) -> u64 {
        self.history.segments.len() as u64 + self.deleted().map_or(0, |one| one.entries + 1)
    }

    pub(crate) fn can_truncate(&self) -> bool {
        let is_longer = |one: &Database| {
            one.history
                .as_ref()
                .is_some_and(|head| head.file_bytes > one.size.max(self.history.peak()))
        };
        self.live.as_ref().is_some_and(is_longer)
    }

    /// Performs one step, and returns whether another is needed.
    pub(crate) async fn remove(&self, store: &Store, removal: &Removal) -> Result<bool, Error> {
        let (name, id) = (&self.name, self.id);
        log::update(store, |tx| match removal {
            Removal::Trim(last) => history::trim(tx, name, id, last, true).map(|()| false),
            Removal::Expire(last) => history::trim(tx, name, id, last, false).map(|()| false),
            Removal::Evict => deleted::evict(tx, name, id),
            Removal::Truncate => history::truncate(tx, name).map(|()| false),
            Removal::Erase => deleted::erase(tx, name, id),
        })
        .await
    }
}
