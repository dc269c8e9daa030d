//! What the servers store, and when a node keeps a copy.

use crate::cluster::{Cluster, name, until};
use euston_data_node::{Config, Error};
use futures::{StreamExt, TryStreamExt, stream};
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

const SUM: &str = "SELECT sum(rowid * length(a) + unicode(hex(substr(a, -1)))) FROM t";

#[tokio::test(flavor = "multi_thread")]
async fn the_next_owner_gets_the_same_content_after_wal_restarts_large_commits_and_shrinking() {
    let cluster = Cluster::start().await;
    let (a, b, c) = (cluster.node("a"), cluster.node("b"), cluster.node("c"));
    let db = a.open("db");
    db.run("CREATE TABLE t (a); INSERT INTO t VALUES (randomblob(5000000))")
        .await;
    assert_eq!(a.faults.uploads.load(SeqCst), 1);
    db.run("INSERT INTO t VALUES (randomblob(800000))").await;
    for _ in 0..16 {
        db.run("UPDATE t SET a = randomblob(800000) WHERE rowid = 2")
            .await;
    }
    let wal = std::fs::metadata(a.directory.join("0/db-wal")).unwrap();
    assert!(wal.len() < 12 << 20, "{}", wal.len());
    // Its pages exceed the cache, and are written to the WAL.
    db.run("BEGIN; INSERT INTO t VALUES (randomblob(3000000)); ROLLBACK")
        .await;
    db.run("INSERT INTO t VALUES ('last')").await;
    let sum = db.number(SUM).await;
    a.manager.stop().await;

    let db = b.open("db");
    assert_eq!(db.number(SUM).await, sum);
    db.assert_intact().await;
    db.run("DELETE FROM t WHERE rowid < 3; VACUUM").await;
    let sum = db.number(SUM).await;
    b.manager.stop().await;
    let summary = cluster.service.get(&name("db")).await.unwrap().unwrap();
    assert_eq!(summary.size, 2 * 4096);

    let db = c.open("db");
    assert_eq!(db.number(SUM).await, sum);
    db.assert_intact().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn commits_of_failed_statements_and_of_queries_are_stored() {
    let cluster = Cluster::start().await;
    let a = cluster.node("a");
    let db = a.open("db");
    db.run("CREATE TABLE t (a UNIQUE); CREATE VIRTUAL TABLE words USING fts4 (a)")
        .await;
    db.run("INSERT INTO words VALUES ('one'); INSERT INTO words VALUES ('two')")
        .await;
    db.run("SELECT optimize(words) FROM words LIMIT 1").await;
    db.fails("INSERT OR FAIL INTO t VALUES (1), (2), (1)", "UNIQUE")
        .await;
    drop(a);

    let a = cluster.node("a");
    let db = a.open("db");
    assert_eq!(db.number("SELECT count(*) FROM t").await, 2);
    assert_eq!(db.number("SELECT count(*) FROM words_segdir").await, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_in_rollback_mode_can_be_imported() {
    let cluster = Cluster::start().await;
    let a = cluster.node("a");
    a.open("db")
        .run("CREATE TABLE t (a); INSERT INTO t VALUES (1)")
        .await;
    let (size, content) = cluster.service.export(&name("db")).await.unwrap();
    let mut file = content.try_collect::<Vec<_>>().await.unwrap().concat();
    file[18..20].fill(1);
    let content = stream::iter([Ok(file.into())]).boxed();
    cluster
        .service
        .import(&name("copy"), true, size, content)
        .await
        .unwrap();
    a.open("copy").run("INSERT INTO t VALUES (2)").await;
    a.manager.stop().await;
    let b = cluster.node("b");
    assert_eq!(b.open("copy").number("SELECT sum(a) FROM t").await, 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_quota_fails_the_write_until_it_is_raised() {
    let cluster = Cluster::start().await;
    let (a, b) = (cluster.node("a"), cluster.node("b"));
    a.open("db")
        .run("CREATE TABLE t (a); INSERT INTO t VALUES (1)")
        .await;
    let (db, large) = (b.open("db"), "INSERT INTO t VALUES (zeroblob(200000))");
    cluster.quota.0.store(100_000, SeqCst);
    // The servers refuse the first, and SQLite the second.
    assert_eq!(db.try_run(large).await, Err(Error::Full));
    db.run("INSERT INTO t VALUES (2)").await;
    let commits = || a.faults.commits.load(SeqCst) + b.faults.commits.load(SeqCst);
    let before = commits();
    assert_eq!(db.try_run(large).await, Err(Error::Full));
    assert_eq!(commits(), before);
    cluster.quota.0.store(1 << 20, SeqCst);
    db.run(large).await;
    assert_eq!(db.number("SELECT count(*) FROM t").await, 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn idle_databases_are_released_and_ownership_follows_demand() {
    let cluster = Cluster::start().await;
    let a = cluster.node_with("a", |config| {
        config.idle_timeout = Duration::from_millis(200)
    });
    let db = a.open("db");
    db.run("CREATE TABLE t (a); BEGIN; INSERT INTO t VALUES (1)")
        .await;
    tokio::time::sleep(Duration::from_millis(600)).await;
    db.run("COMMIT").await;
    until("a release", async || cluster.owner("db").await.is_none()).await;
    until("no copy", async || {
        a.directory.read_dir().unwrap().count() == 0
    })
    .await;
    db.run("INSERT INTO t VALUES (1)").await;

    let b = cluster.node("b");
    let (remote, mut rows) = (b.open("db"), 2);
    until("a move", async || {
        remote.run("INSERT INTO t VALUES (1)").await;
        rows += 1;
        cluster.owner("db").await.as_deref() == Some("b")
    })
    .await;
    assert_eq!(db.number("SELECT count(*) FROM t").await, rows);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_least_recently_used_database_makes_room() {
    let by_count: fn(&mut Config) = |config| config.owned_max = 2;
    // Each database has two pages.
    let by_size: fn(&mut Config) = |config| {
        (config.copies_bytes_max, config.in_use_timeout) = (3 * 4096, Duration::ZERO);
    };
    for limit in [by_count, by_size] {
        let cluster = Cluster::start().await;
        let a = cluster.node_with("a", limit);
        for database in ["one", "two", "three"] {
            a.open(database)
                .run("CREATE TABLE t (a); INSERT INTO t VALUES (1)")
                .await;
        }
        until("a release", async || cluster.owner("one").await.is_none()).await;
        assert!(cluster.owner("two").await.is_some());
        assert_eq!(a.open("one").number("SELECT count(*) FROM t").await, 1);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_next_process_reuses_a_copy_only_if_it_is_current() {
    let cluster = Cluster::start().await;
    // Runs a process of a node. Returns the sum at its end, and whether it downloaded anything.
    let process = async |node: &str, sql: &str| {
        let node = cluster.node(node);
        let db = node.open("db");
        db.run(sql).await;
        db.assert_intact().await;
        let sum = db.number("SELECT sum(a) FROM t").await;
        node.manager.stop().await;
        (sum, node.faults.downloads.load(SeqCst) > 0)
    };
    let insert = "INSERT INTO t VALUES (1)";
    process("a", "CREATE TABLE t AS SELECT 1 AS a").await;
    assert_eq!(process("a", insert).await, (2, false));
    assert_eq!(process("a", "BEGIN; UPDATE t SET a = 9").await, (18, false));
    assert_eq!(process("a", "").await, (2, false));
    process("b", insert).await;
    assert_eq!(process("a", "").await, (3, true));

    // Another database with the same name, version and size.
    cluster
        .service
        .delete_if(&name("db"), async { Ok(true) })
        .await
        .unwrap();
    for sql in ["CREATE TABLE t AS SELECT 10 AS a", insert, insert] {
        process("b", sql).await;
    }
    assert_eq!(process("a", "").await, (12, true));
}
