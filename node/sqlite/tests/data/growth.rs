//! The WAL, temporary files and memory stay bounded.

use crate::cluster::{Cluster, Db, name};
use euston_databases::{Error, Limits, Reservation};
use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::sleep;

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
async fn overlapping_readers_succeed_and_the_wal_stays_small() {
    let cluster = Cluster::start().await;
    let (a, b) = (cluster.node("a"), cluster.node("b"));
    cluster.quota.0.store(4 << 20, SeqCst);
    let (db, is_writing) = (a.open("db"), Cell::new(true));
    db.run(ONE_ROW).await;
    let read = async |millis| {
        let reader = b.open("db");
        while is_writing.get() {
            reader.run(BEGIN_READING).await;
            sleep(Duration::from_millis(millis)).await;
            reader.run("COMMIT").await;
        }
    };
    let write = async {
        for _ in 0..60 {
            db.run(REWRITE).await;
            assert!(a.wal_bytes() < 42 << 20);
        }
        is_writing.set(false);
    };
    tokio::join!(write, futures::future::join_all([170, 200, 230].map(read)));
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
