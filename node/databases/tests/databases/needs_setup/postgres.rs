//! PostgreSQL. The scenarios share one server, because creating it takes longer than they do.

use crate::common::{ANY, Pod, assert_fails, pod, reused, until};
use euston_databases::Value::{self, *};
use euston_databases::postgres::{Connection, Roots};
use euston_databases::{Error, Pools};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use std::sync::Arc;
use test_support::databases::{PASSWORD, Server};

#[tokio::test]
async fn postgres() {
    let Some(server) = Server::postgres() else {
        return;
    };
    let db = open(&server, &pod("")).await;
    values_round_trip(&db).await;
    decimals_match_the_servers_text(&db).await;
    errors_leave_the_connection_usable(&db).await;
    sessions_are_reset_and_replaced(&server, &db).await;
    abandoned_statements_are_cancelled(&server, &db).await;
    results_are_bounded(&server, &db).await;
    servers_are_verified(&server).await;
}

async fn open(server: &Server, (pools, pod): &(Pools, Arc<Pod>)) -> Connection {
    pools
        .postgres(&server.url("db", server.port), None, ANY, pod.clone())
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
    run(db, "SET TIME ZONE 2").await;
    let uuid = "a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11";
    for (name, value, text) in [
        ("bool", Boolean(true), "true"),
        ("int2", Int16(i16::MIN), "-32768"),
        ("int4", Int32(7), "7"),
        ("int8", Int64(i64::MAX), "9223372036854775807"),
        ("float4", Floating32(0.1), "0.1"),
        ("float8", Floating64(f64::NEG_INFINITY), "-Infinity"),
        ("varchar", Str("'; \\ é".into()), "'; \\ é"),
        ("bytea", Binary(vec![0, 255]), "\\x00ff"),
        ("date", Date((-43, 3, 15)), "0044-03-15 BC"),
        ("time", Time((23, 59, 58, 1000)), "23:59:58.000001"),
        (
            "timestamp",
            Datetime((1969, 12, 31, 1, 2, 3, 4000)),
            "1969-12-31 01:02:03.000004",
        ),
        (
            "timestamptz",
            Datetime((2024, 2, 29, 1, 0, 0, 0)),
            "2024-02-29 03:00:00+02",
        ),
        ("uuid", Uuid(uuid.into()), uuid),
        ("jsonb", Jsonb(b"[1, null]".into()), "[1, null]"),
        ("numeric", Decimal("NaN".into()), "NaN"),
        (
            "int4range",
            RangeInt32([Some((0, true)), Some((0, false))]),
            "empty",
        ),
        ("int8range", RangeInt64([None, Some((5, false))]), "(,5)"),
        (
            "numrange",
            RangeDecimal([Some(("1.5".into(), false)), Some(("2".into(), true))]),
            "(1.5,2]",
        ),
        ("int4[]", ArrayInt32(vec![Some(1), None]), "{1,NULL}"),
        ("int8[]", ArrayInt64(vec![]), "{}"),
        (
            "numeric[]",
            ArrayDecimal(vec![Some("0.10".into())]),
            "{0.10}",
        ),
        (
            "text[]",
            ArrayStr(vec![Some("NULL".into()), Some(r#"",\"#.into())]),
            r#"{"NULL","\",\\"}"#,
        ),
        (
            "interval",
            Interval {
                micros: 1,
                days: -2,
                months: 3,
            },
            "3 mons -2 days +00:00:00.000001",
        ),
    ] {
        let sql = format!("SELECT $1::{name}, $1::{name}::text, $2::{name}");
        assert_eq!(
            query(db, &sql, &[value.clone(), Null]).await,
            Ok(vec![value, Str(text.into()), Null])
        );
    }
    assert_eq!(
        query(db, "SELECT $1::timestamptz", &[Timestamp(61)]).await,
        Ok(vec![Datetime((1970, 1, 1, 0, 1, 1, 0))])
    );
}

async fn decimals_match_the_servers_text(db: &Connection) {
    let mut random = StdRng::seed_from_u64(1);
    let numbers = (0..2000).map(|_| {
        Some(format!(
            "{}e{}",
            random.random::<i64>() >> random.random_range(0..64),
            random.random_range(-30..30)
        ))
    });
    let values = query(
        db,
        "SELECT n, n::text FROM unnest($1::numeric[]) n",
        &[ArrayDecimal(numbers.collect())],
    )
    .await
    .unwrap();
    assert_eq!(values.len(), 4000);
    for pair in values.chunks(2) {
        assert!(
            matches!(pair, [Decimal(decoded), Str(text)] if decoded == text),
            "{pair:?}"
        );
    }
}

async fn errors_leave_the_connection_usable(db: &Connection) {
    run(db, "CREATE TABLE items (id int PRIMARY KEY)").await;
    for (sql, parameters, expected) in [
        (
            "INSERT INTO items VALUES (1), (1)",
            &[][..],
            r#"("constraint", "items_pkey")"#,
        ),
        ("SELECT $1::int", &[], "takes 1 parameters"),
        ("SELECT $1::int2", &[Int64(1 << 20)], "22003"),
        ("SELECT $1::date", &[Date((2023, 2, 29))], "Parameter"),
        ("SELECT $1::int", &[Binary(vec![0; 4])], "Parameter"),
        (
            "SELECT 'infinity'::date FROM generate_series(1, 9999)",
            &[],
            "Conversion",
        ),
        ("SELECT '{{1}}'::int[]", &[], "multidimensional"),
        ("SELECT '\0'", &[], "NUL"),
    ] {
        assert_fails(query(db, sql, parameters).await, expected);
    }
    assert_eq!(
        db.execute("INSERT INTO items VALUES (1), (2)".into(), vec![])
            .await,
        Ok(2)
    );
}

async fn sessions_are_reset_and_replaced(server: &Server, admin: &Connection) {
    run(admin, "CREATE TYPE color AS ENUM ('red')").await;
    run(admin, "CREATE TYPE size AS ENUM ('big')").await;
    let pod = pod("");
    let state = "SELECT pg_backend_pid(), current_user, current_setting('work_mem'), to_regclass('scratch'), \
        (SELECT count(*) FROM items), (SELECT count(*) FROM pg_locks WHERE locktype = 'advisory')";
    let first = open(server, &pod).await;
    let before = run(&first, state).await;
    for sql in [
        "SELECT 'red'::color, pg_advisory_lock(1)",
        "SET work_mem = 99",
        "CREATE TEMP TABLE scratch ()",
        "SET ROLE pg_write_all_data",
        "BEGIN",
        "INSERT INTO items VALUES (3)",
    ] {
        run(&first, sql).await;
    }
    drop(first);
    let second = reused(&pod.1, async || open(server, &pod).await).await;
    assert_eq!(run(&second, state).await, before);
    assert_eq!(
        run(&second, "SELECT 'big'::size").await,
        [Unsupported(b"big".into())]
    );
    drop(second);
    run(admin, "SELECT pg_sleep(0.05)").await;
    query(
        admin,
        "SELECT pg_terminate_backend($1, 30000)",
        &before[..1],
    )
    .await
    .unwrap();
    assert_ne!(run(&open(server, &pod).await, state).await[0], before[0]);
}

async fn abandoned_statements_are_cancelled(server: &Server, admin: &Connection) {
    let sleeping = async |count| {
        run(
            admin,
            "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep'",
        )
        .await
            == [Int64(count)]
    };
    let db = open(server, &pod("")).await;
    tokio::select! {
        _ = run(&db, "SELECT pg_sleep(500)") => panic!("finished"),
        () = until("the statement runs", async || sleeping(1).await) => {}
    }
    until("the statement is cancelled", async || sleeping(0).await).await;
}

async fn results_are_bounded(server: &Server, admin: &Connection) {
    run(admin, "CREATE DOMAIN d0 AS int").await;
    run(admin, "DO $$ BEGIN FOR i IN 1..200 LOOP EXECUTE format('CREATE DOMAIN d%s AS d%s', i, i - 1); END LOOP; END $$").await;
    let pod = pod("");
    for (sql, expected) in [
        ("SELECT repeat('x', 9000000)", "pod's limit"),
        (
            "SELECT repeat('x', 9000) FROM generate_series(1, 1000)",
            "pod's limit",
        ),
        ("SELECT array_fill(1e131071, ARRAY[10000])", "pod's limit"),
        ("SELECT $1::d200", "too many user-defined types"),
        ("COPY items FROM STDIN", "Connection"),
    ] {
        assert_fails(query(&open(server, &pod).await, sql, &[]).await, expected);
        pod.1.releases_all_memory().await;
    }
}

async fn servers_are_verified(server: &Server) {
    let url = server.tls_url("db", server.port);
    let (trusting, limits) = pod(&server.ca_pem);
    let failover = format!(
        "host=gone,db port={} user=app password={PASSWORD} dbname=postgres sslmode=verify-full channel_binding=require",
        server.port
    );
    let db = trusting
        .postgres(&failover, None, ANY, limits.clone())
        .await
        .unwrap();
    assert_eq!(
        run(
            &db,
            "SELECT ssl FROM pg_stat_ssl WHERE pid = pg_backend_pid()"
        )
        .await,
        [Boolean(true)]
    );
    for (url, expected) in [
        (server.tls_url("alias", server.port), "not valid for name"),
        (url.replace(PASSWORD, "wrong"), "authentication failed"),
        (
            format!("{url}&target_session_attrs=read-only"),
            "does not match",
        ),
    ] {
        assert_fails(
            trusting.postgres(&url, None, ANY, limits.clone()).await,
            expected,
        );
    }
    let ((pools, pod), roots) = (pod(""), Roots::from_pem(&server.ca_pem).unwrap());
    drop(
        pools
            .postgres(&url, Some(&roots), ANY, pod.clone())
            .await
            .unwrap(),
    );
    run(&db, "SELECT pg_sleep(0.05)").await;
    assert_fails(
        pools.postgres(&url, None, ANY, pod.clone()).await,
        "UnknownIssuer",
    );
    assert!(pod.log.lock().contains("UnknownIssuer"));
    assert_fails(Roots::from_pem("text"), "no PEM certificate");
}
