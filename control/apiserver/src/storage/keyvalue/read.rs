//! Linearizable reads of buckets.

use euston_api::keyvalue::{Answer, CALL_BYTES_MAX, Get, List, PAGE_KEYS_MAX};
use euston_model::error::{ApiError, Result};
use raft_store::{Consistency, KeyRange, RangeRequest, Revision, Store};

use super::{found, path};
use crate::storage::from;

/// Reads behind one barrier, which the first read waits for. They are linearizable only for calls
/// that arrived before that read.
pub struct Reader<'a> {
    store: &'a Store,
    barrier: Option<Result<Revision>>,
}

impl<'a> Reader<'a> {
    pub(super) fn new(store: &'a Store) -> Self {
        let barrier = None;
        Reader { store, barrier }
    }

    async fn revision(&mut self) -> Result<Revision> {
        if let Some(result) = &self.barrier {
            return result.clone();
        }
        let result = self.store.read_index().await.map_err(ApiError::from);
        self.barrier.insert(result).clone()
    }

    /// Reads keys atomically.
    ///
    /// # Errors
    /// 413 for a response that is too large; the store's.
    pub async fn get(&mut self, namespace: &str, bucket: &str, get: Get) -> Result<Answer> {
        let revision = self.revision().await?;
        let mut answer = Answer::default();
        let mut bytes = 0;
        for key in &get.keys {
            let request = RangeRequest {
                at_revision: Some(revision),
                keys_only: get.without_values,
                consistency: Consistency::Local,
                ..RangeRequest::new(KeyRange::key(path(namespace, bucket, key)))
            };
            let stored = self.store.range(request).await?.kvs.pop();
            let found = stored.map(found).unwrap_or_default();
            bytes += found.value.len();
            if bytes > CALL_BYTES_MAX {
                return Err(ApiError::too_large(CALL_BYTES_MAX));
            }
            answer.found.push(found);
        }
        Ok(answer)
    }

    /// Reads a page of keys.
    ///
    /// # Errors
    /// The store's.
    pub async fn list(&mut self, namespace: &str, bucket: &str, list: List) -> Result<Answer> {
        self.revision().await?;
        let within = path(namespace, bucket, "");
        let mut range = KeyRange::prefix(format!("{within}{}", list.prefix));
        if let Some(after) = list.after.filter(|after| *after >= list.prefix) {
            // The first key that is greater.
            range = from(range, format!("{within}{after}\0"));
        }
        let limit = match list.limit as usize {
            0 => PAGE_KEYS_MAX,
            limit => limit.min(PAGE_KEYS_MAX),
        };
        let request = RangeRequest {
            limit,
            keys_only: true,
            consistency: Consistency::Local,
            ..RangeRequest::new(range)
        };
        let page = self.store.range(request).await?;
        let keys = page.kvs.iter().filter_map(|kv| {
            let key = std::str::from_utf8(&kv.key).ok()?;
            Some(key.strip_prefix(&within)?.to_owned())
        });
        Ok(Answer {
            keys: keys.collect(),
            more: page.more,
            ..Answer::default()
        })
    }
}
