//! A bank whose replicas share one SQLite database. `schema.sql` creates its tables.
//!
//! | Request | Response |
//! | --- | --- |
//! | `POST /transfer?from=A&to=B&amount=N&id=ID` | 200 once committed; 409 if funds are insufficient or the ID exists |
//! | `GET /balance` | the total, the number of transfers and the accounts, as JSON |
//! | `GET /transfers` | the IDs of all transfers, one per line |
//! | `GET /account?id=N` | one account's balance |
//! | `POST /note` | inserts one row |
//!
//! After a 503, a transfer may or may not have happened. Its ID makes it safe to repeat.

use spin_sdk::http::{IntoResponse, Method, Request, StatusCode};
use spin_sdk::http_service;
use spin_sdk::sqlite::{self, Connection, RowResult, Value};
use std::str::FromStr;

enum Error {
    Request(StatusCode, String),
    Database(sqlite::Error),
}

impl From<sqlite::Error> for Error {
    fn from(error: sqlite::Error) -> Self {
        Self::Database(error)
    }
}

type Result<T> = std::result::Result<T, Error>;

const SUMMARY: &str = "SELECT json_object(
    'total', sum(balance),
    'transfers', (SELECT count(*) FROM transfers),
    'accounts', json_group_object(CAST(id AS TEXT), balance)
) FROM accounts";

#[http_service]
async fn handle(request: Request) -> impl IntoResponse {
    match route(&request).await {
        Ok(text) => (StatusCode::OK, text),
        Err(Error::Request(status, text)) => (status, text + "\n"),
        Err(Error::Database(error)) => (StatusCode::SERVICE_UNAVAILABLE, format!("{error}\n")),
    }
}

async fn route(request: &Request) -> Result<String> {
    let query = request.uri().query().unwrap_or_default();
    let db = Connection::open_default().await?;
    match (request.method(), request.uri().path()) {
        (&Method::POST, "/transfer") => transfer(&db, query).await,
        (&Method::GET, "/balance") => lines(&db, SUMMARY).await,
        (&Method::GET, "/transfers") => lines(&db, "SELECT id FROM transfers").await,
        (&Method::GET, "/account") => {
            let balance = balance(&db, parameter(query, "id")?).await?;
            Ok(format!("{balance}\n"))
        }
        (&Method::POST, "/note") => {
            run(&db, "INSERT INTO notes (text) VALUES (?)", ["note".into()]).await?;
            Ok("noted\n".to_owned())
        }
        _ => Err(Error::Request(StatusCode::NOT_FOUND, "not found".into())),
    }
}

/// An early return closes the connection, which rolls the transaction back.
async fn transfer(db: &Connection, query: &str) -> Result<String> {
    let (from, to): (u32, u32) = (parameter(query, "from")?, parameter(query, "to")?);
    let (amount, id): (u32, String) = (parameter(query, "amount")?, parameter(query, "id")?);
    let conflict = |why: &str| Err(Error::Request(StatusCode::CONFLICT, why.to_owned()));

    // IMMEDIATE waits for other writers here. Otherwise the first update fails if one commits after the reads.
    run(db, "BEGIN IMMEDIATE", []).await?;
    let find = "SELECT 1 FROM transfers WHERE id = ?";
    if !run(db, find, [id.as_str().into()]).await?.is_empty() {
        return conflict("the transfer exists");
    }
    let funds = balance(db, from).await?;
    if funds < amount.into() {
        return conflict("insufficient funds");
    }
    let update = "UPDATE accounts SET balance = ? WHERE id = ?";
    let left = funds - i64::from(amount);
    run(db, update, [left.into(), from.into()]).await?;
    let received = balance(db, to).await? + i64::from(amount);
    run(db, update, [received.into(), to.into()]).await?;
    let insert = "INSERT INTO transfers (id, source, target, amount) VALUES (?, ?, ?, ?)";
    let row = [id.into(), from.into(), to.into(), amount.into()];
    run(db, insert, row).await?;
    run(db, "COMMIT", []).await?;
    Ok("transferred\n".to_owned())
}

async fn balance(db: &Connection, account: u32) -> Result<i64> {
    let select = "SELECT balance FROM accounts WHERE id = ?";
    let rows = run(db, select, [account.into()]).await?;
    let balance = rows.first().and_then(|row| row.get(0));
    balance.ok_or_else(|| bad_request(format!("there is no account {account}")))
}

/// The first column of each row, one per line.
async fn lines(db: &Connection, select: &str) -> Result<String> {
    let rows = run(db, select, []).await?;
    let texts = rows.iter().filter_map(|row| row.get::<&str>(0));
    Ok(texts.flat_map(|text| [text, "\n"]).collect())
}

async fn run<const N: usize>(
    db: &Connection,
    statement: &str,
    parameters: [Value; N],
) -> Result<Vec<RowResult>> {
    Ok(db.execute(statement, parameters).await?.collect().await?)
}

fn parameter<T: FromStr>(query: &str, name: &str) -> Result<T> {
    let mut pairs = query.split('&').filter_map(|pair| pair.split_once('='));
    let value = pairs.find(|(key, value)| *key == name && !value.is_empty());
    let value = value.and_then(|(_, value)| value.parse().ok());
    value.ok_or_else(|| bad_request(format!("{name} is missing or invalid")))
}

fn bad_request(why: String) -> Error {
    Error::Request(StatusCode::BAD_REQUEST, why)
}
