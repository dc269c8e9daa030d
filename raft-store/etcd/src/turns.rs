//! Taking turns, which locks and elections are made of.
//!
//! Whoever wants a turn puts a key under a name, attached to a lease. The oldest key under the name has the turn; who is
//! behind waits for the key right before its own to go, so that each that goes wakes one. The keys are those that etcd's
//! client libraries make by themselves (`clientv3/concurrency` of etcd 3.4), so both may be used for one name.

use std::sync::Arc;

use bytes::Bytes;
use raft_store::{
    Compare, CompareOp, Error, EventKind, KeyRange, KeyValue, Op, OpResponse, RangeRequest,
    Revision, Txn, WatchError,
};
use tonic::Status;

use crate::context::Context;
use crate::translate::{Refused, status_of, watch_status};

/// The time of a lease that is granted to somebody who brings none, as in etcd.
const LEASE_SECONDS: i64 = 60;

/// The keys of those who take turns under a name.
pub(crate) fn keys_of(name: &[u8]) -> KeyRange {
    KeyRange::prefix([name, b"/"].concat())
}

/// A key in the line.
#[derive(Clone)]
pub(crate) struct Place {
    pub(crate) key: Bytes,
    /// The revision that created it, which says who came first.
    pub(crate) since: Revision,
    pub(crate) lease: i64,
}

impl Place {
    /// Does something with the place, if it is still the one that it was. Says at which revision.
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

    /// Gives the place up.
    pub(crate) async fn leave(&self, context: &Context) -> Result<Option<Revision>, Status> {
        let delete = Op::Delete {
            range: KeyRange::Key(self.key.clone()),
            prev_kv: false,
        };
        self.update(context, delete).await
    }
}

/// Gets in line and waits for the turn. Returns the place, and the revision at which it came to be the first.
///
/// Who has a place under this lease already keeps it, and its value becomes `value`. Dropped before it is done, it leaves
/// the line, unless it was in it before.
pub(crate) async fn take(
    context: &Arc<Context>,
    name: Bytes,
    lease: i64,
    value: Bytes,
) -> Result<(Place, Revision), Status> {
    let keys = keys_of(&name);
    // A task of its own, which knows whether there is a place to be left when a client goes away in the middle of this.
    let waiting = tokio::spawn(Waiting::begin(Arc::clone(context), name, lease, value)).await;
    let mut waiting = waiting.map_err(|error| Status::internal(error.to_string()))??;
    let first_at = wait(context, &keys, &waiting.place).await?;
    waiting.leaves = false;
    Ok((waiting.place.clone(), first_at))
}

/// One who is in line, and leaves it when dropped.
struct Waiting {
    context: Arc<Context>,
    place: Place,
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
        let place = Place {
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
        // Where there is no runtime any more, the lease ends it.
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

/// Waits until nobody is before a place, and says at which revision that was so.
async fn wait(context: &Context, keys: &KeyRange, place: &Place) -> Result<Revision, Status> {
    loop {
        let request = RangeRequest {
            keys_only: true,
            ..RangeRequest::new(keys.clone())
        };
        let found = context.store.range(request).await;
        let found = found.map_err(|error| status_of(&error))?;
        let is_own = |kv: &KeyValue| kv.key == place.key && kv.create_revision == place.since;
        if !found.kvs.iter().any(is_own) {
            // The lease has ended, or somebody has deleted the key.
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

/// Waits until a key is deleted after a revision; or returns early, where history does not tell.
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

/// Who has the turn under a name, and the revision that says so.
pub(crate) async fn first(
    context: &Context,
    keys: &KeyRange,
) -> Result<(Option<KeyValue>, Revision), Status> {
    let found = context.store.range(RangeRequest::new(keys.clone())).await;
    let found = found.map_err(|error| status_of(&error))?;
    let first = found.kvs.into_iter().min_by_key(|kv| kv.create_revision);
    Ok((first, found.revision))
}
