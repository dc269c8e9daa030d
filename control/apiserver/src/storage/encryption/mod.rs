//! Encryption at rest: Secrets and private keys are encrypted before they reach the store.
//!
//! ```text
//! wrapping key (from the CA's key or a file)  ->  keyring (in the store)  ->  data keys  ->  values
//! ```
//! A write of such a value requires that the keyring is unchanged. So no server, however far behind, writes plaintext or
//! uses an older key after a [`Migration`] has begun. The watch caches hold plaintext.

mod cipher;
mod configuration;
mod keyring;
mod migration;

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use euston_model::error::{ApiError, Result};
use parking_lot::RwLock;
use raft_store::{
    Consistency, KeyRange, KeyValue, Op, Quota, RangeRequest, Store, Txn, TxnResponse,
};

use super::unchanged;
use cipher::Cipher;
pub use configuration::parse_configuration;
use keyring::{KEY as KEYRING, Keyring};
pub use keyring::{WrappingKey, WrappingKeyId};
pub use migration::{Migration, Status, discard};

/// The store keys whose values are encrypted: Secrets, service account signing keys, and the next CA during a rotation.
const PREFIXES: [&str; 3] = ["/registry/core/secrets/", "/euston/keys/", "/euston/pki/"];

/// Attempts of a write that finds the keyring changed. One migration changes it twice.
const ATTEMPTS_MAX: usize = 4;

fn is_protected(key: &[u8]) -> bool {
    PREFIXES
        .iter()
        .any(|prefix| key.starts_with(prefix.as_bytes()))
}

/// Whether a transaction must go through [`Encryption::txn`].
pub(super) fn writes_protected(txn: &Txn) -> bool {
    let is_one = |op: &Op| matches!(op, Op::Put { key, .. } if is_protected(key));
    txn.success.iter().any(is_one)
}

/// A server's keys for one store. Clones share them. The default has no wrapping key: it writes plaintext, and refuses
/// an encrypted store.
#[derive(Clone)]
pub struct Encryption {
    wrapping_keys: Arc<dyn Fn() -> Vec<WrappingKey> + Send + Sync>,
    loaded: Arc<RwLock<Loaded>>,
}

#[derive(Default)]
struct Loaded {
    /// The revision of the newest keyring seen; 0 while encryption is off.
    revision: u64,
    primary: u32,
    /// Also retired ones, one per rotation, which a cache that lags may still need.
    data_keys: BTreeMap<u32, Cipher>,
}

impl Default for Encryption {
    fn default() -> Self {
        Self::new(Vec::new)
    }
}

impl Encryption {
    /// `wrapping_keys` lists the keys that this server has at present. The first wraps new keyrings.
    pub fn new(wrapping_keys: impl Fn() -> Vec<WrappingKey> + Send + Sync + 'static) -> Self {
        Self {
            wrapping_keys: Arc::new(wrapping_keys),
            loaded: Arc::default(),
        }
    }

    /// The keys that this server has at present.
    pub fn wrapping_keys(&self) -> Vec<WrappingKeyId> {
        (self.wrapping_keys)()
            .into_iter()
            .map(|key| key.id)
            .collect()
    }

    /// Loads the keyring that the local member has applied, if it is new.
    ///
    /// # Errors
    /// The store's; 500 if this server lacks the wrapping key.
    pub async fn refresh(&self, store: &Store) -> Result<()> {
        match get(store, KEYRING, Consistency::Local).await? {
            Some(stored) if stored.mod_revision > self.loaded.read().revision => self.load(&stored),
            _ => Ok(()),
        }
    }

    /// Adds the keys of a version of the keyring, which may be older than the one in use.
    fn load(&self, stored: &KeyValue) -> Result<()> {
        let keyring = Keyring::decode(&stored.value)?;
        let data_keys = keyring.data_keys(&(self.wrapping_keys)())?;
        let mut loaded = self.loaded.write();
        loaded.data_keys.extend(data_keys);
        if stored.mod_revision > loaded.revision {
            (loaded.revision, loaded.primary) = (stored.mod_revision, keyring.primary);
        }
        Ok(())
    }

    /// Follows a write that a watch of all keys reports. Later values may need the keys that it brings.
    pub(super) fn observe(&self, written: &KeyValue) -> Result<()> {
        match written.key == KEYRING {
            true => self.load(written),
            false => Ok(()),
        }
    }

    /// The plaintext of any stored value, given that the keyring is at least as new.
    pub(super) fn decrypt(&self, stored: &KeyValue) -> Result<Bytes> {
        let encrypted = cipher::split(&stored.value).filter(|_| is_protected(&stored.key));
        let Some((id, sealed)) = encrypted else {
            return Ok(stored.value.clone());
        };
        let loaded = self.loaded.read();
        let plain = loaded
            .data_keys
            .get(&id)
            .and_then(|key| key.open(&stored.key, sealed));
        plain.map(Bytes::from).ok_or_else(|| {
            let key = String::from_utf8_lossy(&stored.key);
            ApiError::failure(format!("{key} cannot be decrypted with data key {id}"))
        })
    }

    /// A linearizable read, with decrypted values.
    ///
    /// # Errors
    /// The store's; 500 for a value that cannot be decrypted.
    pub async fn read(&self, store: &Store, range: KeyRange) -> Result<Vec<KeyValue>> {
        let mut found = store.range(RangeRequest::new(range)).await?.kvs;
        self.refresh(store).await?;
        for stored in &mut found {
            stored.value = self.decrypt(stored)?;
        }
        Ok(found)
    }

    /// Runs a transaction, and encrypts the protected values that its success branch puts.
    ///
    /// # Errors
    /// The store's; 500 if this server lacks the wrapping key.
    pub async fn txn(&self, store: &Store, txn: Txn) -> Result<TxnResponse> {
        self.txn_with_quota(store, txn, Quota::Enforced).await
    }

    pub(super) async fn txn_with_quota(
        &self,
        store: &Store,
        txn: Txn,
        quota: Quota,
    ) -> Result<TxnResponse> {
        for _ in 0..ATTEMPTS_MAX {
            let (encrypted, revision) = self.encrypt(txn.clone())?;
            let response = store.txn_with_quota(encrypted, quota).await?;
            if !response.succeeded {
                self.refresh(store).await?;
            }
            if response.succeeded || self.loaded.read().revision == revision {
                return Ok(response);
            }
        }
        Err(ApiError::unavailable("the encryption keys keep changing"))
    }

    /// The transaction to submit, and the revision of the keyring that it requires.
    fn encrypt(&self, mut txn: Txn) -> Result<(Txn, u64)> {
        let loaded = self.loaded.read();
        txn.compare.push(unchanged(KEYRING, loaded.revision));
        if loaded.revision == 0 {
            return Ok((txn, 0));
        }
        let cipher = loaded.data_keys.get(&loaded.primary);
        let cipher =
            cipher.ok_or_else(|| ApiError::internal("the keyring lacks its primary key"))?;
        for op in &mut txn.success {
            if let Op::Put { key, value, .. } = op
                && is_protected(key)
            {
                *value = cipher.encrypt(loaded.primary, key, value)?;
            }
        }
        Ok((txn, loaded.revision))
    }
}

async fn get(
    store: &Store,
    key: &'static str,
    consistency: Consistency,
) -> Result<Option<KeyValue>> {
    let request = RangeRequest {
        consistency,
        ..RangeRequest::new(KeyRange::key(key))
    };
    Ok(store.range(request).await?.kvs.pop())
}
