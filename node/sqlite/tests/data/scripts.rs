//! Migrations.

use crate::cluster::{Cluster, Node, name};
use euston_data::execute::{Request, Response, Value};
use euston_data_node::Error;

async fn execute(node: &Node, scripts: &[&str]) -> Result<Response, Error> {
    let scripts = scripts.iter().map(ToString::to_string).collect();
    node.manager.execute(name("db"), Request { scripts }).await
}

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
        let error = execute(&b, &[DUMP, last]).await.unwrap_err();
        assert!(
            matches!(&error, Error::Query(why) if why.contains(expected)),
            "{error}"
        );
        assert_eq!(db.number("SELECT count(*) FROM sqlite_schema").await, 0);
    }
    let undone = "BEGIN; DELETE FROM child; ROLLBACK; UPDATE parent SET id = 1";
    let query = "SELECT parent, x'0aff', 1e999 FROM child";
    let response = execute(&b, &[DUMP, undone, query]).await.unwrap();
    let blob = Value::Blob { hex: "0aff".into() };
    assert_eq!(response.rows, [[Value::Integer(1), blob, Value::Null]]);
    assert_eq!((&*response.columns[0], response.changes), ("parent", 1));

    // Rebuilding a table must not cascade while foreign keys are off.
    let rebuild = "PRAGMA foreign_keys = OFF; BEGIN; CREATE TABLE new (id INTEGER PRIMARY KEY, a);
        INSERT INTO new SELECT id, 0 FROM parent; DROP TABLE parent; ALTER TABLE new RENAME TO parent; COMMIT;
        PRAGMA foreign_keys = ON";
    execute(&a, &[rebuild]).await.unwrap();
    execute(&a, &["VACUUM;"]).await.unwrap();
    assert_eq!(db.number("SELECT count(*) FROM child JOIN parent").await, 1);
    assert_eq!(db.number("PRAGMA foreign_keys").await, 1);
}
