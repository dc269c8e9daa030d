use std::sync::LazyLock;

use axum::Router;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use spin_sdk::sqlite::{Connection, Value};
use tower_service::Service;

fn router() -> Router {
    Router::new()
        .route("/", get(greet))
        .route("/visits", post(count_visit))
        .fallback((StatusCode::NOT_FOUND, "Not found\n"))
}

#[spin_sdk::http_service]
async fn handle(request: spin_sdk::http::Request) -> impl spin_sdk::http::IntoResponse {
    static ROUTER: LazyLock<Router> = LazyLock::new(router);
    ROUTER.clone().call(request).await
}

async fn greet() -> String {
    let greeting = std::env::var("GREETING").unwrap_or_else(|_| "Hi".to_owned());
    format!("{greeting}, world!\n")
}

/// All replicas share the database, and it outlives them.
async fn count_visit() -> Result<String, Failure> {
    let sql = "INSERT INTO counters (name, count) VALUES (?, 1)
               ON CONFLICT DO UPDATE SET count = count + 1 RETURNING count";
    let database = Connection::open_default().await?;
    let query = database.execute(sql, [Value::text("visits")]).await?;
    let rows = query.collect().await?;
    let count: i64 = rows.first().and_then(|row| row.get(0)).ok_or("no count")?;
    println!("counted visit {count}");
    Ok(format!("Visit {count}\n"))
}

/// Lets handlers use `?` instead of `unwrap`: a panic also fails the other requests of its sandbox.
struct Failure(String);

impl<E: std::fmt::Display> From<E> for Failure {
    fn from(error: E) -> Self {
        Self(error.to_string())
    }
}

impl IntoResponse for Failure {
    fn into_response(self) -> Response {
        eprintln!("{}", self.0);
        (StatusCode::INTERNAL_SERVER_ERROR, "Failed\n").into_response()
    }
}

// `cargo test` runs on this machine, where Spin's SDK has no database.
#[cfg(test)]
mod tests {
    use axum::body::{Body, to_bytes};
    use axum::http::Request;

    use super::*;

    #[tokio::test]
    async fn the_home_page_greets() {
        let request = Request::get("/").body(Body::empty()).unwrap();
        let response = router().call(request).await.unwrap();
        assert_eq!(response.status(), StatusCode::OK);
        let body = to_bytes(response.into_body(), 1024).await.unwrap();
        assert!(body.ends_with(b", world!\n"));
    }
}
