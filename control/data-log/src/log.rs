//! Runs decisions against a store.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use euston_data::log::CALL_TIMEOUT;
use euston_data::{Error, Name};
use raft_store::{KeyRange, RangeRequest, Store, Txn};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::decide::Transaction;
use crate::records;

/// How long a call waits for an election, unless that is less than [`ELECTION_TIMEOUTS`].
const LEADER_WAIT: Duration = Duration::from_secs(2);
/// Covers the turns of several candidates.
const ELECTION_TIMEOUTS: u32 = 3;
/// Leaves time to respond within [`CALL_TIMEOUT`].
const DECISION_TIMEOUT: Duration = CALL_TIMEOUT.saturating_sub(Duration::from_secs(1));
/// How long a write waits for a change that has lost to an earlier one. That needs two and a half round trips.
const YIELD_MAX: Duration = Duration::from_millis(500);
const YIELD_POLL: Duration = Duration::from_millis(2);

const UNREADABLE: &str = "cannot read a file of the data log";
pub(crate) const NO_QUORUM: &str =
    "the data log has no quorum: a majority of the servers must be running";

/// Applies `decide` atomically, or returns its result for a current state if it changes nothing.
///
/// The first attempt uses the state that this member has, because the conditions of a change detect that it was old.
pub(crate) async fn update<T>(
    store: &Store,
    decide: impl Fn(&mut Transaction) -> Result<T, Error>,
) -> Result<T, Error> {
    let deadline = wait_for_leader(store).await?;
    let mut is_current = false;
    loop {
        let (result, changes) = evaluate(store, &decide);
        match changes.filter(|_| result.is_ok()) {
            None if is_current => return result,
            None => {}
            Some((quota, (txn, files))) => {
                let write = async {
                    match files.is_empty() {
                        true => store.txn_with_quota(txn, quota).await,
                        false => store.txn_with_files(txn, files).await,
                    }
                };
                let response = timeout_at(deadline, write).await;
                let response = response.map_err(|_| Error::Unknown(NO_QUORUM.into()))?;
                if response.map_err(store_error)?.succeeded {
                    return result;
                }
            }
        }
        barrier_until(store, deadline).await?;
        is_current = true;
    }
}

/// Delays a write while a [`Transaction::put_before_writes`] is being repeated.
pub(crate) async fn yield_to_waiting(store: &Store, name: &Name) {
    let (key, deadline) = (
        KeyRange::Key(records::waiting(name)),
        Instant::now() + YIELD_MAX,
    );
    let request = RangeRequest::new(key.clone());
    while store
        .read_local(&request)
        .is_ok_and(|found| found.count > 0)
    {
        if Instant::now() >= deadline {
            // It was given up. If this fails, the next write tries again.
            return drop(timeout(YIELD_MAX / 2, store.txn(Txn::delete(key))).await);
        }
        sleep(YIELD_POLL).await;
    }
}

/// The result of `decide`, which changes nothing, for a current state.
pub(crate) async fn read<T>(
    store: &Store,
    decide: impl Fn(&mut Transaction) -> Result<T, Error>,
) -> Result<T, Error> {
    barrier(store).await?;
    read_local(store, decide)
}

/// The result of `decide`, which changes nothing, for the state that this member has.
pub(crate) fn read_local<T>(
    store: &Store,
    decide: impl Fn(&mut Transaction) -> Result<T, Error>,
) -> Result<T, Error> {
    evaluate(store, &decide).0
}

/// Waits until this member has applied every acknowledged change.
pub(crate) async fn barrier(store: &Store) -> Result<(), Error> {
    let deadline = wait_for_leader(store).await?;
    barrier_until(store, deadline).await
}

async fn barrier_until(store: &Store, deadline: Instant) -> Result<(), Error> {
    if Instant::now() >= deadline {
        return Err(Error::Unavailable(
            "the database has too many concurrent changes".into(),
        ));
    }
    match timeout_at(deadline, store.read_index()).await {
        Ok(Ok(_)) => Ok(()),
        Ok(Err(error)) => Err(unavailable(&error)),
        Err(_) => Err(Error::Unavailable(NO_QUORUM.into())),
    }
}

/// Returns the deadline for the rest of the call.
async fn wait_for_leader(store: &Store) -> Result<Instant, Error> {
    let deadline = Instant::now() + DECISION_TIMEOUT;
    if store.leader().is_some() {
        return Ok(deadline);
    }
    let election = store.election_timeout();
    let (limit, mut leadership) = (
        LEADER_WAIT.max(election * ELECTION_TIMEOUTS),
        store.leadership(),
    );
    match timeout(limit, leadership.wait_for(|now| now.leader.is_some())).await {
        Ok(Ok(_)) => {
            Ok(deadline.max(Instant::now() + DECISION_TIMEOUT.saturating_sub(LEADER_WAIT)))
        }
        _ => Err(Error::Unavailable(NO_QUORUM.into())),
    }
}

type Changes = Option<(
    raft_store::Quota,
    (raft_store::Txn, Vec<raft_store::FileOp>),
)>;

fn evaluate<T>(
    store: &Store,
    decide: &impl Fn(&mut Transaction) -> Result<T, Error>,
) -> (Result<T, Error>, Changes) {
    let keys = |range: KeyRange, limit| {
        let request = RangeRequest {
            limit,
            ..RangeRequest::new(range)
        };
        let found = store.read_local(&request);
        found
            .map(|found| found.kvs)
            .map_err(|error| unavailable(&error))
    };
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    let mut tx = Transaction::new(
        &keys,
        now.unwrap_or_default().as_secs(),
        store.status().cluster_id,
    );
    (decide(&mut tx), Some(tx.quota).zip(tx.finish()))
}

fn unavailable(error: &raft_store::Error) -> Error {
    Error::Unavailable(format!("the data log cannot be read: {error}"))
}

pub(crate) fn store_error(error: raft_store::Error) -> Error {
    use raft_store::Error::{DiskFull, NoSpace, TooLarge, TooManySteps};
    let message = format!("the data log: {error}");
    match error {
        DiskFull { .. } | NoSpace => Error::Full(message),
        TooLarge { .. } | TooManySteps { .. } => Error::Invalid(message),
        _ if error.outcome_unknown() => Error::Unknown(message),
        _ => Error::Unavailable(message),
    }
}

/// Runs file I/O on a thread where it may block.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> std::io::Result<T> + Send + 'static,
) -> std::io::Result<T> {
    tokio::task::spawn_blocking(work).await?
}

pub(crate) fn file_error(error: std::io::Error) -> Error {
    Error::Unavailable(format!("{UNREADABLE}: {error}"))
}

/// Whether the error is one of this server's disk, so that another server can succeed.
pub(crate) fn is_file_error(error: &Error) -> bool {
    matches!(error, Error::Unavailable(why) if why.starts_with(UNREADABLE))
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;
    use crate::records::Database;

    #[tokio::test]
    async fn writes_wait_for_a_change_that_has_lost_until_it_is_made_or_given_up() {
        let (dir, name) = (tempfile::tempdir().unwrap(), Name::new("a", "b").unwrap());
        let store = Store::open(raft_store::Config::new("a", dir.path()))
            .await
            .unwrap();
        let change = |tx: &mut Transaction| {
            tx.get::<Database>(records::database(&name))?;
            tx.put_before_writes(&name, &Database::default());
            Ok(())
        };
        let (_, (outdated, _)) = evaluate(&store, &change).1.unwrap();
        update(&store, change).await.unwrap();
        for is_repeated in [true, false] {
            assert!(!store.txn(outdated.clone()).await.unwrap().succeeded);
            assert!(yield_to_waiting(&store, &name).now_or_never().is_none());
            match is_repeated {
                true => update(&store, change).await.unwrap(),
                false => yield_to_waiting(&store, &name).await,
            }
            // Behind a deletion that is still in progress.
            store.txn(Txn::put("other", "")).await.unwrap();
            assert!(yield_to_waiting(&store, &name).now_or_never().is_some());
        }
    }
}
