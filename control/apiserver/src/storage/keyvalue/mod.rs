//! Buckets of keys and values in the replicated store, which pods open through `wasi:keyvalue`.
//!
//! Each namespace has a ledger with the usage of its buckets, and **every write to a bucket also
//! writes the ledger**, on the condition that it is unchanged. One comparison thus guards
//! everything that the write relied on: other keys, totals and quotas. For throughput, the queued
//! writes of a namespace are planned in order ([`plan`]) and committed as one transaction, while
//! the next batch accumulates.
//!
//! Servers compete for a ledger. One that loses retries, and records the conflict in a separate
//! key. The next winner sees that key and pauses briefly, so a server near the leader cannot starve
//! a distant one.

mod expiry;
mod plan;
mod read;
#[cfg(test)]
mod tests;

use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use euston_api::keyvalue::{CALL_BYTES_MAX, CallResponse, DATA, Delete, Found, List, Verb};
use euston_model::buckets::NamespaceUsage;
use euston_model::error::{ApiError, Result};
use parking_lot::Mutex;
use raft_store::{
    Compare, CompareOp, Consistency, KeyRange, KeyValue as Stored, Op, OpResponse, Quota,
    RangeRequest, RangeResponse, Revision, Store, Txn,
};
use tokio::sync::oneshot;

use super::{removal, unchanged};
use expiry::{Millis, TTLS, deadline, deadline_path, has_passed, read_ttls};
use plan::{BucketKey, Outcome, Plan, Refusal, Write};

pub use plan::Limits;
pub use read::Reader;

/// The prefix of values, followed by namespace, bucket and key.
const VALUES: &str = "/euston/keyvalue/data/";
/// Ledgers: a namespace follows.
const LEDGERS: &str = "/euston/keyvalue/ledger/";
/// The prefix of the keys in which servers record a conflict, followed by the namespace.
const WAITING: &str = "/euston/keyvalue/waiting/";

/// Keys that are written together. The store takes 1,024 steps in a transaction, and a key with a deadline needs two.
const BATCH_KEYS_MAX: usize = 500;
/// Bytes that are written together. The store takes 3 MiB in a transaction, with the keys in full length.
const BATCH_BYTES_MAX: usize = CALL_BYTES_MAX + (CALL_BYTES_MAX >> 2);
/// The allowance for the prefix of each key in the store.
const KEY_OVERHEAD: usize = 192;
/// How long a server pauses after a write if others wait for the ledger: the duration of that
/// write, clamped to this range.
const PAUSE: (Duration, Duration) = (Duration::from_millis(2), Duration::from_millis(50));

/// The buckets of all namespaces. Clones share state.
#[derive(Clone)]
pub struct KeyValue {
    store: Store,
    clock: fn() -> Millis,
    /// Queued writes by namespace. The caller that creates an entry starts the task that commits
    /// them.
    lanes: Arc<Mutex<HashMap<String, VecDeque<Waiting>>>>,
}

/// The handle of a queued write. Dropping it cancels the write, unless its commit has begun.
pub struct PendingWrite(oneshot::Receiver<Result<CallResponse>>);

impl PendingWrite {
    /// Waits for the commit.
    ///
    /// # Errors
    /// 403 if a limit would be exceeded, 422 for a value that is not a number; the store's.
    pub async fn result(self) -> Result<CallResponse> {
        let closed = |_| ApiError::unavailable("the API server is shutting down");
        self.0.await.map_err(closed)?
    }
}

/// A write that waits.
struct Waiting {
    write: Write,
    /// The namespace's key, which must exist for the write to succeed.
    guard: String,
    reply: oneshot::Sender<Result<CallResponse>>,
}

impl Waiting {
    fn size(&self) -> (usize, usize) {
        let sizes = self.write.verb.sizes();
        let bytes = sizes
            .iter()
            .map(|(key, value)| 2 * (KEY_OVERHEAD + key.len()) + value);
        (sizes.len(), bytes.sum())
    }

    fn answer(self, answer: Result<CallResponse>) {
        // The caller may have stopped waiting.
        let _ = self.reply.send(answer);
    }
}

impl KeyValue {
    /// The buckets in `store`.
    pub fn new(store: Store) -> Self {
        KeyValue {
            store,
            clock: expiry::cluster_time,
            lanes: Arc::default(),
        }
    }

    /// A reader for calls that have already arrived.
    pub fn reader(&self) -> Reader<'_> {
        Reader::new(&self.store, self.clock)
    }

    /// Queues a linearizable and atomic write, which requires that the store key `guard` exists.
    /// Writes that are queued together are committed together.
    pub fn write(
        &self,
        namespace: &str,
        bucket: &str,
        verb: Verb,
        limits: Limits,
        guard: String,
    ) -> PendingWrite {
        let (reply, answer) = oneshot::channel();
        let bucket = bucket.to_owned();
        let write = Write {
            bucket,
            verb,
            limits,
        };
        let waiting = Waiting {
            write,
            guard,
            reply,
        };
        match self.lanes.lock().entry(namespace.to_owned()) {
            Entry::Occupied(mut lane) => lane.get_mut().push_back(waiting),
            Entry::Vacant(lane) => {
                lane.insert(VecDeque::from([waiting]));
                tokio::spawn(Lane::new(self.clone(), namespace).run());
            }
        }
        PendingWrite(answer)
    }

    /// What the buckets of every namespace hold, or those of one. An empty bucket is listed if it has a time to live.
    ///
    /// # Errors
    /// The store's.
    pub async fn ledgers(&self, namespace: Option<&str>) -> Result<Vec<(String, NamespaceUsage)>> {
        let request = |prefix: &'static str, consistency| RangeRequest {
            consistency,
            ..RangeRequest::new(match namespace {
                Some(namespace) => KeyRange::key(format!("{prefix}{namespace}")),
                None => KeyRange::prefix(prefix),
            })
        };
        let namespace_of = |kv: &Stored| {
            let key = String::from_utf8_lossy(&kv.key);
            key.rsplit('/').next().unwrap_or_default().to_owned()
        };
        let mut ledgers = BTreeMap::new();
        let found = self
            .store
            .range(request(LEDGERS, Consistency::Linearizable));
        for kv in &found.await?.kvs {
            ledgers.insert(namespace_of(kv), read_ledger(Some(kv))?);
        }
        let found = self.store.range(request(TTLS, Consistency::Local));
        for kv in &found.await?.kvs {
            let ledger = ledgers.entry(namespace_of(kv)).or_default();
            for bucket in read_ttls(Some(kv))?.into_keys() {
                ledger.entry(bucket).or_default();
            }
        }
        Ok(ledgers.into_iter().collect())
    }

    /// Removes a bucket's keys, and then its time to live. What others write meanwhile may stay.
    ///
    /// # Errors
    /// The store's.
    pub async fn empty(&self, namespace: &str, bucket: &str, guard: &str) -> Result<()> {
        let mut after = None;
        loop {
            let limit = BATCH_KEYS_MAX as u32;
            let list = List {
                after,
                limit,
                ..List::default()
            };
            // With this clock, expired keys are listed too.
            let mut reader = Reader::new(&self.store, || 0);
            let CallResponse { keys, more, .. } = reader.list(namespace, bucket, list).await?;
            after = keys.last().cloned();
            if !keys.is_empty() {
                let verb = Verb::Delete(Delete { keys });
                let write = self.write(namespace, bucket, verb, Limits::NONE, guard.to_owned());
                write.result().await?;
            }
            if !more {
                return self.set_ttl(namespace, bucket, 0, guard).await;
            }
        }
    }
}

/// Commits the writes of one namespace until its queue is empty.
struct Lane {
    all: KeyValue,
    namespace: String,
    /// The lane has had a conflict since its last commit.
    lost: bool,
}

impl Drop for Lane {
    /// If the task is cancelled, as at runtime shutdown, drops the queue so that its callers do not
    /// wait forever.
    fn drop(&mut self) {
        if !self.namespace.is_empty() {
            self.all.lanes.lock().remove(&self.namespace);
        }
    }
}

/// How an attempt to write ended.
enum Attempt {
    /// Committed; true if other servers wait for the ledger.
    Won(bool),
    /// Another server was faster.
    Lost,
}

impl Lane {
    fn new(all: KeyValue, namespace: &str) -> Self {
        let namespace = namespace.to_owned();
        Lane {
            all,
            namespace,
            lost: false,
        }
    }

    async fn run(mut self) {
        while let Some(batch) = self.next() {
            self.carry_out(batch).await;
        }
    }

    /// The next batch of queued writes; `None` if there are none, which ends the lane.
    fn next(&mut self) -> Option<Vec<Waiting>> {
        let mut lanes = self.all.lanes.lock();
        let queue = lanes.get_mut(&self.namespace)?;
        let (mut batch, mut keys, mut bytes) = (Vec::new(), 0, 0);
        while let Some(next) = queue.front() {
            if next.reply.is_closed() {
                // Skip a write whose caller has given up. This also bounds the queue by the number
                // of waiting callers.
                queue.pop_front();
                continue;
            }
            let size = next.size();
            (keys, bytes) = (keys + size.0, bytes + size.1);
            if !batch.is_empty() && (keys > BATCH_KEYS_MAX || bytes > BATCH_BYTES_MAX) {
                break;
            }
            batch.extend(queue.pop_front());
        }
        if batch.is_empty() {
            lanes.remove(&self.namespace);
            // Keep `drop` from removing a later lane of the same namespace.
            self.namespace.clear();
            return None;
        }
        Some(batch)
    }

    async fn carry_out(&mut self, mut batch: Vec<Waiting>) {
        let began = Instant::now();
        while !batch.is_empty() {
            let attempt = Instant::now();
            match self.attempt(&mut batch).await {
                Ok(Attempt::Won(wanted)) => {
                    if wanted && !self.lost {
                        let pause = attempt.elapsed().clamp(PAUSE.0, PAUSE.1);
                        tokio::time::sleep(pause).await;
                    }
                    self.lost = false;
                }
                Ok(Attempt::Lost) if began.elapsed() < self.all.store.request_timeout() => {
                    self.lost = true
                }
                Ok(Attempt::Lost) => {
                    let error = ApiError::too_many_requests(format!(
                        "writes to the buckets of namespace {:?} kept conflicting with other servers; nothing was written",
                        self.namespace
                    ));
                    answer_all(&mut batch, &error);
                }
                Err(error) => answer_all(&mut batch, &error),
            }
        }
    }

    /// Reads a key from the local member, optionally at a revision. A write based on a stale read
    /// fails to commit.
    async fn local(&self, key: String, at_revision: Option<Revision>) -> Result<RangeResponse> {
        let request = RangeRequest {
            at_revision,
            consistency: Consistency::Local,
            ..RangeRequest::new(KeyRange::key(key))
        };
        self.all.store.range(request).await.map_err(ApiError::from)
    }

    /// Plans and commits. Writes that got a response are removed from the batch.
    async fn attempt(&mut self, batch: &mut Vec<Waiting>) -> Result<Attempt> {
        let store = &self.all.store;
        let ledger_key = format!("{LEDGERS}{}", self.namespace);
        // Read everything at one revision: any later write to a bucket changes the ledger. A ledger
        // that was absent and is absent again means the same in both cases: there are no keys.
        let read = self.local(ledger_key.clone(), None).await?;
        let (at, stored) = (Some(read.revision), read.kvs.into_iter().next());
        let seen = stored.as_ref().map_or(0, |kv| kv.mod_revision);
        let ledger = read_ledger(stored.as_ref())?;
        let guard = batch.first().map(|w| w.guard.clone()).unwrap_or_default();
        if self.local(guard.clone(), at).await?.kvs.is_empty() {
            return Err(ApiError::not_found("", "namespaces", &self.namespace));
        }
        let ttls_key = format!("{TTLS}{}", self.namespace);
        let stored = self.local(ttls_key.clone(), at).await?.kvs.pop();
        let ttls_seen = stored.as_ref().map_or(0, |kv| kv.mod_revision);
        let (ttls, now) = (read_ttls(stored.as_ref())?, (self.all.clock)());
        let mut values: HashMap<BucketKey, Found> = HashMap::new();
        // The keys that have a deadline, and whether it has passed.
        let mut deadlines: HashMap<BucketKey, bool> = HashMap::new();
        for Waiting { write, .. } in batch.iter() {
            for (key, _) in write.verb.sizes() {
                let place = (write.bucket.clone(), key.to_owned());
                if let Entry::Vacant(empty) = values.entry(place) {
                    let path = path(&self.namespace, &write.bucket, key);
                    let Some(kv) = self.local(path, at).await?.kvs.pop() else {
                        continue;
                    };
                    let path = deadline_path(&self.namespace, &write.bucket, key);
                    if let Some(deadline) = self.local(path, at).await?.kvs.first() {
                        deadlines.insert(empty.key().clone(), has_passed(deadline, now));
                    }
                    empty.insert(found(kv));
                }
            }
        }
        let before = ledger.clone();
        let mut plan = Plan::new(values, ledger);
        for (place, _) in deadlines.iter().filter(|(_, passed)| **passed) {
            plan.expire(place);
        }
        let outcomes: Vec<Outcome> = batch.iter().map(|w| plan.add(&w.write)).collect();
        let (changes, ledger) = plan.finish();
        let attempt = if changes.is_empty() {
            // Nothing to write, but the results are valid only if the ledger is still current.
            let now = RangeRequest::new(KeyRange::key(ledger_key));
            let now = store.range(now).await?.kvs.pop();
            match now.map_or(0, |kv| kv.mod_revision) == seen {
                true => Attempt::Won(false),
                false => Attempt::Lost,
            }
        } else {
            // A deletion also writes the ledger.
            let quota = match changes.iter().all(|(_, value)| value.is_none()) {
                true => Quota::Exempt,
                false => Quota::Enforced,
            };
            let mut success = Vec::new();
            for (place, value) in changes {
                let (bucket, key) = &place;
                let deadline_path = || deadline_path(&self.namespace, bucket, key);
                if let Some(ttl) = ttls.get(bucket).filter(|_| value.is_some()) {
                    success.push(Op::put(deadline_path(), deadline(now, *ttl)));
                } else if deadlines.contains_key(&place) {
                    success.push(removal(deadline_path()));
                }
                let path = path(&self.namespace, bucket, key);
                success.push(match value {
                    Some(value) => Op::put(path, value),
                    None => removal(path),
                });
            }
            if !ledger.is_empty() {
                let text = serde_json::to_vec(&ledger).map_err(ApiError::internal)?;
                success.push(Op::put(ledger_key.clone(), text));
            } else if !before.is_empty() {
                success.push(removal(ledger_key.clone()));
            }
            let waiting = format!("{WAITING}{}", self.namespace);
            success.push(removal(waiting.clone()));
            let txn = Txn {
                compare: vec![
                    unchanged(&ledger_key, seen),
                    unchanged(&ttls_key, ttls_seen),
                    Compare::mod_revision(guard, CompareOp::Greater, 0),
                ],
                success,
                failure: vec![Op::put(waiting, "")],
            };
            let response = store.txn_with_quota(txn, quota).await?;
            let wanted = matches!(
                response.responses.last(),
                Some(OpResponse::Delete { deleted: 1.., .. })
            );
            match response.succeeded {
                true => Attempt::Won(wanted),
                false => Attempt::Lost,
            }
        };
        if matches!(attempt, Attempt::Won(_)) {
            let mut later = Vec::new();
            for (waiting, outcome) in std::mem::take(batch).into_iter().zip(outcomes) {
                match outcome {
                    Outcome::Done(answer) => waiting.answer(Ok(answer)),
                    Outcome::Refused(why) => waiting.answer(Err(refusal(why))),
                    Outcome::Later => later.push(waiting),
                }
            }
            *batch = later;
        }
        Ok(attempt)
    }
}

fn answer_all(batch: &mut Vec<Waiting>, error: &ApiError) {
    for waiting in batch.drain(..) {
        waiting.answer(Err(error.clone()));
    }
}

fn refusal(why: Refusal) -> ApiError {
    use euston_api::keyvalue::{BUCKETS, GROUP};
    match why {
        Refusal::Quota(why) => ApiError::forbidden(GROUP, &format!("{BUCKETS}/{DATA}"), "", &why),
        Refusal::Value(why) => ApiError::unprocessable(why),
    }
}

fn path(namespace: &str, bucket: &str, key: &str) -> String {
    format!("{VALUES}{namespace}/{bucket}/{key}")
}

fn found(kv: Stored) -> Found {
    Found {
        version: kv.mod_revision,
        value: kv.value,
    }
}

fn read_ledger(stored: Option<&Stored>) -> Result<NamespaceUsage> {
    let Some(kv) = stored else {
        return Ok(NamespaceUsage::new());
    };
    serde_json::from_slice(&kv.value).map_err(|error| {
        let key = String::from_utf8_lossy(&kv.key);
        ApiError::internal(format!(
            "failed to decode the bucket usage stored at {key}: {error}"
        ))
    })
}
