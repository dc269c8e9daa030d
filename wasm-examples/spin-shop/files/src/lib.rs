//! Serves the component's files.

use spin_sdk::http::{Request, Response};
use spin_sdk::http_component;

#[http_component]
fn handle(request: Request) -> Response {
    let path = match request
        .header("spin-path-info")
        .and_then(|path| path.as_str())
    {
        None | Some("" | "/") => "/index.html",
        Some(path) => path,
    };
    let content_type = match path.rsplit('.').next() {
        Some("html") => "text/html; charset=utf-8",
        Some("css") => "text/css",
        _ => "application/octet-stream",
    };
    match std::fs::read(path) {
        Ok(body) => Response::builder()
            .header("content-type", content_type)
            .body(body)
            .build(),
        Err(_) => Response::new(404, "Not found\n"),
    }
}
