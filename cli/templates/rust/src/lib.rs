use spin_sdk::http::{IntoResponse, Method, Request, StatusCode};
use spin_sdk::http_service;
use spin_sdk::sqlite::{Connection, Value};

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

#[http_service]
async fn handle(request: Request) -> impl IntoResponse {
    let result = match (request.method(), request.uri().path()) {
        (&Method::GET, "/") => greet(),
        (&Method::POST, "/visits") => count_visit().await,
        _ => return (StatusCode::NOT_FOUND, "Not found\n".to_owned()),
    };
    match result {
        Ok(text) => (StatusCode::OK, text),
        Err(error) => {
            eprintln!("{error}");
            (StatusCode::INTERNAL_SERVER_ERROR, "Failed\n".to_owned())
        }
    }
}

fn greet() -> Result<String> {
    Ok(format!("{}, world!\n", std::env::var("GREETING")?))
}

/// All replicas share the database, and it outlives them.
async fn count_visit() -> Result<String> {
    let sql = "INSERT INTO counters VALUES (?, 1) ON CONFLICT DO UPDATE SET count = count + 1 RETURNING count";
    let database = Connection::open_default().await?;
    let query = database.execute(sql, [Value::text("visits")]).await?;
    let rows = query.collect().await?;
    let count: i64 = rows.first().and_then(|row| row.get(0)).ok_or("no count")?;
    println!("counted visit {count}");
    Ok(format!("Visit {count}\n"))
}
