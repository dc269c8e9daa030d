//! The events of SQL transactions: whether and how many an owner may send, and which ones wait.

use std::collections::BTreeMap;
use std::sync::PoisonError;

use euston_data::log::{Commit, Info};
use euston_data::{Error, Name};
use euston_events::outbox::Entries;
use raft_store::{KeyRange, Store};

use super::Service;
use crate::decide::outbox::{self, BYTES_MAX, Publication};
use crate::decide::{Transaction, clock};
use crate::{log, records};

/// An earlier leader would not route the outbox.
const SINCE_FEATURE_LEVEL: u32 = 8;

/// The events that have not reached a Broker.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct Waiting {
    /// Their number.
    pub events: u64,
    /// The age of the oldest.
    pub seconds: u64,
}

impl Service {
    fn has_outbox(&self, store: &Store) -> bool {
        // The level is unknown while a server is down. The clock's record exists from the same level.
        let was_reached =
            || log::read_local(store, |tx| Ok(clock::peek(tx)?.is_some())) == Ok(true);
        self.servers_have_level(SINCE_FEATURE_LEVEL)
            .unwrap_or_else(was_reached)
    }

    fn outbox_bytes(&self, store: &Store, name: &Name) -> Result<u64, Error> {
        let mut usage = self.0.usage.lock().unwrap_or_else(PoisonError::into_inner);
        usage.of_outbox(store, name)
    }

    /// For a reply to an owner; see [`euston_events::outbox`].
    pub(super) fn event_room(&self, name: &Name) -> Option<Info> {
        let store = self.running().filter(|store| self.has_outbox(store))?;
        let limit = BYTES_MAX.min(self.0.catalog.event_bytes_left(name.namespace()));
        let size = limit.saturating_sub(self.outbox_bytes(&store, name).unwrap_or(limit));
        Some(Info {
            size,
            ..Info::default()
        })
    }

    /// Removes the events from a commit.
    pub(super) async fn take_events(
        &self,
        name: &Name,
        call: &mut Commit,
    ) -> Result<Option<Publication>, Error> {
        let Some(mut entries) = outbox::split_off(call)? else {
            return Ok(None);
        };
        let unknown =
            || Error::Unavailable(format!("this server does not know the namespace of {name}"));
        entries.namespace_uid = self.namespace_uid(name.namespace()).ok_or_else(unknown)?;
        Ok(Some(Publication {
            entries,
            id: rand::random(),
            waiting: self.outbox_bytes(&self.store().await?, name)?,
        }))
    }

    /// See [`crate::Catalog::namespace_uid`].
    #[doc(hidden)]
    pub fn namespace_uid(&self, namespace: &str) -> Option<String> {
        self.0.catalog.namespace_uid(namespace)
    }

    /// The outbox by namespace and Broker, in the state that this server has. Omits deleted namespaces.
    #[doc(hidden)]
    pub fn waiting_events(&self) -> BTreeMap<(String, String), Waiting> {
        let count = |tx: &mut Transaction| {
            let (now, mut uids) = (clock::seconds(tx)?, BTreeMap::new());
            let mut all = BTreeMap::<_, Waiting>::new();
            for (key, record) in tx.list::<Entries>(KeyRange::prefix(records::OUTBOX), 0)? {
                let namespace = records::namespace_in_outbox(&key).unwrap_or_default();
                let uid = uids.entry(namespace.to_owned());
                if *uid.or_insert_with(|| self.namespace_uid(namespace))
                    != Some(record.namespace_uid)
                {
                    continue;
                }
                for entry in record.entries {
                    let waiting = all.entry((namespace.to_owned(), entry.broker)).or_default();
                    waiting.events += 1;
                    waiting.seconds = waiting.seconds.max(now.saturating_sub(record.stored_at));
                }
            }
            Ok(all)
        };
        let counted = self
            .running()
            .and_then(|store| log::read_local(&store, count).ok());
        counted.unwrap_or_default()
    }
}
