//! The pod's sockets as the network of the database clients.

use crate::sockets::{NameError, SocketPermit, Sockets, Stream, normalize_name};
use crate::{LogLevel, Output};
use bytes::Bytes;
use euston_databases::{Network, Transport};
use futures::future::BoxFuture;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// A reader yields after this many bytes, so that the CPU limit applies while it decodes a large result.
const BYTES_PER_YIELD: usize = 64 << 10;

pub(super) struct PodNetwork {
    pub(super) sockets: Arc<dyn Sockets>,
    pub(super) output: Arc<dyn Output>,
}

impl Network for PodNetwork {
    fn connect<'a>(
        &'a self,
        host: &'a str,
        port: u16,
    ) -> BoxFuture<'a, io::Result<Box<dyn Transport>>> {
        Box::pin(async move {
            let place = self.sockets.socket()?;
            let name = normalize_name(host).map_err(lookup_error)?;
            let mut last_error = lookup_error(NameError::Unknown);
            for ip in self.sockets.lookup(name).await.map_err(lookup_error)? {
                match self.sockets.connect(None, (ip, port).into()).await {
                    Ok(stream) => {
                        return Ok(Box::new(Socket {
                            stream,
                            read_since_yield: 0,
                            _permit: place,
                        }) as _);
                    }
                    Err(error) => last_error = error,
                }
            }
            Err(last_error)
        })
    }

    fn log(&self, message: &str) {
        self.output.log(LogLevel::Warn, "database", message);
    }
}

fn lookup_error(error: NameError) -> io::Error {
    io::Error::other(match error {
        NameError::Invalid => "invalid host name",
        NameError::Unknown => "no such host",
        NameError::Later => "the DNS lookup timed out",
        NameError::Denied => "pods may not connect to this host",
    })
}

struct Socket {
    stream: Arc<dyn Stream>,
    read_since_yield: usize,
    _permit: SocketPermit,
}

fn poll_again<T>(cx: &Context<'_>) -> Poll<T> {
    cx.waker().wake_by_ref();
    Poll::Pending
}

impl AsyncRead for Socket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let read = std::mem::take(&mut self.read_since_yield);
        if read >= BYTES_PER_YIELD {
            return poll_again(cx);
        }
        ready!(self.stream.poll_readable(cx));
        if let Some(bytes) = self.stream.read(buffer.remaining())? {
            if bytes.is_empty() && buffer.remaining() > 0 {
                return poll_again(cx);
            }
            self.read_since_yield = read + bytes.len();
            buffer.put_slice(&bytes);
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        ready!(self.stream.poll_writable(cx));
        let length = self.stream.room()?.min(bytes.len());
        if length == 0 && !bytes.is_empty() {
            // Another connection of the pod has taken the shared buffer space.
            return poll_again(cx);
        }
        self.stream
            .write(Bytes::copy_from_slice(&bytes[..length]))?;
        Poll::Ready(Ok(length))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream.finish();
        Poll::Ready(Ok(()))
    }
}
