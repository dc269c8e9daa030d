//! Idempotency keys. A key is stored by the commit that stores the last copy of its event, so a new leader knows it.

use std::collections::BTreeMap;
use std::time::Duration;

use ahash::{AHashMap, AHashSet};
use bytes::Bytes;
use euston_data_log::internal::SideRecord;
use euston_events::config::Name;
use euston_events::{Event, Refusal, RefusalKind};
use euston_shares::{Ledger, Tenant};
use prost::Message;
use rand::Rng;
use ring::digest::SHA256;

use super::Engine;
use super::accept::Descent;
use super::batch::Step;
use crate::policy::millis;
use crate::records::KeysRecord;

/// How long a key is kept at least.
const RETENTION: Duration = Duration::from_secs(600);
/// A record takes further keys for this long, and up to this number. Each one rewrites it.
const OPEN_FOR: Duration = Duration::from_secs(60);
const RECORD_KEYS_MAX: usize = 32;
/// Of all namespaces. A further key is refused, because forgetting one would allow a duplicate.
const KEYS_MAX: usize = 1_000_000;

type Digest = [u8; 16];
/// [`KeysRecord::opened_at`], and the record's name.
type RecordId = (u64, String);

pub(super) struct Keys {
    known: AHashSet<Digest>,
    records: BTreeMap<RecordId, Vec<Digest>>,
    /// The latest record of each namespace.
    latest: AHashMap<Tenant, RecordId>,
    pub(super) shares: Ledger,
}

impl Default for Keys {
    fn default() -> Self {
        Self {
            known: AHashSet::new(),
            records: BTreeMap::new(),
            latest: AHashMap::new(),
            shares: Ledger::new(KEYS_MAX, 0),
        }
    }
}

fn digest(broker: &Name, event: &Event, key: &str) -> Digest {
    let text = format!(
        "{broker}\0{}\0{key}",
        event.get("source").unwrap_or_default()
    );
    let hash = ring::digest::digest(&SHA256, text.as_bytes());
    std::array::from_fn(|at| hash.as_ref()[at])
}

fn tenant_of(record: &str) -> Tenant {
    Tenant::namespace(record.split('/').next().unwrap_or_default())
}

impl<W> Engine<W> {
    pub(crate) fn load_keys(
        &mut self,
        stored: Vec<(String, Bytes)>,
    ) -> Result<(), prost::DecodeError> {
        for (name, record) in stored {
            let record = KeysRecord::decode(record)?;
            let digests: Vec<Digest> = record.digests.as_chunks().0.to_vec();
            self.keys.known.extend(&digests);
            self.keys.shares.add(&tenant_of(&name), digests.len());
            self.keys
                .records
                .insert((record.opened_at.min(self.now), name), digests);
        }
        Ok(())
    }

    /// Routes an event unless its key is known. Returns the namespace whose steps store the first event with that key, and whether it is known.
    pub(super) fn route_once(
        &mut self,
        broker: &Name,
        event: Event,
        descent: Descent,
        key: &str,
    ) -> Result<(Tenant, bool), Refusal> {
        let (tenant, digest) = (
            Tenant::namespace(&*broker.namespace),
            digest(broker, &event, key),
        );
        if self.keys.known.contains(&digest) {
            return self.check_capacity(&tenant, 0, 1).map(|()| (tenant, true));
        }
        if !self.keys.shares.admits(&tenant, 1) {
            return Err(RefusalKind::Full.because(format!(
                "the namespace {} has used its share of {KEYS_MAX} idempotency keys in {} s",
                broker.namespace,
                RETENTION.as_secs()
            )));
        }
        self.route_published(broker, event, descent)?;
        let keys = &mut self.keys;
        let is_open = |id: &RecordId| {
            self.now < id.0 + millis(OPEN_FOR)
                && keys
                    .records
                    .get(id)
                    .is_some_and(|all| all.len() < RECORD_KEYS_MAX)
        };
        let id = keys
            .latest
            .remove(&tenant)
            .filter(is_open)
            .unwrap_or_else(|| {
                let number: u64 = self.random.random();
                (self.now, format!("{}/{number:016x}", broker.namespace))
            });
        keys.known.insert(digest);
        keys.shares.add(&tenant, 1);
        keys.latest.insert(tenant.clone(), id.clone());
        let digests = keys.records.entry(id.clone()).or_default();
        digests.push(digest);
        let record = KeysRecord {
            opened_at: id.0,
            digests: digests.concat(),
        };
        let write = Step::Write(SideRecord::Keys(id.1), Some(record.encode_to_vec().into()));
        self.steps.queue(&tenant).push_back(write);
        Ok((tenant, false))
    }

    pub(super) fn next_key_expiry(&self) -> Option<u64> {
        let ((opened_at, _), _) = self.keys.records.first_key_value()?;
        Some(self.outages.expiry(*opened_at, OPEN_FOR + RETENTION))
    }

    pub(super) fn expire_keys(&mut self) {
        while self.next_key_expiry().is_some_and(|due| due <= self.now)
            && let Some((id, digests)) = self.keys.records.pop_first()
        {
            let (keys, tenant) = (&mut self.keys, tenant_of(&id.1));
            for digest in &digests {
                keys.known.remove(digest);
            }
            keys.shares.remove(&tenant, digests.len());
            if keys.latest.get(&tenant) == Some(&id) {
                keys.latest.remove(&tenant);
            }
            self.steps
                .queue(&tenant)
                .push_back(Step::Write(SideRecord::Keys(id.1), None));
        }
    }
}
