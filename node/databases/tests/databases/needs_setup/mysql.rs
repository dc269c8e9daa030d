//! The MySQL protocol. The scenarios share one server.

use crate::common::{ANY, Pod, assert_fails, pod, reused, until};
use euston_databases::Value::{self, *};
use euston_databases::mysql::Connection;
use euston_databases::{Error, Pools};
use std::sync::Arc;
use test_support::databases::{PASSWORD, Server};

#[tokio::test]
async fn mysql() {
    let Some(server) = Server::mysql() else {
        return;
    };
    let db = open(&server, &pod("")).await;
    values_round_trip(&db).await;
    errors_and_extra_results_leave_the_connection_usable(&db).await;
    sessions_are_reset_or_closed(&server, &db).await;
    results_are_bounded(&server).await;
    servers_are_verified(&server).await;
}

async fn open(server: &Server, (pools, pod): &(Pools, Arc<Pod>)) -> Connection {
    pools
        .mysql(&server.url("db", server.port), ANY, pod.clone())
        .await
        .unwrap()
}

async fn query(db: &Connection, sql: &str, parameters: &[Value]) -> Result<Vec<Value>, Error> {
    Ok(db.query(sql.into(), parameters.into()).await?.rows.concat())
}

async fn run(db: &Connection, sql: &str) -> Vec<Value> {
    query(db, sql, &[]).await.expect(sql)
}

async fn values_round_trip(db: &Connection) {
    let cases = [
        ("tinyint", Int8(-128)),
        ("tinyint unsigned", Uint8(255)),
        ("smallint", Int16(-1)),
        ("year", Uint16(2024)),
        ("mediumint", Int32(-7)),
        ("int unsigned", Uint32(u32::MAX)),
        ("bigint", Int64(i64::MIN)),
        ("bigint unsigned", Uint64(u64::MAX)),
        ("float", Floating32(0.1)),
        ("double", Floating64(0.1)),
        ("int", Null),
        ("varchar(9)", Str("'; \\ 🍪".into())),
        ("longtext", Str(String::new())),
        ("blob", Binary(vec![0, 255])),
        ("decimal(5,2)", Str("-1.50".into())),
        ("date", Str("2024-02-29".into())),
        ("datetime(6)", Str("2024-02-29 00:00:00.000001".into())),
        ("time", Str("-100:02:03".into())),
    ];
    let columns: Vec<_> = cases
        .iter()
        .enumerate()
        .map(|(at, (name, _))| format!("c{at} {name}"))
        .collect();
    run(db, &format!("CREATE TABLE every ({})", columns.join(","))).await;
    let values = cases.map(|(_, value)| value);
    query(
        db,
        &format!(
            "INSERT INTO every VALUES ({})",
            vec!["?"; values.len()].join(",")
        ),
        &values,
    )
    .await
    .unwrap();
    assert_eq!(run(db, "SELECT * FROM every").await, values);
}

async fn errors_and_extra_results_leave_the_connection_usable(db: &Connection) {
    run(db, "CREATE TABLE items (id int PRIMARY KEY)").await;
    for (sql, expected) in [
        ("INSERT INTO items VALUES (1), (1)", "ERROR 1062"),
        ("SELECT 1; SELECT 2", "ERROR 1064"),
        ("SELECT ?", "takes 1 parameters"),
        ("SELECT (SELECT 1 UNION SELECT 2)", "ERROR 1242"),
        (
            "LOAD DATA LOCAL INFILE 'nonexistent' INTO TABLE items",
            "disabled",
        ),
    ] {
        assert_fails(query(db, sql, &[]).await, expected);
    }
    run(
        db,
        "CREATE PROCEDURE twice() BEGIN SELECT 'first'; SELECT 2, 3; END",
    )
    .await;
    assert_eq!(run(db, "CALL twice()").await, [Str("first".into())]);
    // Neither of these can be prepared.
    run(db, "PREPARE counting FROM 'SELECT count(*) FROM items'").await;
    assert_eq!(run(db, "EXECUTE counting").await, [Int64(0)]);
}

async fn sessions_are_reset_or_closed(server: &Server, admin: &Connection) {
    let pod = pod("");
    let state = "SELECT CONNECTION_ID(), @secret, @@collation_connection, @@autocommit, count(*) FROM items";
    let first = open(server, &pod).await;
    let before = run(&first, state).await;
    for sql in [
        "SET @secret = 1, autocommit = 0",
        "SET NAMES latin1",
        "BEGIN",
        "INSERT INTO items VALUES (3)",
    ] {
        run(&first, sql).await;
    }
    drop(first);
    let second = reused(&pod.1, async || open(server, &pod).await).await;
    assert_eq!(run(&second, state).await, before);
    run(&second, "USE mysql").await;
    drop(second);
    let session = "SELECT 1 FROM information_schema.processlist WHERE id = ?";
    until("the session is closed", async || {
        query(admin, session, &before[..1]).await == Ok(vec![])
    })
    .await;
}

async fn results_are_bounded(server: &Server) {
    let pod = pod("");
    for sql in [
        "SELECT repeat('x', 9000000)",
        "SELECT repeat('x', 900000) FROM information_schema.collations",
    ] {
        assert_fails(
            query(&open(server, &pod).await, sql, &[]).await,
            "pod's limit",
        );
        pod.1.releases_all_memory().await;
    }
}

async fn servers_are_verified(server: &Server) {
    let ((pools, limits), url) = (pod(&server.ca_pem), server.tls_url("db", server.port));
    let db = pools.mysql(&url, ANY, limits.clone()).await.unwrap();
    assert_eq!(
        run(&db, "SHOW STATUS LIKE 'Ssl_version'").await[1],
        Str("TLSv1.3".into())
    );
    assert_fails(
        pools
            .mysql(&url.replace(PASSWORD, "wrong"), ANY, limits.clone())
            .await,
        "Access denied",
    );
    assert_fails(pod("").0.mysql(&url, ANY, limits).await, "UnknownIssuer");
}
