//! Cases that the public handle cannot reach: a failing disk, and reads confirmed by Raft itself.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use raft::Storage as _;
use raft::eraftpb::Entry;
use tokio::sync::{Semaphore, oneshot};
use tokio::time::timeout;

use super::core::Disk as _;
use super::dir::DataDir;
use super::start::read_member;
use super::{NoTransport, Opened, Reply, Request, Requests, intake, open};
use crate::command::{Command, FORMAT_READ_MAX};
use crate::config::Config;
use crate::error::{Error, OpenError, StopCause};
use crate::kv::Revision;
use crate::member::DiskSpace;
use crate::mvcc::Outcome;
use crate::txn::Txn;

/// Longer than anything here takes; a test that hits it has failed.
const PATIENCE: Duration = Duration::from_secs(120);

struct Member {
    opened: Opened,
    requests: Requests,
    room: Arc<Semaphore>,
}

impl Member {
    async fn open(config: Config) -> Self {
        let (requests, inbox) = intake();
        let opened = open(config, Arc::new(NoTransport), requests.clone(), inbox)
            .await
            .unwrap();
        Self {
            opened,
            requests,
            room: Arc::new(Semaphore::new(1000)),
        }
    }

    fn put(&self, key: &str) -> oneshot::Receiver<Result<Outcome, Error>> {
        self.put_bytes(key, 0)
    }

    fn put_bytes(&self, key: &str, bytes: usize) -> oneshot::Receiver<Result<Outcome, Error>> {
        let (reply, answer) = oneshot::channel();
        let request = Request::Propose {
            entry: Command::Txn(Txn::put(key.to_owned(), Bytes::from(vec![1; bytes]))).encode(),
            reply: Reply(reply),
            room: self.room.clone().try_acquire_owned().unwrap(),
        };
        self.requests.send(request).unwrap();
        answer
    }

    fn read_index(&self) -> oneshot::Receiver<Result<Revision, Error>> {
        let (reply, answer) = oneshot::channel();
        let request = Request::ReadIndex {
            reply,
            room: self.room.clone().try_acquire_owned().unwrap(),
        };
        self.requests.send(request).unwrap();
        answer
    }

    /// Sets the free space of the simulated disk; `None` is unlimited.
    fn set_free(&self, bytes: Option<u64>) {
        *self.opened.health.reserve.free.lock() = bytes;
    }

    async fn until_space(&self, space: DiskSpace) {
        let reached = async {
            while self.opened.health.reserve.space() != space {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        timeout(PATIENCE, reached).await.unwrap();
    }

    async fn stop(mut self) {
        self.opened.health.reserve.set_waiting(false);
        self.requests.send(Request::Shutdown).unwrap();
        let ended = timeout(PATIENCE, self.opened.ended.changed()).await;
        assert!(ended.unwrap().is_err());
    }
}

/// The revision of a put that succeeded.
fn revision(outcome: Result<Outcome, Error>) -> Revision {
    match outcome {
        Ok(Outcome::Txn(Ok(response))) => response.revision,
        other => panic!("{other:?}"),
    }
}

async fn answer<T>(answer: oneshot::Receiver<T>) -> T {
    timeout(PATIENCE, answer).await.unwrap().unwrap()
}

#[tokio::test]
async fn a_failed_sync_stops_the_member_and_acknowledges_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let mut member = Member::open(Config::new("a", dir.path())).await;
    assert_eq!(revision(answer(member.put("before")).await), 2);

    member
        .opened
        .health
        .fail_syncs
        .store(true, Ordering::SeqCst);
    let error = answer(member.put("after")).await.unwrap_err();
    assert!(
        matches!(&error, Error::Stopped { cause: StopCause::Disk { what, .. } } if what.contains("syncing the log")),
        "{error}"
    );
    assert!(error.outcome_unknown());
    // Applied means acknowledged to readers and watchers; an unsynced write must not be.
    assert_eq!(member.opened.shared.state.read().revision(), 2);
    // The thread ends by itself, and lets go of the directory.
    assert!(
        timeout(PATIENCE, member.opened.ended.changed())
            .await
            .unwrap()
            .is_err()
    );
    drop(member);

    let member = Member::open(Config::new("a", dir.path())).await;
    assert!(member.opened.shared.state.read().revision() >= 2);
}

#[tokio::test]
async fn a_full_disk_makes_the_member_read_only_until_there_is_space() {
    let dir = tempfile::tempdir().unwrap();
    let member = Member::open(Config::new("a", dir.path())).await;
    assert_eq!(revision(answer(member.put("before")).await), 2);
    member.set_free(Some(0));
    assert_eq!(revision(answer(member.put("from the reserve")).await), 3);
    let error = answer(member.put("rejected")).await.unwrap_err();
    assert!(matches!(&error, Error::DiskFull { members } if *members == ["a"]));
    assert!(!error.outcome_unknown());
    assert_eq!(answer(member.read_index()).await.unwrap(), 3);

    member.set_free(None);
    member.until_space(DiskSpace::Available).await;
    assert_eq!(revision(answer(member.put("again")).await), 4);
    member.stop().await;
    let member = Member::open(Config::new("a", dir.path())).await;
    assert_eq!(member.opened.shared.state.read().revision(), 4);
}

#[tokio::test]
async fn a_write_larger_than_the_reserve_waits_for_space_or_for_shutdown() {
    let dir = tempfile::tempdir().unwrap();
    let member = Member::open(Config::new("a", dir.path())).await;
    member.set_free(Some(0));
    let write = member.put_bytes("large", 17 << 20);
    member.until_space(DiskSpace::Exhausted).await;
    member.set_free(None);
    assert_eq!(revision(answer(write).await), 2);

    member.until_space(DiskSpace::Available).await;
    member.set_free(Some(0));
    let write = member.put_bytes("large", 17 << 20);
    member.until_space(DiskSpace::Exhausted).await;
    member.stop().await;
    assert!(answer(write).await.unwrap_err().outcome_unknown());
    let member = Member::open(Config::new("a", dir.path())).await;
    assert_eq!(revision(answer(member.put("again")).await), 3);
}

#[tokio::test]
async fn a_log_with_a_newer_command_format_is_refused_as_newer_not_as_damaged() {
    let dir = tempfile::tempdir().unwrap();
    let config = Config::new("a", dir.path());
    Member::open(config.clone()).await.stop().await;
    {
        let dir = DataDir::take(dir.path()).unwrap();
        let identity = dir.identity().unwrap().unwrap();
        let mut log = read_member(&dir, &identity).unwrap().log;
        let last = log.last_index().unwrap();
        let entry = Entry {
            index: last + 1,
            term: log.term(last).unwrap(),
            data: vec![FORMAT_READ_MAX + 1; 9].into(),
            ..Entry::default()
        };
        log.append(1, vec![entry], None, true).unwrap();
    }
    let (requests, inbox) = intake();
    let refused = open(config, Arc::new(NoTransport), requests, inbox).await;
    let Err(OpenError::UnknownFormat { found, .. }) = refused else {
        panic!("{:?}", refused.err());
    };
    assert_eq!(found, u32::from(FORMAT_READ_MAX) + 1);
}

#[tokio::test]
async fn a_read_confirmed_by_raft_sees_what_was_acknowledged() {
    let dir = tempfile::tempdir().unwrap();
    let member = Member::open(Config::new("a", dir.path())).await;
    for expect in 2..20 {
        assert_eq!(revision(answer(member.put("key")).await), expect);
        assert_eq!(answer(member.read_index()).await.unwrap(), expect);
    }
    // Concurrent with the puts: the read covers at least what was acknowledged before it began.
    let puts: Vec<_> = (0..50).map(|_| member.put("key")).collect();
    assert!(answer(member.read_index()).await.unwrap() >= 19);
    for put in puts {
        revision(answer(put).await);
    }
}

#[tokio::test]
async fn what_queues_up_during_a_sync_shares_the_next_one() {
    let dir = tempfile::tempdir().unwrap();
    let member = Member::open(Config::new("a", dir.path())).await;
    // Queued faster than any disk syncs; were each synced by itself, this would take 500 syncs.
    let puts: Vec<_> = (0..500).map(|at| member.put(&format!("k{at}"))).collect();
    for (at, put) in puts.into_iter().enumerate() {
        assert_eq!(revision(answer(put).await), at as u64 + 2);
    }
}
