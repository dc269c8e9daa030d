//! The libSQL client against a server that follows Hrana 3's rules for streams, on SQLite.

use crate::common::until;
use base64::prelude::{BASE64_STANDARD, BASE64_STANDARD_NO_PAD, Engine};
use euston_databases::libsql::{Http, Reply, Server};
use euston_databases::sqlite::{Counters, Service, ServiceConnection, Value};
use euston_databases::{Charge, Error, Limits, Unlimited};
use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use serde_json::{Value as Json, json};
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

struct Mock {
    dir: tempfile::TempDir,
    /// Open streams by their next baton, which is valid once.
    streams: Mutex<HashMap<String, rusqlite::Connection>>,
    batons: AtomicUsize,
}

impl Mock {
    fn pipeline(&self, url: &str, body: &Json) -> (u16, Json) {
        let db = if let Some(baton) = body["baton"].as_str() {
            assert_eq!(url, "https://replica/v3/pipeline");
            let Some(db) = self.streams.lock().remove(baton) else {
                return (400, json!({"message": "expired", "code": "STREAM_EXPIRED"}));
            };
            db
        } else {
            assert_eq!(url, "https://db/v3/pipeline");
            rusqlite::Connection::open(self.dir.path().join("db")).unwrap()
        };
        let mut baton = Some(self.batons.fetch_add(1, Ordering::Relaxed).to_string());
        let mut results = Vec::new();
        for request in body["requests"].as_array().unwrap() {
            let kind = request["type"].as_str().unwrap();
            let response = match kind {
                "execute" => execute(&db, &request["stmt"])
                    .map(|result| json!({"type": kind, "result": result})),
                "get_autocommit" => Ok(json!({"type": kind, "is_autocommit": db.is_autocommit()})),
                _ => {
                    assert!(kind == "close" && baton.take().is_some());
                    Ok(json!({"type": kind}))
                }
            };
            results.push(match response {
                Ok(response) => json!({"type": "ok", "response": response}),
                Err(error) => json!({"type": "error", "error": {"message": error.to_string()}}),
            });
        }
        self.streams.lock().extend(baton.clone().zip(Some(db)));
        (
            200,
            json!({"baton": baton, "base_url": "https://replica/", "results": results}),
        )
    }
}

fn execute(db: &rusqlite::Connection, request: &Json) -> rusqlite::Result<Json> {
    let args =
        request["args"]
            .as_array()
            .unwrap()
            .iter()
            .map(|arg| match arg["type"].as_str().unwrap() {
                "null" => Value::Null,
                "integer" => Value::Integer(arg["value"].as_str().unwrap().parse().unwrap()),
                "float" => Value::Real(arg["value"].as_f64().unwrap()),
                "text" => Value::Text(arg["value"].as_str().unwrap().to_owned()),
                _ => Value::Blob(
                    BASE64_STANDARD
                        .decode(arg["base64"].as_str().unwrap())
                        .unwrap(),
                ),
            });
    let mut statement = db.prepare(request["sql"].as_str().unwrap())?;
    let cols = Vec::from_iter(statement.column_names().map(|name| json!({"name": name})));
    let cell = |value| match value {
        Value::Null => json!({"type": "null"}),
        Value::Integer(number) => json!({"type": "integer", "value": number.to_string()}),
        Value::Real(number) => json!({"type": "float", "value": number}),
        Value::Text(text) => json!({"type": "text", "value": text}),
        Value::Blob(bytes) => {
            json!({"type": "blob", "base64": BASE64_STANDARD_NO_PAD.encode(bytes)})
        }
    };
    let rows = statement.query_map(rusqlite::params_from_iter(args), |row| {
        (0..cols.len())
            .map(|at| row.get(at).map(cell))
            .collect::<Result<Json, _>>()
    });
    let rows = rows?.collect::<Result<Json, _>>()?;
    let rowid = (!statement.readonly()).then(|| db.last_insert_rowid().to_string());
    let changes = if rowid.is_some() { db.changes() } else { 0 };
    Ok(
        json!({"cols": cols, "rows": rows, "affected_row_count": changes, "last_insert_rowid": rowid}),
    )
}

impl Http for Mock {
    fn post<'a>(
        &'a self,
        url: &'a str,
        body: String,
        limits: &'a Arc<dyn Limits>,
    ) -> BoxFuture<'a, Result<Reply, Error>> {
        Box::pin(async move {
            let (status, body) = self.pipeline(url, &body.parse().unwrap());
            // The response can be lost here.
            tokio::task::yield_now().await;
            let (body, charge) = (body.to_string().into_bytes(), Charge::of(limits, 0)?);
            Ok(Reply {
                status,
                body,
                charge,
            })
        })
    }
}

/// A server with the table `t`, and a connection to it.
async fn start() -> (Arc<Mock>, Server, Box<dyn ServiceConnection>) {
    let mock = Arc::new(Mock {
        dir: tempfile::tempdir().unwrap(),
        streams: Mutex::default(),
        batons: AtomicUsize::new(0),
    });
    let server = Server::new(mock.clone(), "https://db");
    let db = server.connect(Arc::new(Unlimited));
    run(&*db, "CREATE TABLE t (a)").await.unwrap();
    (mock, server, db)
}

async fn run(db: &dyn ServiceConnection, sql: &str) -> Result<usize, Error> {
    Ok(db.execute(sql.to_owned(), Vec::new()).await?.rows.len())
}

#[tokio::test]
async fn values_and_counters_are_those_of_sqlite() {
    let (_, _, db) = start().await;
    let values = vec![
        Value::Null,
        Value::Integer(i64::MIN),
        Value::Real(0.1),
        Value::Text("'é\"\0\n".into()),
        Value::Blob(vec![0xff, 0xfe]),
    ];
    run(&*db, "INSERT INTO t VALUES (1), (2)").await.unwrap();
    let result = db.execute("SELECT ? AS a, ?, ?, ?, ?".into(), values.clone());
    let result = result.await.unwrap();
    assert_eq!((&*result.columns[0], result.rows), ("a", vec![values]));
    let counters = Counters {
        last_insert_rowid: 2,
        changes: 2,
    };
    assert_eq!(db.counters(), counters);
    let infinite = db.execute("SELECT ?".into(), vec![Value::Real(f64::INFINITY)]);
    assert!(matches!(infinite.await, Err(Error::Parameter(_))));
}

#[tokio::test]
async fn a_transaction_spans_calls_and_is_rolled_back_with_its_connection() {
    let (mock, server, db) = start().await;
    let other = server.connect(Arc::new(Unlimited));
    for (end, rows) in [("ROLLBACK", 0), ("COMMIT", 1)] {
        run(&*db, "BEGIN").await.unwrap();
        assert!(matches!(
            run(&*db, "SELECT b FROM t").await,
            Err(Error::Query(_))
        ));
        run(&*db, "INSERT INTO t VALUES (1)").await.unwrap();
        assert_eq!(run(&*other, "SELECT a FROM t").await, Ok(0));
        run(&*db, end).await.unwrap();
        assert_eq!(run(&*other, "SELECT a FROM t").await, Ok(rows));
    }
    run(&*db, "BEGIN").await.unwrap();
    run(&*db, "DELETE FROM t").await.unwrap();
    drop(db);
    until("the stream is closed", async || {
        mock.streams.lock().len() == 1
    })
    .await;
    assert_eq!(run(&*other, "DELETE FROM t RETURNING a").await, Ok(1));
}

#[tokio::test]
async fn no_statement_of_a_lost_transaction_runs_outside_it() {
    let insert = "INSERT INTO t VALUES (1)";
    for is_cancelled in [false, true] {
        let (mock, _, db) = start().await;
        run(&*db, "BEGIN").await.unwrap();
        if is_cancelled {
            assert_eq!(run(&*db, insert).now_or_never(), None);
        }
        mock.streams.lock().clear();
        for sql in [insert, insert, "ROLLBACK TO a", "COMMIT"] {
            assert!(
                matches!(run(&*db, sql).await, Err(Error::Connection(_))),
                "{sql}"
            );
        }
        run(&*db, "rollback;").await.unwrap();
        assert_eq!(run(&*db, "SELECT a FROM t").await, Ok(0));
        // Outside a transaction, an expired stream is replaced.
        mock.streams.lock().clear();
        run(&*db, insert).await.unwrap();
        assert_eq!(run(&*db, "SELECT a FROM t").await, Ok(1));
    }
}
