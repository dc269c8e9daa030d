//! `wasi:tls` 0.2 and 0.3 drafts: wasmtime's bindings, with the container's trusted CAs and memory limit.

use super::services::HostServices;
use crate::LogLevel;
use crate::limits::{MemoryAccounts, Reservation};
use crate::state::Guest;
use futures::future::BoxFuture;
use rustls::pki_types::ServerName;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_rustls::TlsConnector;
use wasmtime::component::{HasData, Linker, Resource};
use wasmtime_wasi::p2::{DynInputStream, DynOutputStream};
use wasmtime_wasi_tls::p2::bindings::types::{self as p2, HostClientHandshake};
use wasmtime_wasi_tls::{
    Error, TlsProvider, TlsStream, TlsTransport, WasiTlsCtxBuilder, WasiTlsCtxView, WasiTlsView, p3,
};

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(30);
/// The buffers of one session.
const SESSION_BYTES: u64 = 128 << 10;
/// Longer than any valid server name.
const NAME_CHARS_MAX: usize = 256;

struct HasTls;

impl HasData for HasTls {
    type Data<'a> = WasiTlsCtxView<'a>;
}

#[inline]
pub(crate) fn link(linker: &mut Linker<Guest>) -> wasmtime::Result<()> {
    let mut types = linker
        .allow_shadowing(true)
        .instance("wasi:tls/types@0.2.0-draft")?;
    p2::add_to_linker_instance::<_, HasTls>(
        &mut types,
        p2::LinkOptions::default().tls(true),
        WasiTlsView::tls,
    )?;
    // wasmtime's constructor keeps a name of any length, outside the memory limit.
    type Arguments = (String, Resource<DynInputStream>, Resource<DynOutputStream>);
    types.func_wrap(
        "[constructor]client-handshake",
        |mut store, (name, input, output): Arguments| {
            let name = name.chars().take(NAME_CHARS_MAX).collect();
            Ok((store.data_mut().tls().new(name, input, output)?,))
        },
    )?;
    p3::add_to_linker(linker.allow_shadowing(false))
}

impl WasiTlsView for Guest {
    fn tls(&mut self) -> WasiTlsCtxView<'_> {
        let ctx = self.tls.get_or_insert_with(|| {
            let provider = Provider {
                services: self.services.clone(),
                memory: self.limits.accounts(),
            };
            WasiTlsCtxBuilder::new()
                .provider(Box::new(provider))
                .build()
        });
        WasiTlsCtxView {
            ctx,
            table: &mut self.table,
        }
    }
}

struct Provider {
    services: Arc<HostServices>,
    memory: MemoryAccounts,
}

impl TlsProvider for Provider {
    fn connect(
        &self,
        name: String,
        transport: Box<dyn TlsTransport>,
    ) -> BoxFuture<'static, Result<Box<dyn TlsStream>, Error>> {
        let (services, memory, name) = (
            self.services.clone(),
            self.memory.reserve(SESSION_BYTES),
            ServerName::try_from(name),
        );
        Box::pin(async move {
            let (name, memory) = (name.map_err(Error::msg)?, memory.map_err(Error::msg)?);
            let config = services
                .tls
                .clone()
                .ok_or_else(|| Error::msg("this container has no TLS configuration"))?;
            let handshake = tokio::time::timeout(
                HANDSHAKE_TIMEOUT,
                TlsConnector::from(config).connect(name.clone(), transport),
            );
            match handshake
                .await
                .unwrap_or_else(|elapsed| Err(elapsed.into()))
            {
                Ok(stream) => Ok(Box::new(Session {
                    stream,
                    _memory: memory,
                }) as _),
                Err(error) => {
                    let message = format!("TLS handshake with {} failed: {error}", name.to_str());
                    services.output.log(LogLevel::Warn, "wasi:tls", &message);
                    Err(Error::msg(message))
                }
            }
        })
    }
}

struct Session {
    stream: tokio_rustls::client::TlsStream<Box<dyn TlsTransport>>,
    _memory: Reservation,
}

impl TlsStream for Session {}

impl AsyncRead for Session {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

impl AsyncWrite for Session {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
