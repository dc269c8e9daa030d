//! Protocol upgrades, such as to WebSocket.

use crate::body::{Body, empty, plain};
use crate::message;
use futures::future::{BoxFuture, Either, select};
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode, Version, header};
use hyper::body::Incoming;
use hyper::upgrade::{self, OnUpgrade};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use std::io;
use std::pin::pin;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, copy, split};

/// How long a client may keep its side open after the server has closed. Until then, the connection counts towards limits
/// and scaling.
const HALF_CLOSED_MAX: Duration = Duration::from_secs(60);

/// A client's request to change protocols.
pub(crate) struct Upgrade {
    protocol: HeaderValue,
    client: OnUpgrade,
}

impl Upgrade {
    pub(crate) fn of(request: &mut Request<Incoming>) -> Option<Self> {
        let protocol = request.headers().get(header::UPGRADE)?.clone();
        let asks = message::elements(request.headers(), &header::CONNECTION)
            .any(|name| name.eq_ignore_ascii_case("upgrade"));
        let possible = request.version() == Version::HTTP_11 && request.method() == Method::GET;
        // HTTP/2 without TLS is not offered this way.
        let is_h2c = protocol.as_bytes().eq_ignore_ascii_case(b"h2c");
        (asks && possible && !is_h2c).then(|| Self {
            protocol,
            client: upgrade::on(request),
        })
    }

    pub(crate) fn protocol(&self) -> HeaderValue {
        self.protocol.clone()
    }

    /// Adds its fields again, after those of the client's connection were removed.
    pub(crate) fn restore(&self, headers: &mut HeaderMap) {
        headers.insert(header::CONNECTION, HeaderValue::from_static("upgrade"));
        headers.insert(header::UPGRADE, self.protocol.clone());
    }

    /// Turns a response with status 101 into the client's. The future relays the connection until either side closes it.
    pub(crate) fn switch(
        asked: Option<Self>,
        response: &mut Response<Body>,
    ) -> Option<BoxFuture<'static, ()>> {
        let Some(Self { client, .. }) = asked else {
            let why = "the pod switched protocols without an upgrade request";
            *response = plain(StatusCode::BAD_GATEWAY, why);
            return None;
        };
        *response.body_mut() = empty();
        let server = upgrade::on(response);
        Some(Box::pin(async move {
            // An error only means that one side disconnected.
            if let Ok((client, server)) = tokio::try_join!(client, server) {
                let _ = copy_both_ways(TokioIo::new(client), TokioIo::new(server)).await;
            }
        }))
    }
}

async fn copy_both_ways(
    client: impl AsyncRead + AsyncWrite,
    server: impl AsyncRead + AsyncWrite,
) -> io::Result<()> {
    let (mut from_client, mut to_client) = split(client);
    let (mut from_server, mut to_server) = split(server);
    let inward = pin!(async {
        copy(&mut from_client, &mut to_server).await?;
        to_server.shutdown().await
    });
    let outward = pin!(async {
        copy(&mut from_server, &mut to_client).await?;
        to_client.shutdown().await
    });
    match select(inward, outward).await {
        Either::Left((ended, outward)) => {
            ended?;
            outward.await
        }
        Either::Right((ended, inward)) => {
            ended?;
            tokio::time::timeout(HALF_CLOSED_MAX, inward).await?
        }
    }
}

/// Passes an upgraded connection from its last request to the task that has served it.
#[derive(Default)]
pub(crate) struct Switched(Mutex<Option<BoxFuture<'static, ()>>>);

impl Switched {
    /// Turns any response of a backend into the client's.
    pub(crate) fn respond(
        &self,
        asked: Option<Upgrade>,
        mut response: Response<Body>,
    ) -> Response<Body> {
        if response.status() != StatusCode::SWITCHING_PROTOCOLS {
            return message::normalize_response(response);
        }
        *self.0.lock() = Upgrade::switch(asked, &mut response);
        response
    }

    /// Returns at once if there was no upgrade.
    pub(crate) async fn relay(&self) {
        let relay = self.0.lock().take();
        if let Some(relay) = relay {
            relay.await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt, duplex};

    #[tokio::test(start_paused = true)]
    async fn a_client_cannot_keep_a_connection_that_its_server_has_closed() {
        let ((mut client, near), (far, mut server)) = (duplex(64), duplex(64));
        server.write_all(b"bye").await.unwrap();
        drop(server);
        let ended = tokio::time::timeout(HALF_CLOSED_MAX * 2, copy_both_ways(near, far)).await;
        assert_eq!(ended.unwrap().unwrap_err().kind(), io::ErrorKind::TimedOut);
        let mut text = String::new();
        client.read_to_string(&mut text).await.unwrap();
        assert_eq!(text, "bye");
    }
}
