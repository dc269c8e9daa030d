//! Nodes that die, or lose the servers.

use crate::cluster::{Cluster, ENDLESS, name, until};
use euston_data::log::{Acquire, Call, Commit, Confirm, READ_LEASE};
use futures::poll;
use std::pin::pin;
use std::sync::atomic::Ordering::SeqCst;
use std::time::{Duration, Instant};

#[tokio::test(flavor = "multi_thread")]
async fn a_replaced_owner_neither_commits_nor_reads_its_old_copy() {
    let cluster = Cluster::start().await;
    let (a, b) = (cluster.node("a"), cluster.node("b"));
    let databases = ["read", "written"];
    for database in databases {
        a.open(database).run("CREATE TABLE t (a)").await;
    }
    a.faults.is_cut_off.store(true, SeqCst);
    a.unlist();
    let insert = async |database| b.open(database).run("INSERT INTO t VALUES (1)").await;
    futures::future::join_all(databases.map(insert)).await;

    let [reader, writer] = databases.map(|database| a.open(database));
    let mut calls = pin!(futures::future::join(
        reader.number("SELECT count(*) FROM t"),
        writer.run("INSERT INTO t SELECT count(*) * 10 FROM t"),
    ));
    let early = tokio::time::timeout(Duration::from_millis(100), &mut calls);
    assert!(early.await.is_err());
    a.faults.is_cut_off.store(false, SeqCst);
    assert_eq!(calls.await.0, 1);
    assert_eq!(b.open("written").number("SELECT sum(a) FROM t").await, 11);
}

#[tokio::test(flavor = "multi_thread")]
async fn without_a_quorum_calls_fail_and_say_so() {
    let cluster = Cluster::start().await;
    let b = cluster.node("b");
    b.open("db").run("CREATE TABLE t (a)").await;
    b.manager.stop().await;
    let a = cluster.node_with("a", |config| {
        config.retry_timeout = Duration::from_millis(500)
    });
    let db = a.open("db");
    let is_available = async || db.try_run("SELECT * FROM t").await.is_ok();
    until("an owner", is_available).await;

    a.faults.is_cut_off.store(true, SeqCst);
    tokio::time::sleep(READ_LEASE).await;
    db.fails("SELECT * FROM t", "quorum").await;
    db.fails("INSERT INTO t VALUES (1)", "quorum").await;
    a.faults.is_cut_off.store(false, SeqCst);
    until("a recovery", is_available).await;

    a.faults.lose_every.store(1, SeqCst);
    db.fails(
        "INSERT INTO t VALUES (2)",
        "may or may not have been committed",
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_caller_frees_the_lock() {
    let cluster = Cluster::start().await;
    let (a, b) = (cluster.node("a"), cluster.node("b"));
    let (local, remote) = (a.open("db"), b.open("db"));
    local.run("CREATE TABLE t (a)").await;
    remote.run("BEGIN; INSERT INTO t VALUES (1)").await;
    drop(b);
    local.run("INSERT INTO t VALUES (2)").await;
    assert_eq!(local.number("SELECT sum(a) FROM t").await, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_interrupted_call_frees_the_lock_and_loses_its_transaction() {
    let cluster = Cluster::start().await;
    let nodes = [cluster.node("a"), cluster.node("b")];
    nodes[0].open("db").run("CREATE TABLE t (a)").await;
    for node in &nodes {
        let db = node.open("db");
        db.run("BEGIN; INSERT INTO t VALUES (1)").await;
        assert!(poll!(pin!(db.run(ENDLESS))).is_pending());
        nodes[0].open("db").run("INSERT INTO t VALUES (0)").await;
        db.fails("COMMIT", "rolled back").await;
        assert_eq!(db.number("SELECT sum(a) FROM t").await, 0);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_transaction_fails_every_statement_until_it_is_ended() {
    let cluster = Cluster::start().await;
    let (a, b) = (cluster.node("a"), cluster.node("b"));
    a.open("db")
        .run("CREATE TABLE t (a); INSERT INTO t VALUES (100)")
        .await;
    let db = b.open("db");
    db.run("BEGIN").await;
    db.run("INSERT INTO t VALUES (1)").await;
    drop(a);
    for sql in [
        "INSERT INTO t VALUES (2)",
        "SELECT 1",
        "ROLLBACK TO s",
        "BEGIN",
    ] {
        db.fails(sql, "end it with ROLLBACK").await;
    }
    db.run("ROLLBACK").await;
    assert_eq!(db.number("SELECT sum(a) FROM t").await, 100);
    assert_eq!(cluster.owner("db").await.unwrap(), "b");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_that_a_dead_owner_received_is_not_repeated() {
    let cluster = Cluster::start().await;
    let (a, b) = (cluster.node("a"), cluster.node("b"));
    a.open("db").run("CREATE TABLE t (a)").await;
    let (db, faults) = (b.open("db"), a.faults.clone());
    let (_hold, before) = (faults.hold.lock().await, faults.commits.load(SeqCst));
    let kill = async {
        until("a commit", async || faults.commits.load(SeqCst) > before).await;
        drop(a);
    };
    tokio::join!(db.fails("INSERT INTO t VALUES (1)", "may or may not"), kill);
    assert_eq!(db.number("SELECT count(*) FROM t").await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_owner_that_another_node_cannot_reach_keeps_its_database_while_it_renews_its_lease() {
    let cluster = Cluster::start().await;
    let (a, b) = (cluster.node("a"), cluster.node("b"));
    a.unlist();
    // On an overloaded machine, an owner can miss its lease.
    for database in ["one", "two", "three", "four"] {
        let (local, remote) = (a.open(database), b.open(database));
        local
            .run("CREATE TABLE t (a); BEGIN; INSERT INTO t VALUES (1)")
            .await;
        let Err(error) = remote.try_run("INSERT INTO t VALUES (2)").await else {
            continue;
        };
        assert!(
            error.to_string().contains("in use on the node a"),
            "{error}"
        );
        assert_eq!(b.manager.unreachable_owners(), ["a"]);
        local.run("COMMIT").await;
        a.faults.is_cut_off.store(true, SeqCst);
        return assert_eq!(remote.number("SELECT sum(a) FROM t").await, 1);
    }
    panic!("the owner lost every database");
}

#[tokio::test(flavor = "multi_thread")]
async fn no_call_gives_a_lease_that_outlasts_a_takeover() {
    let cluster = Cluster::start().await;
    let [a, b] = ["a", "b"].map(|node| cluster.service.for_node(node));
    let acquire = |take_from_epoch| {
        Call::Acquire(Acquire {
            take_from_epoch,
            ..Acquire::default()
        })
    };
    let check = async |kind: &str| {
        let name = name(kind);
        let first = a.call(&name, acquire(0)).await.unwrap().ownership.unwrap();
        let commit = |base_version| {
            Call::Commit(Commit {
                token: first.token.clone(),
                base_version,
                ..Commit::default()
            })
        };
        a.call(&name, commit(0)).await.unwrap();
        let renew = async {
            tokio::time::sleep(READ_LEASE / 2).await;
            let call = match kind {
                "commit" => commit(1),
                "repetition" => commit(0),
                _ => Call::Confirm(Confirm {
                    token: first.token.clone(),
                }),
            };
            let lease_ends = Instant::now() + READ_LEASE;
            a.call(&name, call).await.ok().map(|_| lease_ends)
        };
        let take = async {
            loop {
                if let Some(next) = b.call(&name, acquire(first.epoch)).await.unwrap().ownership {
                    break (next.must_wait, Instant::now());
                }
            }
        };
        let (lease_ends, (must_wait, taken)) = tokio::join!(renew, take);
        assert!(!must_wait && lease_ends < Some(taken), "{kind}");
    };
    futures::future::join_all(["commit", "repetition", "confirm"].map(check)).await;
}
