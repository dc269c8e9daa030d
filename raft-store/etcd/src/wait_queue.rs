//! The queue behind locks and elections.
//!
//! A contender puts a key under a name, attached to a lease. The oldest key holds the lock. Every
//! other contender waits for the deletion of the key just before its own, so each deletion wakes
//! only one. The keys are the same as those of etcd's client libraries (`clientv3/concurrency` of
//! etcd 3.4), so both can share a name.

use std::sync::Arc;

use bytes::Bytes;
use raft_store::{
    Compare, CompareOp, Error, EventKind, KeyRange, KeyValue, Op, OpResponse, RangeRequest,
    Revision, Txn, WatchError,
};
use tonic::Status;

use crate::context::Context;
use crate::translate::{Refused, status_of, watch_status};

/// The TTL of the lease that is granted if the client supplies none, as in etcd.
const LEASE_SECONDS: i64 = 60;

/// The keys of the contenders for a name.
pub(crate) fn keys_of(name: &[u8]) -> KeyRange {
    KeyRange::prefix([name, b"/"].concat())
}

/// A contender's key.
#[derive(Clone)]
pub(crate) struct Contender {
    pub(crate) key: Bytes,
    /// Its create revision, which orders the queue.
    pub(crate) since: Revision,
    pub(crate) lease: i64,
}

impl Contender {
    /// Applies an operation if the key has not been deleted or recreated. Returns the revision if
    /// so.
    pub(crate) async fn update(
        &self,
        context: &Context,
        op: Op,
    ) -> Result<Option<Revision>, Status> {
        let txn = Txn {
            compare: vec![Compare::create_revision(
                self.key.clone(),
                CompareOp::Equal,
                self.since,
            )],
            success: vec![op],
            ..Txn::default()
        };
        let answer = context.store.txn(txn).await;
        let answer = answer.map_err(|error| status_of(&error))?;
        Ok(answer.succeeded.then_some(answer.revision))
    }

    /// Leaves the queue.
    pub(crate) async fn leave(&self, context: &Context) -> Result<Option<Revision>, Status> {
        let delete = Op::Delete {
            range: KeyRange::Key(self.key.clone()),
            prev_kv: false,
        };
        self.update(context, delete).await
    }
}

/// Joins the queue and waits to be first. Returns the key, and the revision at which it became
/// first.
///
/// A contender that already has a key under this lease keeps it, with `value` as its new value. If
/// the future is dropped, the contender leaves the queue, unless it was in it before.
pub(crate) async fn take(
    context: &Arc<Context>,
    name: Bytes,
    lease: i64,
    value: Bytes,
) -> Result<(Contender, Revision), Status> {
    let keys = keys_of(&name);
    // A separate task, so that the key is still removed if the client disconnects during this call.
    let waiting = tokio::spawn(Waiting::begin(Arc::clone(context), name, lease, value)).await;
    let mut waiting = waiting.map_err(|error| Status::internal(error.to_string()))??;
    let first_at = wait(context, &keys, &waiting.place).await?;
    waiting.leaves = false;
    Ok((waiting.place.clone(), first_at))
}

/// A queued contender, which leaves the queue on drop.
struct Waiting {
    context: Arc<Context>,
    place: Contender,
    leaves: bool,
}

impl Waiting {
    async fn begin(
        context: Arc<Context>,
        name: Bytes,
        lease: i64,
        value: Bytes,
    ) -> Result<Self, Status> {
        let store = &context.store;
        let lease = if lease == 0 {
            let granted = store.lease_grant(0, LEASE_SECONDS).await;
            granted.map_err(|error| status_of(&error))?.id
        } else {
            lease
        };
        let key = Bytes::from([&name[..], format!("/{lease:x}").as_bytes()].concat());
        let txn = Txn {
            compare: vec![Compare::create_revision(key.clone(), CompareOp::Equal, 0)],
            success: vec![Op::put_with_lease(key.clone(), value.clone(), lease)],
            failure: vec![Op::Range(RangeRequest::new(KeyRange::Key(key.clone())))],
        };
        let answer = store.txn(txn).await.map_err(|error| status_of(&error))?;
        let before = match answer.responses.into_iter().next() {
            Some(OpResponse::Range(found)) => found.kvs.into_iter().next(),
            _ => None,
        };
        let since = before.as_ref().map(|kv| kv.create_revision);
        let place = Contender {
            key,
            since: since.unwrap_or(answer.revision),
            lease,
        };
        if before.as_ref().is_some_and(|kv| kv.value != value) {
            let put = Op::put_with_lease(place.key.clone(), value, lease);
            let kept = place.update(&context, put).await?;
            kept.ok_or(Refused::LeaseNotFound)?;
        }
        Ok(Self {
            place,
            leaves: before.is_none(),
            context,
        })
    }
}

impl Drop for Waiting {
    fn drop(&mut self) {
        // Without a runtime, the lease's expiry removes the key.
        let Ok(runtime) = tokio::runtime::Handle::try_current() else {
            return;
        };
        if self.leaves {
            let (context, place) = (Arc::clone(&self.context), self.place.clone());
            runtime.spawn(async move {
                if let Err(error) = place.leave(&context).await {
                    tracing::debug!(%error, "cannot remove a waiter's key; it will expire with its lease");
                }
            });
        }
    }
}

/// Waits until a key is first in the queue, and returns the revision at which it was.
async fn wait(context: &Context, keys: &KeyRange, place: &Contender) -> Result<Revision, Status> {
    loop {
        let request = RangeRequest {
            keys_only: true,
            ..RangeRequest::new(keys.clone())
        };
        let found = context.store.range(request).await;
        let found = found.map_err(|error| status_of(&error))?;
        let is_own = |kv: &KeyValue| kv.key == place.key && kv.create_revision == place.since;
        if !found.kvs.iter().any(is_own) {
            // The lease has expired, or the key was deleted.
            return Err(Refused::LeaseNotFound.into());
        }
        let before = found.kvs.into_iter();
        let before = before.filter(|kv| kv.create_revision < place.since);
        match before.max_by_key(|kv| kv.create_revision) {
            None => return Ok(found.revision),
            Some(next) => gone(context, next.key, found.revision).await?,
        }
    }
}

/// Waits until a key is deleted after a revision. Returns early if that history is compacted.
async fn gone(context: &Context, key: Bytes, after: Revision) -> Result<(), Status> {
    let mut watch = match context.store.watch(KeyRange::Key(key), after + 1) {
        Ok(watch) => watch,
        Err(Error::Compacted { .. }) => return Ok(()),
        Err(error) => return Err(status_of(&error)),
    };
    loop {
        match watch.next().await {
            Ok(batch) if batch.events.iter().any(|e| e.kind == EventKind::Delete) => return Ok(()),
            Ok(_) => {}
            Err(WatchError::Compacted { .. }) => return Ok(()),
            Err(error) => return Err(watch_status(&error)),
        }
    }
}

/// The first key under a name, and the revision of the read.
pub(crate) async fn first(
    context: &Context,
    keys: &KeyRange,
) -> Result<(Option<KeyValue>, Revision), Status> {
    let found = context.store.range(RangeRequest::new(keys.clone())).await;
    let found = found.map_err(|error| status_of(&error))?;
    let first = found.kvs.into_iter().min_by_key(|kv| kv.create_revision);
    Ok((first, found.revision))
}
