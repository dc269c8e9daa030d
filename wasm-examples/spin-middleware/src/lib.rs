//! Passes a request on, and puts the variable `label` before the body of its response.

use spin_sdk::http::body::IncomingBodyExt;
use spin_sdk::http::{self, IntoResponse, Request, StatusCode};
use spin_sdk::{http_service, variables};

#[http_service]
async fn handle(mut request: Request) -> impl IntoResponse {
    // A guest may not send these.
    for name in ["connection", "host"] {
        request.headers_mut().remove(name);
    }
    let label = variables::get("label").await;
    let label = label.as_deref().unwrap_or("unlabelled");
    match http::next(request).await {
        Ok(response) => {
            let status = response.status();
            let body = response.into_body().bytes().await.unwrap_or_default();
            let body = String::from_utf8_lossy(&body);
            (status, format!("{label}: {body}"))
        }
        Err(error) => (StatusCode::BAD_GATEWAY, format!("{error:?}")),
    }
}
