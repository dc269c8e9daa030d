//! The requests and responses of `spin-databases`, through the asynchronous interfaces. `CA_ROOT` in the
//! environment is a CA certificate for PostgreSQL.

use spin_sdk::http::body::IncomingBodyExt;
use spin_sdk::http::{IntoResponse, Request};
use spin_sdk::{http_service, mysql, pg, redis, sqlite};
use std::error::Error;

#[http_service]
async fn handle(request: Request) -> impl IntoResponse {
    let (head, body) = request.into_parts();
    let body = body.bytes().await.unwrap_or_default();
    let mut lines = Vec::new();
    if let Err(error) = run(head.uri.path(), &String::from_utf8_lossy(&body), &mut lines).await {
        lines.push(format!("{error:?}"));
    }
    lines.join("\n")
}

async fn run(interface: &str, script: &str, out: &mut Vec<String>) -> Result<(), Box<dyn Error>> {
    let mut lines = script.lines();
    let address = lines.next().unwrap_or_default();
    let statements = lines.map(|line| {
        let mut words = line.split('\t').map(String::from);
        (words.next().unwrap_or_default(), words)
    });
    macro_rules! sql {
        ($module:ident, $db:expr) => {{
            let db = $db;
            for (sql, words) in statements {
                let parameters = Vec::from_iter(words.map($module::ParameterValue::Str));
                out.push(if sql.starts_with("SELECT") {
                    let (columns, rows, status) = db.query(sql, parameters).await?.into_inner();
                    let rows = rows.collect().await;
                    status.await?;
                    let columns = columns.iter().map(|c| (&c.name, &c.data_type));
                    format!("{:?} {rows:?}", Vec::from_iter(columns))
                } else {
                    format!("{:?}", db.execute(sql, parameters).await?)
                });
            }
        }};
    }
    match interface {
        "/postgres" => sql!(pg, open_postgres(address).await?),
        "/mysql" => sql!(mysql, mysql::Connection::open(address).await?),
        "/sqlite" => {
            let db = sqlite::Connection::open(address).await?;
            for (sql, words) in statements {
                let mut result = db.execute(sql, words.map(sqlite::Value::Text)).await?;
                let counters = (db.last_insert_rowid().await, db.changes().await);
                let mut rows = Vec::new();
                while let Some(row) = result.next().await {
                    rows.push(row);
                }
                out.push(format!("{:?} {rows:?} {counters:?}", result.columns()));
                result.result().await?;
            }
        }
        "/redis" => {
            let db = redis::Connection::open(address).await?;
            for (name, words) in statements {
                out.push(command(&db, &name, &Vec::from_iter(words)).await?);
            }
        }
        _ => return Err("unknown interface".into()),
    }
    Ok(())
}

async fn open_postgres(address: &str) -> Result<pg::Connection, pg::Error> {
    match std::env::var("CA_ROOT").ok().map(pg::Certificate::Text) {
        None => pg::Connection::open(address).await,
        ca_root => pg::Connection::open_with_options(address, pg::OpenOptions { ca_root }).await,
    }
}

/// Lowercase names call the method of that name.
async fn command(
    db: &redis::Connection,
    name: &str,
    words: &[String],
) -> Result<String, redis::Error> {
    Ok(match (name, words) {
        ("publish", [channel, text]) => format!("{:?}", db.publish(channel, text).await?),
        ("set", [key, text]) => format!("{:?}", db.set(key, text).await?),
        ("get", [key]) => format!("{:?}", db.get(key).await?),
        ("incr", [key]) => db.incr(key).await?.to_string(),
        ("del", keys) => db.del(keys).await?.to_string(),
        ("sadd", [key, members @ ..]) => db.sadd(key, members).await?.to_string(),
        ("srem", [key, members @ ..]) => db.srem(key, members).await?.to_string(),
        ("smembers", [key]) => format!("{:?}", db.smembers(key).await?),
        _ => {
            let arguments = words.iter().map(|word| match word.parse() {
                Ok(number) => redis::RedisParameter::Int64(number),
                Err(_) => redis::RedisParameter::Binary(word.clone().into()),
            });
            format!("{:?}", db.execute(name, arguments).await?)
        }
    })
}
