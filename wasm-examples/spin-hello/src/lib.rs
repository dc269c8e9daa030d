//! A greeting through Spin's SDK. It imports only WASI, so that `wasmtime serve` runs it too.

use spin_sdk::http::{IntoResponse, Request, StatusCode};
use spin_sdk::http_service;

#[http_service]
async fn handle(_request: Request) -> impl IntoResponse {
    (StatusCode::OK, "Hello, world! This is Spin.\n".to_owned())
}
