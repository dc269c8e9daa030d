//! `GET /api/shop` describes the shop, and `POST /api/orders/COOKIE` places an order.

use spin_sdk::http::{IntoResponse, Method, Request, StatusCode};
use spin_sdk::key_value::Store;
use spin_sdk::pg::{Connection, ParameterValue};
use spin_sdk::{http_service, variables};

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

const LAST_ORDER: &str = "last-order";

#[http_service]
async fn handle(request: Request) -> impl IntoResponse {
    let cookie = request.headers().get("spin-path-match-cookie");
    let result = match (request.method(), cookie.and_then(|name| name.to_str().ok())) {
        (&Method::GET, None) => describe().await,
        (&Method::POST, Some(cookie)) => order(cookie).await,
        _ => return (StatusCode::METHOD_NOT_ALLOWED, String::new()),
    };
    match result {
        Ok(text) => (StatusCode::OK, text),
        Err(error) => {
            eprintln!("{error}");
            (
                StatusCode::INTERNAL_SERVER_ERROR,
                "The request failed; see the log.\n".to_owned(),
            )
        }
    }
}

async fn describe() -> Result<String> {
    let name = variables::get("shop_name").await?;
    let last = Store::open_default().await?.get(LAST_ORDER).await?;
    let last = String::from_utf8_lossy(last.as_deref().unwrap_or(b"none"));
    Ok(format!("{name}. Last order: {last}\n"))
}

async fn order(cookie: &str) -> Result<String> {
    let database = Connection::open(variables::get("database_url").await?).await?;
    let create = "CREATE TABLE IF NOT EXISTS orders (id serial PRIMARY KEY, cookie text NOT NULL)";
    database.execute(create, []).await?;
    let insert = "INSERT INTO orders (cookie) VALUES ($1) RETURNING id";
    let rows = database
        .query(insert, [ParameterValue::Str(cookie.to_owned())])
        .await?
        .collect()
        .await?;
    let id: i32 = rows
        .first()
        .and_then(|row| row.get("id"))
        .ok_or("the order has no ID")?;
    Store::open_default().await?.set(LAST_ORDER, cookie).await?;
    Ok(format!("Order {id}: {cookie}\n"))
}
