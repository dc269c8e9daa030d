//! Expiry of entries.
//!
//! A bucket may have a time to live. Each write to such a bucket stores a deadline beside the value, in the same
//! transaction, so the values' format is that of earlier releases. Reads and writes treat an entry past its deadline as
//! absent, and the leader removes such entries periodically.

use std::collections::BTreeMap;

use euston_api::keyvalue::{Get, Verb};
use euston_model::error::{ApiError, Result};
use raft_store::{
    Compare, CompareOp, Consistency, KeyRange, KeyValue as Stored, Op, Quota, RangeRequest, Txn,
};

use super::{BATCH_KEYS_MAX, KeyValue, Limits};
use crate::storage::{from, removal, unchanged};

/// The prefix of [`Ttls`] as JSON, followed by the namespace.
pub(super) const TTLS: &str = "/euston/keyvalue/ttl/";
/// The prefix of deadlines, followed by namespace, bucket and key. A deadline is a big-endian [`Millis`], and then the
/// seconds to live as a big-endian `u32`, which release 0.3.0 neither writes nor reads.
const DEADLINES: &str = "/euston/keyvalue/deadline/";

/// Servers of a lower level would return expired entries, and write values without deadlines.
const SINCE_FEATURE_LEVEL: u32 = 5;
/// Buckets of a namespace with a time to live. Every write reads all of them; one more is refused.
const TTLS_MAX: usize = 256;
/// Deadlines that a sweep reads at a time.
const SWEEP_PAGE: usize = 20_000;
/// Attempts to change a time to live while other requests change those of the same namespace.
const ATTEMPTS_MAX: usize = 16;

/// Milliseconds since the Unix epoch.
pub(super) type Millis = u64;
/// Seconds to live, by bucket.
pub(super) type Ttls = BTreeMap<String, u32>;

pub(super) fn cluster_time() -> Millis {
    Millis::try_from(euston_clock::now().as_millisecond()).unwrap_or(0)
}

pub(super) fn deadline_path(namespace: &str, bucket: &str, key: &str) -> String {
    format!("{DEADLINES}{namespace}/{bucket}/{key}")
}

/// The stored deadline of an entry that is written at `now`.
pub(super) fn deadline(now: Millis, ttl_seconds: u32) -> Vec<u8> {
    let deadline = now.saturating_add(Millis::from(ttl_seconds) * 1_000);
    [&deadline.to_be_bytes()[..], &ttl_seconds.to_be_bytes()].concat()
}

pub(super) fn has_passed(deadline: &Stored, now: Millis) -> bool {
    let Some((end, rest)) = deadline.value.split_first_chunk() else {
        return false;
    };
    let end = Millis::from_be_bytes(*end);
    // Without its time to live, an entry may precede every jump of the clock.
    let ttl = (rest.first_chunk()).map_or(end, |seconds| {
        Millis::from(u32::from_be_bytes(*seconds)) * 1_000
    });
    let time = |millis: Millis| jiff::Timestamp::from_millisecond(millis.try_into().ok()?).ok();
    let times = time(end.saturating_sub(ttl)).zip(time(now));
    times.is_some_and(|(written, now)| euston_clock::age(written, now).as_millis() >= ttl.into())
}

pub(super) fn read_ttls(stored: Option<&Stored>) -> Result<Ttls> {
    let decoded = stored.map(|kv| serde_json::from_slice(&kv.value));
    decoded.unwrap_or(Ok(Ttls::new())).map_err(|error| {
        ApiError::internal(format!("failed to decode buckets' times to live: {error}"))
    })
}

impl KeyValue {
    /// A bucket's time to live in seconds.
    ///
    /// # Errors
    /// The store's.
    pub async fn ttl(&self, namespace: &str, bucket: &str) -> Result<Option<u32>> {
        let request = RangeRequest::new(KeyRange::key(format!("{TTLS}{namespace}")));
        let found = self.store.range(request).await?;
        Ok(read_ttls(found.kvs.first())?.remove(bucket))
    }

    /// Sets the time to live of the entries that are written from now on; 0 removes it. The store key `guard` must exist.
    ///
    /// # Errors
    /// 422 during a rolling upgrade, or if too many buckets have one; the store's.
    pub async fn set_ttl(
        &self,
        namespace: &str,
        bucket: &str,
        seconds: u32,
        guard: &str,
    ) -> Result<()> {
        if seconds > 0 && self.store.feature_level() < SINCE_FEATURE_LEVEL {
            return Err(ApiError::unprocessable(
                "entries can expire only when every server is running and upgraded; see `euston member list`",
            ));
        }
        let key = format!("{TTLS}{namespace}");
        for _ in 0..ATTEMPTS_MAX {
            let request = RangeRequest::new(KeyRange::key(key.clone()));
            let stored = self.store.range(request).await?.kvs.pop();
            let mut ttls = read_ttls(stored.as_ref())?;
            let (former, quota) = match seconds {
                0 => (ttls.remove(bucket), Quota::Exempt),
                _ => (ttls.insert(bucket.to_owned(), seconds), Quota::Enforced),
            };
            if former.unwrap_or(0) == seconds {
                return Ok(());
            }
            if ttls.len() > TTLS_MAX {
                return Err(ApiError::unprocessable(format!(
                    "at most {TTLS_MAX} buckets of a namespace may have a time to live"
                )));
            }
            let json = serde_json::to_vec(&ttls).map_err(ApiError::internal)?;
            let txn = Txn {
                compare: vec![
                    unchanged(&key, stored.map_or(0, |kv| kv.mod_revision)),
                    Compare::mod_revision(guard.to_owned(), CompareOp::Greater, 0),
                ],
                success: vec![match ttls.is_empty() {
                    true => removal(key.clone()),
                    false => Op::put(key.clone(), json),
                }],
                failure: Vec::new(),
            };
            if self.store.txn_with_quota(txn, quota).await?.succeeded {
                return Ok(());
            }
        }
        Err(ApiError::too_many_requests(format!(
            "the namespace {namespace:?} kept changing; the time to live was not set"
        )))
    }

    /// Removes the expired entries of all namespaces. `guard` returns a namespace's store key.
    ///
    /// # Errors
    /// The store's. A namespace that fails does not stop the others.
    pub async fn remove_expired(&self, guard: impl Fn(&str) -> String) -> Result<()> {
        let (mut range, mut result) = (KeyRange::prefix(DEADLINES), Ok(()));
        loop {
            let request = RangeRequest {
                limit: SWEEP_PAGE,
                consistency: Consistency::Local,
                ..RangeRequest::new(range.clone())
            };
            let page = self.store.range(request).await?;
            for ((namespace, bucket), keys) in expired(&page.kvs, (self.clock)()) {
                for keys in keys.chunks(BATCH_KEYS_MAX) {
                    // A write removes the expired entries that it names, and leaves those that were written meanwhile.
                    let verb = Verb::Get(Get {
                        keys: keys.iter().map(|&key| key.to_owned()).collect(),
                        without_values: true,
                    });
                    let write = self.write(namespace, bucket, verb, Limits::NONE, guard(namespace));
                    if let Err(error) = write.result().await {
                        result = Err(error);
                        break;
                    }
                }
            }
            match page.kvs.last().filter(|_| page.more) {
                Some(last) => range = from(range, [&last.key[..], b"\0"].concat()),
                None => return result,
            }
        }
    }
}

/// The keys whose deadlines have passed, by namespace and bucket.
fn expired(deadlines: &[Stored], now: Millis) -> BTreeMap<(&str, &str), Vec<&str>> {
    let passed = deadlines.iter().filter(|kv| has_passed(kv, now));
    let entries = passed.filter_map(|kv| {
        let path = std::str::from_utf8(&kv.key).ok()?.strip_prefix(DEADLINES)?;
        let (namespace, rest) = path.split_once('/')?;
        let (bucket, key) = rest.split_once('/')?;
        Some(((namespace, bucket), key))
    });
    let mut keys: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (bucket, key) in entries {
        keys.entry(bucket).or_default().push(key);
    }
    keys
}
