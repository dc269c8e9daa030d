//! Stores an order, and publishes the request's body as an event of the type `ce-type`.
//!
//! | Path | Method |
//! | --- | --- |
//! | `/schema` | creates the table |
//! | `/transaction` | one transaction with the row and the event |
//! | `/trigger` | the same in one statement, by a SQL trigger |
//! | `/post` | one statement, and then a POST to the Broker at `K_SINK` |
//! | `/transaction-and-post` | the same with `BEGIN` and `COMMIT` |

use spin_sdk::http::body::IncomingBodyExt;
use spin_sdk::http::{IntoResponse, Request, Response, StatusCode};
use spin_sdk::http_service;
use spin_sdk::sqlite::{Connection, Value};

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

const SCHEMA: &str = "CREATE TABLE IF NOT EXISTS orders (id INTEGER PRIMARY KEY, event TEXT);
    CREATE VIEW IF NOT EXISTS placing (id, type, data) AS SELECT 1, 2, 3;
    CREATE TRIGGER IF NOT EXISTS place INSTEAD OF INSERT ON placing BEGIN
        INSERT INTO orders (event) VALUES (new.id);
        INSERT INTO euston_events (id, type, data) VALUES (new.id, new.type, new.data);
    END";
const BOTH: &str = "INSERT INTO placing VALUES (?, ?, ?)";
const ORDER: &str = "INSERT INTO orders (event) VALUES (?)";
const EVENT: &str = "INSERT INTO euston_events (id, type, data) VALUES (?, ?, ?)";

#[http_service]
async fn handle(request: Request) -> impl IntoResponse {
    let (status, text) = match route(request).await {
        Ok(status) => (status, String::new()),
        Err(error) => (StatusCode::SERVICE_UNAVAILABLE, format!("{error}\n")),
    };
    let length = text.len().into();
    let mut response = Response::new(text);
    response.headers_mut().insert("content-length", length);
    *response.status_mut() = status;
    response
}

async fn route(request: Request) -> Result<StatusCode> {
    let (head, body) = request.into_parts();
    let data = String::from_utf8(body.bytes().await?.to_vec())?;
    let header = |name| head.headers.get(name)?.to_str().ok();
    let [id, type_] = ["ce-id", "ce-type"].map(|name| header(name).unwrap_or_default());
    let db = Connection::open_default().await?;
    match head.uri.path() {
        "/schema" => run(&db, SCHEMA, []).await.map(|()| StatusCode::OK),
        "/transaction" => {
            run(&db, "BEGIN", []).await?;
            run(&db, ORDER, [id.into()]).await?;
            run(&db, EVENT, [id.into(), type_.into(), data.into()]).await?;
            run(&db, "COMMIT", []).await?;
            Ok(StatusCode::ACCEPTED)
        }
        "/trigger" => {
            run(&db, BOTH, [id.into(), type_.into(), data.into()]).await?;
            Ok(StatusCode::ACCEPTED)
        }
        path @ ("/post" | "/transaction-and-post") => {
            if path == "/post" {
                run(&db, ORDER, [id.into()]).await?;
            } else {
                run(&db, "BEGIN", []).await?;
                run(&db, ORDER, [id.into()]).await?;
                run(&db, "COMMIT", []).await?;
            }
            let event = Request::post(std::env::var("K_SINK")?)
                .header("ce-specversion", "1.0")
                .header("ce-source", "/orders")
                .header("ce-type", type_)
                .header("ce-id", id)
                .body(data)?;
            Ok(spin_sdk::http::send(event).await?.status())
        }
        _ => Ok(StatusCode::NOT_FOUND),
    }
}

async fn run<const N: usize>(db: &Connection, sql: &str, parameters: [Value; N]) -> Result<()> {
    Ok(db.execute(sql, parameters).await?.result().await?)
}
