//! The server of the benchmarks.

use axum::{Router, routing::get};

#[tokio::main]
async fn main() -> std::io::Result<()> {
    let port = std::env::var("PORT").unwrap_or("8080".into());
    let listener = tokio::net::TcpListener::bind(format!("0.0.0.0:{port}")).await?;
    let routes = Router::new().fallback(get(|| async { "Hello, World!\n" }));
    axum::serve(listener, routes).await
}
