//! Every version of the database interfaces, called by Spin's Rust SDKs 5 and 7, against real servers.

#![allow(clippy::unwrap_used)] // here a failed unwrap is a failed test

use crate::common::{Recorder, example, read, runtime, spec, until};
use crate::loopback::Loopback;
use euston_sandbox::databases::{DatabasePools, Databases, SqliteFile};
use euston_sandbox::{Container, ContainerSpec, Entry, Extensions, full};
use std::sync::Arc;
use test_support::databases::Server;

const BLOCKING: &str = "spin-databases.wasip1";
const ASYNC: &str = "spin-databases-async";

struct App {
    container: Container,
    log: Arc<Recorder>,
    interface: &'static str,
    volume: tempfile::TempDir,
}

impl App {
    async fn start(
        guest: &str,
        interface: &'static str,
        change: impl FnOnce(&mut ContainerSpec),
    ) -> Option<Self> {
        let (log, volume) = (Arc::new(Recorder::default()), tempfile::tempdir().unwrap());
        let tls = rustls::ClientConfig::builder()
            .with_root_certificates(rustls::RootCertStore::empty())
            .with_no_client_auth();
        let file = SqliteFile {
            dir: volume.path().into(),
            path: "db".into(),
        };
        let databases = Databases {
            pools: DatabasePools::new(Arc::new(Loopback), Arc::new(tls), log.clone()),
            allow: Arc::new(move |scheme, host, _| {
                interface.starts_with(scheme) && host != "denied"
            }),
            sqlite: [("default".into(), Some(file)), ("undefined".into(), None)].into(),
        };
        let mut spec = spec(&example(guest).await?, Entry::Http, &log);
        spec.memory_limit_bytes = Some(16 << 20);
        change(&mut spec);
        let extensions = Extensions {
            databases: Some(Arc::new(databases)),
            ..Default::default()
        };
        let container = runtime().start_with(spec, extensions).await.unwrap();
        Some(Self {
            container,
            log,
            interface,
            volume,
        })
    }

    async fn request(&self, script: String) -> String {
        let request = http::Request::post(format!("http://guest/{}", self.interface))
            .body(full(script))
            .unwrap();
        let (_, text) = read(self.container.handle(request).await.unwrap()).await;
        [
            "DbValue::",
            "DbDataType::",
            "Value::",
            "RedisResult::",
            "RangeBoundKind::",
        ]
        .iter()
        .fold(text, |text, prefix| text.replace(prefix, ""))
    }

    /// Sends the statements in one request. Each result must contain the expected text.
    async fn check(&self, address: &str, steps: &[(&str, &str)]) {
        let script = steps
            .iter()
            .fold(address.to_owned(), |script, step| script + "\n" + step.0);
        let response = self.request(script).await;
        assert_eq!(response.lines().count(), steps.len(), "{response}");
        for ((statement, expected), line) in steps.iter().zip(response.lines()) {
            assert!(
                line.contains(expected),
                "{} {statement}: {line}",
                self.interface
            );
        }
    }

    async fn check_denied(&self, address: &str, error: &str) {
        self.check(address, &[("", error)]).await;
        assert!(self.log.stderr().contains("not permitted"));
    }
}

#[tokio::test]
async fn sqlite() {
    for (guest, interface, counters) in [
        (BLOCKING, "sqlite2", "[] []"),
        (BLOCKING, "sqlite", "(7, 2)"),
        (ASYNC, "sqlite", "(7, 2)"),
    ] {
        let Some(app) = App::start(guest, interface, |_| {}).await else {
            return;
        };
        app.check(
            "default",
            &[
                ("CREATE TABLE t (id INTEGER PRIMARY KEY, v)", "[] []"),
                ("INSERT INTO t VALUES (6, ?), (7, NULL)\tit's", counters),
                (
                    "SELECT 1, 0.5, x'ff'",
                    "[Integer(1), Real(0.5), Blob([255])]",
                ),
                ("BEGIN; DELETE FROM t", "[] []"),
            ],
        )
        .await;
        app.check(
            "default",
            &[
                (
                    "SELECT v FROM t",
                    r#"["v"] [RowResult { values: [Text("it's")] }, RowResult { values: [Null] }]"#,
                ),
                ("SELECT length(randomblob(20000000))", "16 MiB"),
            ],
        )
        .await;
        app.check("undefined", &[("", "NoSuchDatabase")]).await;
        app.check_denied("other", "AccessDenied").await;
    }
}

#[tokio::test]
async fn sqlite_uses_the_containers_cpu_time_and_ends_with_it() {
    for guest in [BLOCKING, ASYNC] {
        let Some(app) = App::start(guest, "sqlite", |_| {}).await else {
            return;
        };
        let endless = "default\nBEGIN; CREATE TABLE t (a); WITH n(i) AS (SELECT 1 UNION ALL SELECT i FROM n) SELECT count(*) FROM n";
        let journal = app.volume.path().join("db-journal");
        let running = async {
            until("the transaction begins", || journal.exists()).await;
            let before = app.container.usage().cpu_time;
            until("CPU time is charged", || {
                (app.container.usage().cpu_time - before).as_millis() > 50
            })
            .await;
        };
        tokio::select! {
            response = app.request(endless.into()) => panic!("{response}"),
            () = running => app.container.kill(),
        }
        until("the transaction is rolled back", || !journal.exists()).await;
    }
}

#[tokio::test]
async fn postgres() {
    let Some(server) = Server::postgres() else {
        return;
    };
    let url = server.url("db", server.port);
    let newest =
        "[[Date((2024, 2, 29)), RangeInt32((Some((1, Inclusive)), Some((3, Exclusive))))]]";
    for (guest, interface, types, error) in [
        (
            BLOCKING,
            "postgres2",
            "[[Unsupported, Unsupported]]",
            "QueryFailed(\"ERROR: division",
        ),
        (
            BLOCKING,
            "postgres3",
            "[[Date((2024, 2, 29)), Unsupported]]",
            "QueryFailed(\"ERROR: division",
        ),
        (BLOCKING, "postgres", newest, "code: \"22012\""),
        (ASYNC, "postgres", newest, "code: \"22012\""),
    ] {
        let Some(app) = App::start(guest, interface, |_| {}).await else {
            return;
        };
        // The second request can create the table only if the first one's transaction is rolled back.
        for _ in 0..2 {
            app.check(
                &url,
                &[
                    ("BEGIN", "0"),
                    ("CREATE TABLE t (v text)", "0"),
                    ("INSERT INTO t VALUES ($1), (NULL)\tit's", "2"),
                    (
                        "SELECT v FROM t",
                        r#"[("v", Str)] [[Str("it's")], [DbNull]]"#,
                    ),
                    ("SELECT date '2024-02-29', int4range(1, 3)", types),
                    (
                        "SELECT generate_series(1, 5000)",
                        "[Int32(4999)], [Int32(5000)]]",
                    ),
                ],
            )
            .await;
        }
        app.check(&url, &[("SELECT 1 / 0", error)]).await;
        app.check(
            &server.url("127.0.0.1", server.port),
            &[("", "no such host")],
        )
        .await;
        app.check(&server.tls_url("db", server.port), &[("", "UnknownIssuer")])
            .await;
        app.check_denied(&server.url("denied", server.port), "ConnectionFailed")
            .await;
    }
    let app = App::start(ASYNC, "postgres", |spec| {
        spec.env = vec![("CA_ROOT".into(), server.ca_pem.clone())]
    })
    .await
    .unwrap();
    app.check(
        &server.tls_url("db", server.port),
        &[
            ("SELECT 1", "[[Int32(1)]]"),
            ("SELECT repeat('x', 20000000)", "16 MiB"),
        ],
    )
    .await;
}

#[tokio::test]
async fn mysql() {
    let Some(server) = Server::mysql() else {
        return;
    };
    for guest in [BLOCKING, ASYNC] {
        let Some(app) = App::start(guest, "mysql", |_| {}).await else {
            return;
        };
        app.check(&server.url("db", server.port), &[
            ("CREATE TEMPORARY TABLE t (n int unsigned, v text)", "()"),
            ("INSERT INTO t VALUES (1, ?), (2, NULL)\tit's", "()"),
            ("SELECT * FROM t", r#"[("n", Uint32), ("v", Str)] [[Uint32(1), Str("it's")], [Uint32(2), DbNull]]"#),
            ("SELECT missing", "QueryFailed(\"ERROR 1054"),
        ]).await;
        app.check_denied(&server.url("denied", server.port), "ConnectionFailed")
            .await;
    }
}

#[tokio::test]
async fn redis() {
    let Some(server) = Server::redis() else {
        return;
    };
    for guest in [BLOCKING, ASYNC] {
        let Some(app) = App::start(guest, "redis", |_| {}).await else {
            return;
        };
        app.check(
            &server.url("db", server.port),
            &[
                ("get\tn", "None"),
                ("set\tn\t6", "()"),
                ("incr\tn", "7"),
                ("get\tn", "Some([55])"),
                ("sadd\ts\ta\tb\tc", "3"),
                ("srem\ts\ta\tc", "2"),
                ("smembers\ts", r#"["b"]"#),
                ("del\tn\ts\tother", "2"),
                ("publish\tnews\thello", "()"),
                (
                    "EVAL\treturn {1, {false, 'a'}, {ok = 'OK'}}\t0",
                    r#"[Int64(1), Nil, Binary([97]), Status("OK")]"#,
                ),
                // The parser recurses on the sandbox's stack.
                (
                    "EVAL\tlocal t = {} for i = 1, 500 do t = {t} end return t\t0",
                    "recursion depth",
                ),
            ],
        )
        .await;
        app.check_denied(&server.url("denied", server.port), "InvalidAddress")
            .await;
    }
}
