//! `INSERT INTO euston_events`.

use crate::cluster::{Cluster, Db, Node, name, until};
use euston_data_log::EventChanges;
use euston_data_log::internal::SideRecord;
use euston_data_node::BrokerAccess;
use euston_databases::Unlimited;
use euston_databases::sqlite::Value;
use euston_events::Event;
use euston_events::outbox::Entries;
use futures::future::join_all;
use prost::Message;
use rand::SeedableRng;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;

const PUBLISH: &str = "INSERT INTO euston_events (type) VALUES ('t')";
const LARGE: &str = "INSERT INTO euston_events (type, data) VALUES ('t', zeroblob(200000))";

/// A connection that may publish to all Brokers but `secret`.
fn open(node: &Node) -> Db {
    let access = || BrokerAccess {
        is_allowed: true,
        exceptions: vec!["secret".into()],
        why: "a policy".into(),
    };
    Db(node
        .manager
        .connect_with(name("db"), Arc::new(Unlimited), Arc::new(access)))
}

/// Empties the outbox, as the dispatcher does.
async fn take(cluster: &Cluster) -> Vec<Event> {
    let mut log = cluster.service.open_events().await.unwrap();
    let (names, records): (Vec<_>, Vec<_>) = log.outbox().read().await.unwrap().into_iter().unzip();
    let deletions = names
        .into_iter()
        .map(|name| (SideRecord::Outbox(name), None));
    log.commit_with(EventChanges::default(), deletions.collect())
        .await
        .unwrap();
    let entries = Entries::decode(&*records.concat()).unwrap().entries;
    entries
        .into_iter()
        .map(|entry| Event::decode(entry.event).unwrap())
        .collect()
}

#[tokio::test]
async fn seeded_statements_publish_exactly_the_rows_that_sqlite_keeps() {
    let cluster = Cluster::start().await;
    let nodes = ["owner", "caller"].map(|name| cluster.node(name));
    nodes[0].faults.lose_every.store(7, SeqCst);
    open(&nodes[0]).run("CREATE TABLE p (id PRIMARY KEY); CREATE TABLE c (p REFERENCES p DEFERRABLE INITIALLY DEFERRED);
        CREATE TABLE t (id TEXT UNIQUE, type DEFAULT 't');
        CREATE TRIGGER g AFTER INSERT ON t BEGIN INSERT INTO euston_events (id, type) VALUES (new.id, new.type); END").await;
    let statements = [
        "BEGIN",
        "BEGIN",
        "COMMIT",
        "COMMIT",
        "ROLLBACK",
        "SAVEPOINT a",
        "SAVEPOINT b",
        "SAVEPOINT a",
        "RELEASE a",
        "RELEASE b",
        "ROLLBACK TO a",
        "ROLLBACK TO b",
        "INSERT INTO c VALUES (1)",
        "DELETE FROM c",
        "CREATE TABLE x (a); DROP TABLE x",
        "INSERT INTO t (id) VALUES ('#')",
        "INSERT INTO t (id) VALUES ('#'), ('#b') RETURNING id",
        "INSERT INTO t (id) VALUES ('#'), ('#')",
        "INSERT INTO t VALUES ('#', 't'), ('#b', NULL)",
        "INSERT OR FAIL INTO t (id) VALUES ('#'), ('#')",
        "INSERT OR IGNORE INTO t (id) VALUES ('#'), ('#')",
        "INSERT OR IGNORE INTO t VALUES ('#', NULL)",
        "INSERT OR FAIL INTO t VALUES ('#', NULL)",
        "INSERT OR ROLLBACK INTO t (id) VALUES ('#'), ('#')",
        "INSERT INTO euston_events (type) VALUES ('t'), (NULL)",
        "INSERT INTO euston_events (type) VALUES ('t') RETURNING json('{')",
    ];
    let mut random = StdRng::seed_from_u64(1);
    for (node, steps) in nodes.iter().zip([0..1500, 1500..3000]) {
        let db = open(node);
        for step in steps {
            let sql = statements.choose(&mut random).unwrap();
            drop(db.try_run(&sql.replace('#', &step.to_string())).await);
        }
    }
    let rows = open(&nodes[0]).run("SELECT id FROM t ORDER BY rowid").await;
    let ids = take(&cluster)
        .await
        .into_iter()
        .map(|event| Value::Text(event.attributes["id"].clone()));
    assert!(rows.len() > 100, "{}", rows.len());
    assert_eq!(Vec::from_iter(ids), rows);
}

#[tokio::test]
async fn columns_have_defaults_and_an_event_alone_is_committed() {
    let cluster = Cluster::start().await;
    let node = cluster.node("a");
    let returned = open(&node).run(r#"INSERT INTO "main"."euston_events" (id, type, data, source, broker, attributes) VALUES
        (NULL, 'a', json_object('n', 1), NULL, NULL, NULL), ('', 'b', 'ü', '', '', 'null'),
        (7, 'c', x'00', '/s', 'other', '{"eustondelay": 5}') RETURNING "euston_events"."type""#).await;
    assert_eq!(
        returned,
        ["a", "b", "c"].map(|text| Value::Text(text.into()))
    );
    let waiting = cluster.service.waiting_events();
    let counts = Vec::from_iter(
        waiting
            .iter()
            .map(|((_, broker), one)| (&**broker, one.events)),
    );
    assert_eq!(counts, [("default", 2), ("other", 1)]);
    let events = take(&cluster).await;
    let found = events.iter().map(|event| {
        let get = |name| event.get(name).unwrap();
        (
            get("id").len(),
            get("source"),
            get("datacontenttype"),
            str::from_utf8(&event.data).unwrap(),
        )
    });
    assert_eq!(
        Vec::from_iter(found),
        [
            (36, "/databases/shop/db", "application/json", r#"{"n":1}"#),
            (36, "/databases/shop/db", "text/plain; charset=utf-8", "ü"),
            (1, "/s", "application/octet-stream", "\0"),
        ]
    );
    assert_eq!(events[2].get("eustondelay"), Some("5"));
    assert_eq!(
        cluster
            .service
            .get(&name("db"))
            .await
            .unwrap()
            .unwrap()
            .size,
        4096
    );
}

#[tokio::test]
async fn an_insert_that_is_invalid_or_not_allowed_fails() {
    let cluster = Cluster::start().await;
    let nodes = ["owner", "caller"].map(|name| cluster.node(name));
    for node in &nodes {
        for (column, value, why) in [
            (
                "broker",
                "'secret'",
                "Broker secret is not allowed: a policy",
            ),
            ("broker", "'other/default'", "name of a Broker"),
            ("id", "x'01'", "id must be text"),
            ("data", "CAST(x'ff' AS TEXT)", "not UTF-8"),
            ("data", "zeroblob(300000)", "256 KiB"),
            ("attributes", "'[]'", "JSON object"),
            (
                "attributes",
                "json_object('id', 'a')",
                "must not contain id",
            ),
            (
                "attributes",
                "json_object('eustondelay', 'soon')",
                "number of seconds",
            ),
            (
                "attributes",
                "json_object('knativebrokerttl', 0)",
                "positive",
            ),
        ] {
            open(node)
                .fails(
                    &format!("INSERT INTO euston_events (type, {column}) VALUES ('t', {value})"),
                    why,
                )
                .await;
        }
        open(node)
            .fails(&format!("BEGIN; {LARGE}; {LARGE}"), "256 KiB")
            .await;
        open(node)
            .fails(&format!("PRAGMA query_only = ON; {PUBLISH}"), "readonly")
            .await;
        node.open("db").fails(PUBLISH, "not allowed").await;
        assert!(node.execute(&[PUBLISH]).await.is_err());
    }
    nodes[0].faults.is_outdated.store(true, SeqCst);
    let db = open(&nodes[0]);
    db.run("CREATE TABLE t (a)").await;
    db.fails(PUBLISH, "until every server is upgraded").await;
    assert_eq!(take(&cluster).await, []);
}

#[tokio::test]
async fn a_full_outbox_fails_only_the_inserts_of_events() {
    let cluster = Cluster::start().await;
    let node = cluster.node("a");
    let db = open(&node);
    db.run(&format!(
        "BEGIN; CREATE TABLE t AS SELECT zeroblob(1000000); {LARGE}; COMMIT"
    ))
    .await;
    assert_eq!(node.faults.uploads.load(SeqCst), 1);
    let fill = async |_| {
        let (db, mut count) = (open(&node), 0);
        while count < 100 && db.try_run(LARGE).await.is_ok() {
            count += 1;
        }
        count
    };
    let count = 1
        + join_all((0..12).map(&fill))
            .await
            .into_iter()
            .sum::<usize>()
        + fill(0).await;
    db.run("BEGIN; INSERT INTO t VALUES (1)").await;
    db.fails(LARGE, "wait for a Broker").await;
    db.run("COMMIT").await;
    assert!((83..90).contains(&count), "{count}");
    assert_eq!(take(&cluster).await.len(), count);
    until("there is room", async || db.try_run(LARGE).await.is_ok()).await;
}

#[tokio::test]
async fn the_table_is_in_no_schema_and_yields_to_a_stored_one() {
    let cluster = Cluster::start().await;
    let node = cluster.node("a");
    let db = open(&node);
    db.run(&format!("CREATE TABLE s (a); CREATE TRIGGER g AFTER INSERT ON s BEGIN {PUBLISH}; END;
        ALTER TABLE s RENAME TO t; ALTER TABLE t RENAME a TO b; VACUUM; DROP TABLE IF EXISTS euston_events;
        UPDATE euston_events SET type = 'u' WHERE id = 1; DELETE FROM euston_events;
        INSERT INTO t (rowid) VALUES (42); {PUBLISH}")).await;
    for (sql, expected) in [
        ("last_insert_rowid()", 42),
        ("changes()", 1),
        ("count(*) FROM euston_events", 0),
        (
            "count(e.id) + count(e.rowid) FROM t LEFT JOIN euston_events e",
            0,
        ),
        (
            "count(*) FROM t RIGHT JOIN euston_events e ON e.id = t.b",
            0,
        ),
        (
            "rowid IS NULL AND id IS NULL AND count(*) = 0 FROM euston_events",
            1,
        ),
        ("count(*) FROM pragma_table_info('euston_events')", 6),
        (
            "count(*) FROM pragma_table_list WHERE name LIKE 'euston%'",
            0,
        ),
    ] {
        assert_eq!(db.number(&format!("SELECT {sql}")).await, expected, "{sql}");
    }
    let model = r#"CREATE TABLE IF NOT EXISTS "euston_events" ("id" decimal(9, 2), `type` text, PRIMARY KEY (id))"#;
    db.fails(model, "leave it out of migrations").await;
    db.run(PUBLISH).await;
    db.run(&format!("CREATE TABLE euston_events (type, own); {model}"))
        .await;
    db.run(PUBLISH).await;
    assert_eq!(
        db.number("VACUUM; SELECT count(*) FROM euston_events")
            .await,
        1
    );
    assert_eq!(take(&cluster).await.len(), 3);
}
