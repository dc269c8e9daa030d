//! Takes a database only from an owner that does not renew its lease.

use std::time::Duration;

use euston_data::log::{Acquire, TAKEOVER_WAIT};
use euston_data::{Error, Name};
use raft_store::Store;
use tokio::time::{Instant, sleep_until};

use crate::decide::takeover::Lease;
use crate::log;
use crate::records::random_id;

/// From this feature level, a server that renews a lease responds to its challenge.
const FEATURE_LEVEL: u32 = 7;
const RESPONSE_POLL: Duration = Duration::from_millis(100);

/// Releases the database if `call` asks to take it from a silent owner. Returns what remains of the call.
pub(super) async fn remove_silent_owner(
    store: &Store,
    name: &Name,
    node: &str,
    call: &Acquire,
) -> Result<Acquire, Error> {
    let mut call = call.clone();
    if call.take_from_epoch == 0 || store.feature_level() < FEATURE_LEVEL {
        return Ok(call);
    }
    let (epoch, id) = (std::mem::take(&mut call.take_from_epoch), random_id());
    let Some(lease) = log::read(store, |tx| Lease::find(tx, name, node, epoch)).await? else {
        return Ok(call);
    };
    let Some(lease) = log::update(store, |tx| lease.challenge(tx, name, &id)).await? else {
        return Ok(call);
    };
    let expiry = Instant::now() + TAKEOVER_WAIT;
    log::barrier(store).await?;
    while Instant::now() < expiry {
        if !log::read_local(store, |tx| lease.is_unchanged(tx, name))? {
            return Ok(call);
        }
        sleep_until(expiry.min(Instant::now() + RESPONSE_POLL)).await;
    }
    log::update(store, |tx| lease.expire(tx, name)).await?;
    Ok(call)
}
