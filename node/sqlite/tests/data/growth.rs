//! The WAL, temporary files and memory stay bounded.

use crate::cluster::{Cluster, Db, name};
use euston_databases::{Error, Limits, Reservation};
use futures::future::maybe_done;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::timeout;

const ONE_ROW: &str = "CREATE TABLE t (a); INSERT INTO t VALUES (1)";
const REWRITE: &str = "UPDATE t SET a = randomblob(1000000)";
const BEGIN_READING: &str = "PRAGMA query_only = ON; BEGIN; SELECT count(*) FROM t";

/// A limit in bytes.
struct Memory(Arc<Semaphore>);

impl Limits for Memory {
    fn reserve(&self, bytes: u64) -> Result<Reservation, String> {
        let permit = self.0.clone().try_acquire_many_owned(bytes as u32);
        Ok(Box::new(permit.map_err(|_| "out of memory")?))
    }

    fn charge_cpu(&self, _: Duration) {}

    fn pause(&self) -> Option<Duration> {
        None
    }
}

fn numbers(count: u32) -> String {
    format!("WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT {count})")
}

#[tokio::test(flavor = "multi_thread")]
async fn overlapping_readers_wait_for_a_checkpoint_long_before_the_limit() {
    let cluster = Cluster::start().await;
    let (a, b) = (cluster.node("a"), cluster.node("b"));
    let (db, mut readers) = (a.open("db"), [b.open("db"), b.open("db")]);
    db.run(ONE_ROW).await;
    readers[0].run(BEGIN_READING).await;
    let mut written = 0;
    // Until the WAL has started again.
    while written < a.wal_bytes() + (8 << 20) {
        db.run(REWRITE).await;
        written += 1_000_000;
        assert!(written < 200 << 20);
        readers.reverse();
        // A reader ends after the next has begun, unless that must wait.
        let mut next = pin!(maybe_done(readers[0].run(BEGIN_READING)));
        let _ = timeout(Duration::from_millis(200), &mut next).await;
        tokio::join!(readers[1].run("COMMIT"), next);
    }
    drop(readers);
    a.manager.stop().await;
    b.open("db").assert_intact().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_long_reader_loses_its_transaction_at_the_limit_of_the_wal() {
    let cluster = Cluster::start().await;
    let (a, b) = (cluster.node("a"), cluster.node("b"));
    cluster.quota.0.store(4 << 20, SeqCst);
    let (db, idle, busy) = (a.open("db"), b.open("db"), b.open("db"));
    db.run(ONE_ROW).await;
    idle.run(BEGIN_READING).await;
    busy.run(BEGIN_READING).await;
    let write = async {
        for _ in 0..50 {
            db.run(REWRITE).await;
            assert!(a.wal_bytes() < 42 << 20);
        }
    };
    tokio::join!(
        busy.fails(crate::cluster::ENDLESS, "filled the database's WAL"),
        write
    );
    for reader in [idle, busy] {
        reader.fails("SELECT 1", "end it with ROLLBACK").await;
        reader.run("ROLLBACK").await;
        reader.assert_intact().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn statements_larger_than_the_memory_limit_use_temporary_files() {
    let cluster = Cluster::start().await;
    let (a, b) = (cluster.node("a"), cluster.node("b"));
    let memory = Arc::new(Memory(Arc::new(Semaphore::new(10 << 20))));
    let db = Db(a.manager.connect(name("db"), memory));
    db.run("CREATE TABLE t (a NOT NULL, b)").await;
    db.run(&format!(
        "{} INSERT INTO t SELECT randomblob(700), i FROM n",
        numbers(16_000)
    ))
    .await;
    for sql in [
        "BEGIN; UPDATE t SET a = randomblob(700); ALTER TABLE t DROP COLUMN b; COMMIT",
        "VACUUM",
        "CREATE INDEX i ON t (a)",
    ] {
        db.run(sql).await;
    }
    a.manager.stop().await;
    assert_eq!(b.open("db").number("SELECT count(*) FROM t").await, 16_000);
    b.open("db").assert_intact().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn temporary_files_have_a_limit_and_return_their_space() {
    let cluster = Cluster::start().await;
    let a = cluster.node("a");
    cluster.quota.0.store(4 << 20, SeqCst);
    let sort = |megabytes: u32| {
        let rows = numbers(megabytes * 100);
        format!("{rows} SELECT count(b) FROM (SELECT DISTINCT i, zeroblob(1e4) AS b FROM n)")
    };
    assert_eq!(a.open("db").try_run(&sort(300)).await, Err(Error::Full));
    assert_eq!(a.open("db").number(&sort(10)).await, 1000);
}

/// A copy of its rest for each statement would also take quadratic time.
#[tokio::test(flavor = "multi_thread")]
async fn a_script_is_not_copied() {
    let cluster = Cluster::start().await;
    let (a, memory) = (cluster.node("a"), Memory(Arc::new(Semaphore::new(3 << 20))));
    let db = Db(a.manager.connect(name("db"), Arc::new(memory)));
    let script = format!("SELECT '{}';", "x".repeat(2000)).repeat(1000);
    assert_eq!(db.try_run(&script).await.err(), None);
}
