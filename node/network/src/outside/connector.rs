//! A connector that keeps guests' connections, pooled ones included, out of the descriptor reserve.

use crate::body::BoxError;
use euston_platform::descriptors::{self, Class};
use futures::future::BoxFuture;
use http::Uri;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioIo;
use std::task::{Context, Poll};
use tokio::net::TcpStream;
use tower::{Service, ServiceExt};

/// Connects to any address, without the policy for guests.
#[derive(Clone)]
pub(super) struct Tcp(HttpConnector);

impl Tcp {
    pub(super) fn new() -> Self {
        let mut http = HttpConnector::new();
        http.enforce_http(false);
        http.set_nodelay(true);
        http.set_connect_timeout(Some(super::CONNECT_TIMEOUT));
        Self(http)
    }
}

impl Service<Uri> for Tcp {
    type Response = TokioIo<TcpStream>;
    type Error = BoxError;
    type Future = BoxFuture<'static, Result<Self::Response, BoxError>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let connecting = self.0.clone().oneshot(uri);
        Box::pin(async move {
            let stream = connecting.await?;
            descriptors::admit(stream.inner(), Class::Application)?;
            Ok(stream)
        })
    }
}
