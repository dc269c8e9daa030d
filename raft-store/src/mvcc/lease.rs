//! The replicated part of leases: their existence and attached keys.

use std::sync::Arc;

use bytes::Bytes;

use super::{Key, State, record};
use crate::error::Error;
use crate::kv::Revision;
use crate::lessor::{LEASE_TTL_MAX_SECONDS, LEASE_TTL_MIN_SECONDS, LeaseGranted};

impl State {
    /// Grants a lease. Makes no revision.
    pub(super) fn lease_grant(&mut self, id: i64, ttl: i64) -> Result<LeaseGranted, Error> {
        if id == 0 {
            return Err(Error::LeaseNotFound { id });
        }
        if ttl > LEASE_TTL_MAX_SECONDS {
            return Err(Error::LeaseTtl {
                ttl,
                max: LEASE_TTL_MAX_SECONDS,
            });
        }
        if self.leases.contains_key(&id) {
            return Err(Error::LeaseExists { id });
        }
        let ttl_seconds = ttl.max(LEASE_TTL_MIN_SECONDS);
        self.leases.insert(id, ttl_seconds);
        Ok(LeaseGranted {
            id,
            ttl_seconds,
            revision: self.revision,
        })
    }

    /// Ends a lease and deletes the keys attached to it, in one revision; without any, there is none.
    pub(super) fn lease_revoke(&mut self, id: i64) -> Result<Revision, Error> {
        self.leases.remove(&id).ok_or(Error::LeaseNotFound { id })?;
        let keys: Vec<Key> = self.attached_to(id).cloned().collect();
        let mut edits = Vec::with_capacity(keys.len());
        for key in keys {
            if let Some(before) = self.live.get(&key).cloned() {
                self.remove(before, &mut edits);
            }
        }
        if !edits.is_empty() {
            self.record(edits.into());
        }
        Ok(self.revision)
    }

    /// The keys attached to a lease, in order of their bytes.
    pub(crate) fn lease_keys(&self, id: i64) -> Vec<Bytes> {
        self.attached_to(id).map(record::show_key).collect()
    }

    fn attached_to(&self, id: i64) -> impl Iterator<Item = &Key> {
        self.attached
            .range((id, Key::default())..)
            .take_while(move |(lease, _)| *lease == id)
            .map(|(_, key)| key)
    }

    /// Every lease with its seconds, by id.
    pub(crate) fn leases(&self) -> impl Iterator<Item = (i64, i64)> + '_ {
        self.leases.iter().map(|(id, ttl)| (*id, *ttl))
    }

    /// The seconds of a lease; `None` if it does not exist.
    pub(crate) fn lease_ttl(&self, id: i64) -> Option<i64> {
        self.leases.get(&id).copied()
    }

    /// Refuses a lease that does not exist; 0 is none at all.
    pub(super) fn check_lease(&self, id: i64) -> Result<(), Error> {
        if id == 0 || self.leases.contains_key(&id) {
            Ok(())
        } else {
            Err(Error::LeaseNotFound { id })
        }
    }

    /// Moves a key from one lease to another; 0 is none.
    pub(super) fn attach(&mut self, key: &Key, from: i64, to: i64) {
        if from == to {
            return;
        }
        if from != 0 {
            self.attached.remove(&(from, Arc::clone(key)));
        }
        if to != 0 {
            self.attached.insert((to, Arc::clone(key)));
        }
    }

    /// A lease that keys are attached to although it does not exist, which can only be in a damaged snapshot.
    pub(super) fn missing_lease(&self) -> Option<i64> {
        self.attached
            .iter()
            .map(|(id, _)| *id)
            .find(|id| !self.leases.contains_key(id))
    }
}
