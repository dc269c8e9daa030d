//! Counts each connection, also while it is idle in a pool, for the tenant whose request opened it.
//!
//! hyper passes a connector only the URI. It calls the connector while the request is polled, so a task-local has the tenant.

use crate::body::BoxError;
use crate::host::Host;
use euston_shares::{Permit, Tenant};
use futures::future::BoxFuture;
use http::Uri;
use hyper::rt::{Read, ReadBufCursor, Write};
use hyper_util::client::legacy::connect::{Connected, Connection};
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use tower::Service;

tokio::task_local! {
    static CURRENT: Account;
}

/// The tenant of a request, and the resources that it has shares of.
#[derive(Clone)]
pub(super) struct Account {
    pub(super) host: Arc<Host>,
    pub(super) tenant: Tenant,
}

impl Account {
    /// Runs a request, whose connections and lookups count for this account.
    pub(super) fn scope<F: Future>(self, request: F) -> impl Future<Output = F::Output> {
        CURRENT.scope(self, request)
    }

    fn current() -> io::Result<Self> {
        CURRENT.try_with(Self::clone).map_err(io::Error::other)
    }
}

/// [`Host::begin_lookup`] for a connector.
pub(super) async fn begin_lookup(
    name: &str,
) -> io::Result<impl Future<Output = io::Result<Vec<SocketAddr>>> + use<>> {
    let Account { host, tenant } = Account::current()?;
    host.begin_lookup(&tenant, name, 0).await
}

/// A connector whose connections are counted.
#[derive(Clone)]
pub(super) struct Counting<C>(pub(super) C);

impl<C: Service<Uri, Error = BoxError, Future: Send + 'static>> Service<Uri> for Counting<C> {
    type Response = Counted<C::Response>;
    type Error = BoxError;
    type Future = BoxFuture<'static, Result<Self::Response, BoxError>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        self.0.poll_ready(cx)
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let (account, connecting) = (Account::current(), self.0.call(uri));
        Box::pin(async move {
            let account = account?;
            let permit = account.host.socket(&account.tenant)?;
            // It continues in another task if the request gets an idle connection meanwhile.
            let io = account.scope(connecting).await?;
            Ok(Counted {
                io,
                _permit: permit,
            })
        })
    }
}

pub(super) struct Counted<T> {
    io: T,
    _permit: Permit,
}

impl<T: Connection> Connection for Counted<T> {
    fn connected(&self) -> Connected {
        self.io.connected()
    }
}

impl<T: Read + Unpin> Read for Counted<T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_read(cx, buffer)
    }
}

impl<T: Write + Unpin> Write for Counted<T> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::body::empty;
    use crate::extensions::Destination;
    use crate::outside::{EgressClient, Limits, OutsideConfig};
    use hyper::server::conn::http1;
    use hyper_util::rt::TokioIo;
    use std::time::Duration;

    #[tokio::test]
    async fn idle_connections_count_for_the_namespace_that_opened_them() {
        let mut client = EgressClient::new(OutsideConfig::default());
        client.host = Arc::new(Host::new(8));
        let call_new_server = async |namespace: &str| {
            let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
            let address = listener.local_addr().unwrap();
            tokio::spawn(async move {
                let io = TokioIo::new(listener.accept().await.unwrap().0);
                let service = hyper::service::service_fn(|_| {
                    std::future::ready(io::Result::Ok(http::Response::new(String::new())))
                });
                http1::Builder::new().serve_connection(io, service).await
            });
            let request = http::Request::get("http://web/")
                .extension(Destination(Tenant::namespace(namespace)));
            let [connect, first_byte] = [Duration::from_secs(60); 2];
            client
                .send_trusted(
                    address,
                    request.body(empty()).unwrap(),
                    Limits {
                        connect,
                        first_byte,
                    },
                )
                .await
        };
        for _ in 0..7 {
            call_new_server("greedy").await.unwrap();
        }
        let error = call_new_server("greedy").await.unwrap_err().to_string();
        assert!(error.contains("its share of the node's sockets"), "{error}");
        call_new_server("quiet").await.unwrap();
    }
}
