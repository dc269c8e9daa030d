//! Readers do not block writers.

use crate::cluster::{Cluster, ENDLESS};

const COUNT: &str = "SELECT count(*) FROM t";
const INSERT: &str = "INSERT INTO t VALUES (1)";

#[tokio::test(flavor = "multi_thread")]
async fn a_read_only_transaction_keeps_its_snapshot_and_cannot_write_on_it_later() {
    let cluster = Cluster::start().await;
    let (a, b) = (cluster.node("a"), cluster.node("b"));
    let writer = a.open("db");
    writer.run("CREATE TABLE t (a)").await;
    for (node, begin) in [
        (&a, "PRAGMA query_only = ON; BEGIN"),
        (&b, "BEGIN; PRAGMA query_only = 1"),
    ] {
        let (reader, rows) = (node.open("db"), writer.number(COUNT).await);
        reader.run(begin).await;
        assert_eq!(reader.number(COUNT).await, rows);
        reader.fails(INSERT, "readonly").await;
        writer.run(INSERT).await;
        assert_eq!(reader.number(COUNT).await, rows);
        reader.run("PRAGMA query_only = OFF").await;
        reader.fails(INSERT, "locked").await;
        reader.run("COMMIT").await;
        reader.run(INSERT).await;
        assert_eq!(writer.number(COUNT).await, rows + 2);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_script_takes_the_writer_lock_only_if_it_writes() {
    let cluster = Cluster::start().await;
    let (a, b) = (cluster.node("a"), cluster.node("b"));
    let db = a.open("db");
    db.run("CREATE TABLE t (a); CREATE VIRTUAL TABLE words USING fts4 (a)")
        .await;
    db.run("INSERT INTO words VALUES ('one'); INSERT INTO words VALUES ('two')")
        .await;
    db.run("BEGIN IMMEDIATE").await;
    b.execute(&["BEGIN; PRAGMA integrity_check; COMMIT", COUNT])
        .await
        .unwrap();
    db.run("COMMIT").await;
    let writes = async {
        for write in [
            "PRAGMA user_version = 7",
            "BEGIN; WITH n AS (SELECT 1) INSERT INTO t SELECT * FROM n; COMMIT",
            "SELECT optimize(words) FROM words LIMIT 1",
        ] {
            b.execute(&[COUNT, write]).await.unwrap();
        }
    };
    tokio::select! {
        ended = a.execute(&[ENDLESS]) => panic!("{ended:?}"),
        () = writes => {}
    }
    a.manager.stop().await;
    let all = "SELECT sum(user_version) FROM pragma_user_version, t, words_segdir";
    assert_eq!(b.open("db").number(all).await, 7);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_that_has_only_read_fails_no_writer_and_can_write_unless_its_reads_changed() {
    let cluster = Cluster::start().await;
    let (a, b) = (cluster.node("a"), cluster.node("b"));
    let (writer, reader) = (a.open("db"), b.open("db"));
    writer
        .run("CREATE TABLE t (a); CREATE TABLE other (a); PRAGMA busy_timeout = 2000")
        .await;

    reader.run("SAVEPOINT s").await;
    assert_eq!(reader.number(COUNT).await, 0);
    writer.run("INSERT INTO other VALUES (1)").await;
    assert_eq!(reader.number(COUNT).await, 0);
    reader.run(INSERT).await;
    writer.fails(INSERT, "locked").await;
    reader.run("RELEASE s").await;

    for end in [Some("COMMIT"), None] {
        reader.run("BEGIN").await;
        let rows = reader.number(COUNT).await;
        writer.run("BEGIN; INSERT INTO t VALUES (1); COMMIT").await;
        assert_eq!(reader.number(COUNT).await, rows);
        if let Some(end) = end {
            reader.run(end).await;
        }
    }
    reader.fails(INSERT, "locked").await;
    reader.fails(INSERT, "ROLLBACK").await;
    reader.run("ROLLBACK").await;
    assert_eq!(reader.number(COUNT).await, 3);
    writer.assert_intact().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_that_reads_too_much_after_it_has_yielded_cannot_write() {
    let cluster = Cluster::start().await;
    let node = cluster.node("a");
    let (writer, reader) = (node.open("db"), node.open("db"));
    writer
        .run("CREATE TABLE t (a); PRAGMA busy_timeout = 2000")
        .await;

    reader.run("BEGIN").await;
    assert_eq!(reader.number(COUNT).await, 0);
    writer.run(INSERT).await;
    let long = format!("SELECT length('{}') AS n", "a".repeat(60_000));
    for _ in 0..5 {
        assert_eq!(reader.number(&long).await, 60_000);
    }
    reader.fails(INSERT, "locked").await;
    reader.run("ROLLBACK").await;
    assert_eq!(reader.number(COUNT).await, 1);
}
