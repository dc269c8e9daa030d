//! Connections behave as they do with a file, on the owner and on other nodes.

use crate::cluster::{Cluster, until};
use euston_databases::sqlite::Counters;
use euston_databases::sqlite::Value::Integer;
use futures::future::join_all;
use futures::poll;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use std::pin::pin;
use std::sync::atomic::Ordering::SeqCst;

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_transfers_keep_the_balance_when_replies_are_lost() {
    let cluster = Cluster::start().await;
    let nodes = [cluster.node("a"), cluster.node("b")];
    let setup =
        "CREATE TABLE accounts (id INTEGER PRIMARY KEY, balance); CREATE TABLE transfers (amount);
        INSERT INTO accounts VALUES (0, 100), (1, 100), (2, 100)";
    nodes[0].open("db").run(setup).await;
    nodes[0].faults.lose_every.store(5, SeqCst);
    let client = async |seed: usize| {
        let (db, mut random) = (
            nodes[seed % 2].open("db"),
            StdRng::seed_from_u64(seed as u64),
        );
        db.run("PRAGMA busy_timeout = 100000").await;
        for _ in 0..15 {
            let [from, to] = [(); 2].map(|()| random.random_range(0..3));
            db.run("BEGIN").await;
            for (id, change) in [(from, -7), (to, 7)] {
                let read = format!("SELECT balance FROM accounts WHERE id = {id}");
                let balance = db.number(&read).await + change;
                db.run(&format!(
                    "UPDATE accounts SET balance = {balance} WHERE id = {id}"
                ))
                .await;
            }
            db.run("COMMIT").await;
            db.run("INSERT INTO transfers VALUES (7)").await;
            assert_eq!(db.number("SELECT sum(balance) FROM accounts").await, 300);
        }
    };
    join_all((0..8).map(client)).await;
    assert_eq!(cluster.owner("db").await.unwrap(), "a");

    nodes[0].manager.stop().await;
    let db = nodes[1].open("db");
    assert_eq!(db.number("SELECT count(*) FROM transfers").await, 120);
    assert_eq!(db.number("SELECT sum(balance) FROM accounts").await, 300);
    db.assert_intact().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn results_wait_for_the_commits_that_they_saw_and_writes_share_a_commit() {
    let cluster = Cluster::start().await;
    let node = cluster.node("a");
    let (first, reader) = (node.open("db"), node.open("db"));
    first.run("CREATE TABLE t (a)").await;
    let (hold, before) = (
        node.faults.hold.lock().await,
        node.faults.commits.load(SeqCst),
    );
    let mut write = pin!(first.run("INSERT INTO t VALUES (0)"));
    assert!(poll!(&mut write).is_pending());
    until("a commit", async || {
        node.faults.commits.load(SeqCst) > before
    })
    .await;

    let others: Vec<_> = (0..10).map(|_| node.open("db")).collect();
    let mut writes = pin!(join_all(
        others.iter().map(|db| db.run("INSERT INTO t VALUES (1)"))
    ));
    assert!(poll!(&mut writes).is_pending());
    // The lock passes in order, so all writes have been committed on the node after this.
    reader.run("BEGIN").await;
    let mut read = pin!(reader.number("SELECT count(*) FROM t"));
    let early = tokio::time::timeout(std::time::Duration::from_millis(100), &mut read);
    assert!(early.await.is_err());
    assert!(poll!(&mut write).is_pending() && poll!(&mut writes).is_pending());

    drop(hold);
    assert_eq!(read.await, 11);
    tokio::join!(write, writes);
    assert_eq!(node.faults.commits.load(SeqCst), before + 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn connections_share_no_state_and_keep_theirs_when_the_owner_changes() {
    let cluster = Cluster::start().await;
    let (a, b) = (cluster.node("a"), cluster.node("b"));
    a.open("db").run("CREATE TABLE t (a)").await;
    let counters = "SELECT last_insert_rowid(), changes(), total_changes()";
    let (writer, other, configured, temporary) =
        (b.open("db"), b.open("db"), b.open("db"), b.open("db"));
    writer.run("INSERT INTO t VALUES (1), (2)").await;
    assert_eq!(other.run(counters).await, [0, 0, 0].map(Integer));
    other.run("INSERT INTO t VALUES (3)").await;
    assert_eq!(writer.run(counters).await, [2, 2, 2].map(Integer));
    configured
        .run("PRAGMA foreign_keys = OFF; PRAGMA cache_size = -77")
        .await;
    temporary.run("CREATE TEMP TABLE own (a)").await;
    temporary.run("INSERT INTO own VALUES (1)").await;
    assert_eq!(other.number("PRAGMA foreign_keys").await, 1);
    other.fails("SELECT * FROM own", "no such table").await;

    drop(a);
    assert_eq!(writer.run(counters).await, [2, 2, 2].map(Integer));
    writer.run("DELETE FROM t WHERE a = 9").await;
    let expected = Counters {
        last_insert_rowid: 2,
        changes: 0,
    };
    assert_eq!(writer.0.counters(), expected);
    assert_eq!(
        configured.number("SELECT * FROM pragma_foreign_keys").await,
        0
    );
    assert_eq!(configured.number("PRAGMA cache_size").await, -77);
    temporary
        .fails("SELECT * FROM own", "open a new connection")
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn writers_wait_for_an_open_transaction_up_to_their_busy_timeout() {
    let cluster = Cluster::start().await;
    let (a, b) = (cluster.node("a"), cluster.node("b"));
    let (holder, waiter) = (a.open("db"), b.open("db"));
    holder
        .run("CREATE TABLE t (a); SAVEPOINT s; INSERT INTO t VALUES (1)")
        .await;
    waiter.run("PRAGMA busy_timeout = 10").await;
    for sql in [
        "INSERT INTO t VALUES (2)",
        "BEGIN",
        "SAVEPOINT s",
        "DROP TABLE t",
    ] {
        waiter.fails(sql, "database is locked").await;
    }
    assert_eq!(waiter.number("SELECT count(*) FROM t").await, 0);
    drop(holder);
    waiter
        .run("PRAGMA busy_timeout = 100000; INSERT INTO t VALUES (2)")
        .await;
    assert_eq!(waiter.number("SELECT sum(a) FROM t").await, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn pragmas_that_would_break_replication_are_denied() {
    let cluster = Cluster::start().await;
    let node = cluster.node("a");
    let db = node.open("db");
    db.run("PRAGMA journal_mode = WAL; PRAGMA synchronous = NORMAL; PRAGMA max_page_count")
        .await;
    for pragma in [
        "journal_mode = DELETE",
        "main.WAL_CHECKPOINT(TRUNCATE)",
        "wal_autocheckpoint = 1",
        "locking_mode = exclusive",
        "max_page_count = 1000000",
    ] {
        db.fails(&format!("PRAGMA {pragma}"), "replicated database")
            .await;
    }
    db.fails("ATTACH 'other' AS other", "not authorized").await;
}
