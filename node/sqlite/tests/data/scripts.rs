//! Migrations.

use crate::cluster::{Cluster, ENDLESS, until};
use euston_data::execute::Value;
use euston_data_node::Error;

/// In the form of `sqlite3 .dump`, in which a row can precede the one that it refers to.
const DUMP: &str = "PRAGMA foreign_keys=OFF;
BEGIN TRANSACTION;
CREATE TABLE child (parent REFERENCES parent ON DELETE CASCADE);
INSERT INTO child VALUES(1);
CREATE TABLE parent (id INTEGER PRIMARY KEY);
INSERT INTO parent VALUES(1);
CREATE TRIGGER t AFTER UPDATE ON parent BEGIN SELECT 1; END;
COMMIT;";

#[tokio::test(flavor = "multi_thread")]
async fn scripts_with_their_own_transactions_take_effect_together_or_not_at_all() {
    let cluster = Cluster::start().await;
    let (a, b) = (cluster.node("a"), cluster.node("b"));
    let db = a.open("db");
    db.run("SELECT 1").await;
    for (last, expected) in [
        ("INSERT INTO missing VALUES (1)", "no such table"),
        ("BEGIN; DROP TABLE child", "BEGIN without COMMIT"),
        ("COMMIT", "no transaction is active"),
        ("VACUUM", "cannot VACUUM"),
        (
            "PRAGMA foreign_keys = ON; INSERT INTO child VALUES (2)",
            "FOREIGN KEY",
        ),
    ] {
        let error = b.execute(&[DUMP, last]).await.unwrap_err();
        assert!(
            matches!(&error, Error::Query(why) if why.contains(expected)),
            "{error}"
        );
        assert_eq!(db.number("SELECT count(*) FROM sqlite_schema").await, 0);
    }
    let undone = "BEGIN; DELETE FROM child; ROLLBACK; UPDATE parent SET id = 1";
    let query = "SELECT parent, x'0aff', 1e999 FROM child";
    let response = b.execute(&[DUMP, undone, query]).await.unwrap();
    let blob = Value::Blob { hex: "0aff".into() };
    assert_eq!(response.rows, [[Value::Integer(1), blob, Value::Null]]);
    assert_eq!((&*response.columns[0], response.changes), ("parent", 1));

    // Rebuilding a table must not cascade while foreign keys are off.
    let rebuild = "PRAGMA foreign_keys = OFF; BEGIN; CREATE TABLE new (id INTEGER PRIMARY KEY, a);
        INSERT INTO new SELECT id, 0 FROM parent; DROP TABLE parent; ALTER TABLE new RENAME TO parent; COMMIT;
        PRAGMA foreign_keys = ON";
    a.execute(&[rebuild]).await.unwrap();
    a.execute(&["VACUUM;"]).await.unwrap();
    assert_eq!(db.number("SELECT count(*) FROM child JOIN parent").await, 1);
    assert_eq!(db.number("PRAGMA foreign_keys").await, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_error_names_the_script_the_line_and_one_statement() {
    let cluster = Cluster::start().await;
    let (a, b) = (cluster.node("a"), cluster.node("b"));
    a.open("db").run("CREATE TABLE t (a UNIQUE)").await;
    let rest = "SELECT 1;\n".repeat(10_000);
    for (wrong, expected) in [
        (
            "INSERT INTO t\n  VALEUS (1);",
            "line 4: near \"VALEUS\": syntax error, in: INSERT INTO t VALEUS (1);",
        ),
        (
            "INSERT INTO t VALUES (1);",
            "line 3: UNIQUE constraint failed: t.a, in: INSERT INTO t VALUES (1);",
        ),
        ("SELECT 'open;", "line 3: unrecognized token"),
        (
            "PRAGMA wal_checkpoint;",
            "line 3: PRAGMA wal_checkpoint cannot",
        ),
    ] {
        let script = format!("SELECT 'é;';\n-- a comment\n{wrong}\n{rest}");
        let error = b.execute(&["INSERT INTO t VALUES (1)", &script]).await;
        let error = error.unwrap_err().to_string();
        assert!(
            error.starts_with(&format!("script 2, {expected}")) && error.len() < 500,
            "{error}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_interrupted_script_leaves_neither_changes_nor_a_large_wal() {
    let cluster = Cluster::start().await;
    let (a, b) = (cluster.node("a"), cluster.node("b"));
    let db = a.open("db");
    db.run("CREATE TABLE t (a)").await;
    let scripts = [
        "INSERT INTO t VALUES (zeroblob(20e6)), (zeroblob(20e6))",
        ENDLESS,
    ];
    tokio::select! {
        ended = b.execute(&scripts) => panic!("{ended:?}"),
        () = until("its pages", async || a.wal_bytes() > 35 << 20) => {}
    }
    until("an empty WAL", async || a.wal_bytes() == 0).await;
    db.run("INSERT INTO t VALUES (1)").await;
    a.manager.stop().await;
    assert_eq!(b.open("db").number("SELECT count(*) FROM t").await, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn auto_vacuum_takes_effect_and_another_page_size_is_refused() {
    let cluster = Cluster::start().await;
    let (a, b) = (cluster.node("a"), cluster.node("b"));
    let (db, own) = (a.open("db"), a.open("own"));
    let schema = "PRAGMA page_size = 4096; PRAGMA auto_vacuum = INCREMENTAL; CREATE TABLE t (a)";
    let is_refused = async |script: &str| {
        let result = a.execute(&[script]).await;
        result.is_err_and(|error| error.to_string().contains("page_size cannot"))
    };
    own.fails("PRAGMA page_size = 8192", "page_size cannot")
        .await;
    own.run(schema).await;
    assert!(is_refused("PRAGMA page_size = 8192; CREATE TABLE t (a)").await);
    a.execute(&["CREATE TABLE first (a)", schema])
        .await
        .unwrap();
    assert_eq!(db.number("PRAGMA auto_vacuum").await, 2);
    assert!(is_refused("PRAGMA page_size = 8192; VACUUM").await);
    a.execute(&["PRAGMA auto_vacuum = 0; VACUUM"])
        .await
        .unwrap();
    a.manager.stop().await;
    assert_eq!(b.open("db").number("PRAGMA auto_vacuum").await, 0);
    assert_eq!(b.open("own").number("PRAGMA auto_vacuum").await, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn mathematical_functions_are_available() {
    let cluster = Cluster::start().await;
    let a = cluster.node("a");
    let script = "CREATE TABLE t (a, b AS (floor(sqrt(a)))); INSERT INTO t VALUES (17); SELECT pow(b, 3) FROM t";
    assert_eq!(
        a.execute(&[script]).await.unwrap().rows,
        [[Value::Real(64.0)]]
    );
}
