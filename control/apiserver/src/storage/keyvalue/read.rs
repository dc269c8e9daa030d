//! Linearizable reads of buckets.

use std::collections::HashSet;

use euston_api::keyvalue::{CALL_BYTES_MAX, CallResponse, Get, List, PAGE_KEYS_MAX};
use euston_model::error::{ApiError, Result};
use raft_store::{Consistency, KeyRange, RangeRequest, Revision, Store};

use super::expiry::{Millis, deadline_path, has_passed};
use super::{found, path};
use crate::storage::from;

/// Reads behind one barrier, which the first read waits for. They are linearizable only for calls
/// that arrived before that read.
pub struct Reader<'a> {
    store: &'a Store,
    clock: fn() -> Millis,
    barrier: Option<Result<Revision>>,
}

impl<'a> Reader<'a> {
    pub(super) fn new(store: &'a Store, clock: fn() -> Millis) -> Self {
        let barrier = None;
        Reader {
            store,
            clock,
            barrier,
        }
    }

    async fn revision(&mut self) -> Result<Revision> {
        if let Some(result) = &self.barrier {
            return result.clone();
        }
        let result = self.store.read_index().await.map_err(ApiError::from);
        self.barrier.insert(result).clone()
    }

    /// Those of a bucket's keys from `first` to `last` that have expired.
    async fn expired(
        &self,
        (namespace, bucket): (&str, &str),
        (first, last): (&str, &str),
        revision: Revision,
    ) -> Result<HashSet<Vec<u8>>> {
        let start = deadline_path(namespace, bucket, first);
        let prefix_bytes = start.len() - first.len();
        let end = deadline_path(namespace, bucket, last) + "\0";
        let request = RangeRequest {
            at_revision: Some(revision),
            consistency: Consistency::Local,
            ..RangeRequest::new(KeyRange::between(start, end))
        };
        let deadlines = self.store.range(request).await?.kvs;
        let passed = deadlines.iter().filter(|kv| has_passed(kv, (self.clock)()));
        Ok(passed.map(|kv| kv.key[prefix_bytes..].to_vec()).collect())
    }

    /// Reads keys atomically.
    ///
    /// # Errors
    /// 413 for a response that is too large; the store's.
    pub async fn get(&mut self, namespace: &str, bucket: &str, get: Get) -> Result<CallResponse> {
        let revision = self.revision().await?;
        let mut answer = CallResponse::default();
        let mut bytes = 0;
        for key in &get.keys {
            let request = RangeRequest {
                at_revision: Some(revision),
                keys_only: get.without_values,
                consistency: Consistency::Local,
                ..RangeRequest::new(KeyRange::key(path(namespace, bucket, key)))
            };
            let mut stored = self.store.range(request).await?.kvs.pop();
            if stored.is_some() {
                let expired = self.expired((namespace, bucket), (key, key), revision);
                if !expired.await?.is_empty() {
                    stored = None;
                }
            }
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
    pub async fn list(
        &mut self,
        namespace: &str,
        bucket: &str,
        list: List,
    ) -> Result<CallResponse> {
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
        let mut answer = CallResponse::default();
        // Expired keys leave room in a page, which is filled from the next.
        for page_keys in std::iter::once(limit).chain(std::iter::repeat(PAGE_KEYS_MAX)) {
            let request = RangeRequest {
                limit: page_keys,
                keys_only: true,
                consistency: Consistency::Local,
                ..RangeRequest::new(range.clone())
            };
            let page = self.store.range(request).await?;
            let keys = page.kvs.iter();
            let keys =
                keys.filter_map(|kv| std::str::from_utf8(&kv.key).ok()?.strip_prefix(&within));
            let keys: Vec<&str> = keys.collect();
            let (Some(&first), Some(&last)) = (keys.first(), keys.last()) else {
                break;
            };
            let expired = self.expired((namespace, bucket), (first, last), page.revision);
            let expired = expired.await?;
            let live = keys
                .into_iter()
                .filter(|key| !expired.contains(key.as_bytes()));
            answer.keys.extend(live.map(str::to_owned));
            if answer.keys.len() >= limit || !page.more {
                answer.more = page.more || answer.keys.len() > limit;
                answer.keys.truncate(limit);
                break;
            }
            range = from(range, format!("{within}{last}\0"));
        }
        Ok(answer)
    }
}
