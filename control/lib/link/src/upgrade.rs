//! The HTTP/1.1 upgrade that opens a link.

use axum::response::{IntoResponse, Response};
use euston_tls::{ClientBody, HttpsClient};
use hyper::header::{CONNECTION, UPGRADE};
use hyper::upgrade::{OnUpgrade, Upgraded};
use hyper::{Request, StatusCode};
use hyper_util::rt::TokioIo;
use std::io::{self, Error};
use std::time::Duration;
use tokio_util::task::TaskTracker;

/// How long to wait for the peer to complete an accepted upgrade.
const UPGRADE_WAIT: Duration = Duration::from_secs(10);

/// The connection of a link.
pub type Connection = TokioIo<Upgraded>;

/// Opens a link. The inner error is the status with which the peer declined. The caller applies the timeout.
pub async fn dial(
    client: &HttpsClient,
    url: String,
    protocol: &str,
) -> io::Result<Result<Connection, StatusCode>> {
    let request = Request::get(url)
        .header(CONNECTION, "upgrade")
        .header(UPGRADE, protocol)
        .body(ClientBody::default())
        .map_err(Error::other)?;
    let response = client.upgrade(request).await.map_err(Error::other)?;
    if response.status() != StatusCode::SWITCHING_PROTOCOLS {
        return Ok(Err(response.status()));
    }
    let upgraded = hyper::upgrade::on(response).await.map_err(Error::other)?;
    Ok(Ok(TokioIo::new(upgraded)))
}

/// Responds to an authorized request. If it asks for `protocol`, `serve` runs in one of `tasks`.
pub fn accept<F: Future + Send>(
    mut request: axum::extract::Request,
    protocol: &'static str,
    tasks: &TaskTracker,
    serve: impl FnOnce(Box<Connection>) -> F + Send + 'static,
) -> Response {
    let upgrade = request.extensions_mut().remove::<OnUpgrade>();
    let asked = request.headers().get(UPGRADE);
    let Some(upgrade) = upgrade.filter(|_| asked.is_some_and(|asked| asked == protocol)) else {
        let why = format!("this needs HTTP/1.1 and an upgrade to {protocol}\n");
        return (StatusCode::UPGRADE_REQUIRED, why).into_response();
    };
    tasks.spawn(async move {
        match tokio::time::timeout(UPGRADE_WAIT, upgrade).await {
            Ok(Ok(upgraded)) => drop(serve(Box::new(TokioIo::new(upgraded))).await),
            Ok(Err(error)) => tracing::debug!(protocol, %error, "a link's upgrade failed"),
            Err(_) => tracing::debug!(protocol, "a link's upgrade timed out"),
        }
    });
    let headers = [(CONNECTION, "upgrade"), (UPGRADE, protocol)];
    (StatusCode::SWITCHING_PROTOCOLS, headers).into_response()
}
