//! Keys that the cluster generates for itself. They are not API objects and are not cached.

use bytes::Bytes;
use euston_model::error::{ApiError, Result};
use raft_store::{KeyRange, Op, Txn};

use super::{Storage, unchanged};

/// Every such key begins with this.
const ROOT: &str = "/euston/keys/";

impl Storage {
    /// The value stored as `name`. The first server to call this stores the result of `made`; all
    /// others get that value.
    ///
    /// # Errors
    /// The store's.
    pub async fn once(&self, name: &str, made: impl FnOnce() -> Result<Vec<u8>>) -> Result<Bytes> {
        let key = format!("{ROOT}{name}");
        if let Some(value) = self.kept(&key).await? {
            return Ok(value);
        }
        let txn = Txn {
            compare: vec![unchanged(&key, 0)],
            success: vec![Op::put(key.clone(), Bytes::from(made()?))],
            failure: Vec::new(),
        };
        // Read it back, since another server's write may have come first.
        self.encryption.txn(&self.store, txn).await?;
        self.kept(&key).await?.ok_or_else(|| {
            ApiError::internal(format!(
                "{key} is missing from the store after it was written"
            ))
        })
    }

    /// The names and values of all keys whose name starts with `name`.
    ///
    /// # Errors
    /// The store's.
    pub async fn all_kept(&self, name: &str) -> Result<Vec<(String, Bytes)>> {
        let range = KeyRange::prefix(format!("{ROOT}{name}"));
        let found = self.encryption.read(&self.store, range).await?;
        let named = |key: &[u8]| {
            let name = key.strip_prefix(ROOT.as_bytes()).unwrap_or(key);
            String::from_utf8_lossy(name).into_owned()
        };
        let kept = found.iter();
        Ok(kept.map(|kv| (named(&kv.key), kv.value.clone())).collect())
    }

    /// Stores a value. False if the name exists.
    ///
    /// # Errors
    /// The store's.
    pub async fn keep(&self, name: &str, value: Vec<u8>) -> Result<bool> {
        let key = format!("{ROOT}{name}");
        let txn = Txn {
            compare: vec![unchanged(&key, 0)],
            success: vec![Op::put(key, Bytes::from(value))],
            failure: Vec::new(),
        };
        Ok(self.encryption.txn(&self.store, txn).await?.succeeded)
    }

    /// Deletes a value.
    ///
    /// # Errors
    /// The store's.
    pub async fn forget(&self, name: &str) -> Result<()> {
        let key = KeyRange::key(format!("{ROOT}{name}"));
        self.store.txn(Txn::delete(key)).await?;
        Ok(())
    }

    async fn kept(&self, key: &str) -> Result<Option<Bytes>> {
        let range = KeyRange::key(key.to_owned());
        let found = self.encryption.read(&self.store, range).await?;
        Ok(found.first().map(|kv| kv.value.clone()))
    }
}
