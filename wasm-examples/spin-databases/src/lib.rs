//! `POST /INTERFACE`: the first line of the body is an address or label, and each further line a statement
//! with tab-separated text parameters. The response has one line per statement, and ends at the first error.

use spin_sdk::http::{Request, Response};
use spin_sdk::{http_component, mysql, pg, pg3, pg4, redis, sqlite, sqlite3};
use std::error::Error;

#[http_component]
fn handle(request: Request) -> Response {
    let body = String::from_utf8_lossy(request.body());
    let mut lines = Vec::new();
    if let Err(error) = run(request.path(), &body, &mut lines) {
        lines.push(format!("{error:?}"));
    }
    Response::new(200, lines.join("\n"))
}

fn run(interface: &str, script: &str, out: &mut Vec<String>) -> Result<(), Box<dyn Error>> {
    let mut lines = script.lines();
    let address = lines.next().unwrap_or_default();
    macro_rules! each {
        ($module:ident, $text:expr, |$db:ident, $sql:ident, $parameters:ident| $result:expr) => {{
            let $db = $module::Connection::open(address)?;
            for line in lines {
                let mut words = line.split('\t');
                let $sql = words.next().unwrap_or_default();
                let $parameters: Vec<_> = words.map(|word| $text(word.into())).collect();
                out.push($result);
            }
        }};
    }
    macro_rules! sql {
        ($module:ident) => {
            each!(
                $module,
                $module::ParameterValue::Str,
                |db, sql, parameters| {
                    if sql.starts_with("SELECT") {
                        let result = db.query(sql, &parameters)?;
                        let columns = result.columns.iter().map(|c| (&c.name, &c.data_type));
                        format!("{:?} {:?}", Vec::from_iter(columns), result.rows)
                    } else {
                        format!("{:?}", db.execute(sql, &parameters)?)
                    }
                }
            )
        };
    }
    match interface {
        "/postgres2" => sql!(pg),
        "/postgres3" => sql!(pg3),
        "/postgres" => sql!(pg4),
        "/mysql" => sql!(mysql),
        "/sqlite2" => each!(sqlite, sqlite::Value::Text, |db, sql, parameters| {
            let result = db.execute(sql, &parameters)?;
            format!("{:?} {:?}", result.columns, result.rows)
        }),
        "/sqlite" => each!(sqlite3, sqlite3::Value::Text, |db, sql, parameters| {
            let result = db.execute(sql, &parameters)?;
            let counters = (db.last_insert_rowid(), db.changes());
            format!("{:?} {:?} {counters:?}", result.columns, result.rows)
        }),
        "/redis" => each!(redis, std::convert::identity, |db, name, words| command(
            &db, name, &words
        )?),
        _ => return Err("unknown interface".into()),
    }
    Ok(())
}

/// Lowercase names call the method of that name.
fn command(db: &redis::Connection, name: &str, words: &[String]) -> Result<String, redis::Error> {
    Ok(match (name, words) {
        ("publish", [channel, text]) => {
            format!("{:?}", db.publish(channel, &text.clone().into_bytes())?)
        }
        ("set", [key, text]) => format!("{:?}", db.set(key, &text.clone().into_bytes())?),
        ("get", [key]) => format!("{:?}", db.get(key)?),
        ("incr", [key]) => db.incr(key)?.to_string(),
        ("del", keys) => db.del(keys)?.to_string(),
        ("sadd", [key, members @ ..]) => db.sadd(key, members)?.to_string(),
        ("srem", [key, members @ ..]) => db.srem(key, members)?.to_string(),
        ("smembers", [key]) => format!("{:?}", db.smembers(key)?),
        _ => {
            let arguments = words.iter().map(|word| match word.parse() {
                Ok(number) => redis::RedisParameter::Int64(number),
                Err(_) => redis::RedisParameter::Binary(word.clone().into()),
            });
            format!("{:?}", db.execute(name, &Vec::from_iter(arguments))?)
        }
    })
}
