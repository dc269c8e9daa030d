//! Bodies and listings as streams of the component model.
//!
//! Such a stream cannot report an error, and an early end would pass for the whole, so a failed read traps.

use super::Names;
use super::streams::{Reader, WRITE_BYTES_MAX};
use bytes::Bytes;
use futures::StreamExt;
use futures::channel::mpsc;
use std::pin::Pin;
use std::task::{Context, Poll};
use tokio::io::{AsyncRead, ReadBuf};
use wasmtime::component::{
    Destination, Source, StreamConsumer, StreamProducer, StreamReader, StreamResult,
};
use wasmtime::{AsContextMut, StoreContextMut};

type Step = Poll<wasmtime::Result<StreamResult>>;

fn pending(finish: bool) -> Step {
    match finish {
        true => Poll::Ready(Ok(StreamResult::Cancelled)),
        false => Poll::Pending,
    }
}

impl<T> StreamProducer<T> for Reader {
    type Item = u8;
    type Buffer = Option<u8>;

    fn poll_produce<'a>(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        mut store: StoreContextMut<'a, T>,
        to: Destination<'a, u8, Option<u8>>,
        finish: bool,
    ) -> Step {
        if to.remaining(&mut store) == Some(0) {
            return Poll::Ready(Ok(StreamResult::Completed));
        }
        let mut to = to.as_direct(store, WRITE_BYTES_MAX);
        let mut buffer = ReadBuf::new(to.remaining());
        if self.poll_read(cx, &mut buffer)?.is_pending() {
            return pending(finish);
        }
        let length = buffer.filled().len();
        to.mark_written(length);
        Poll::Ready(Ok(match length {
            0 => StreamResult::Dropped,
            _ => StreamResult::Completed,
        }))
    }
}

impl<T> StreamProducer<T> for Names {
    type Item = String;
    type Buffer = Option<String>;

    fn poll_produce<'a>(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        _: StoreContextMut<'a, T>,
        mut to: Destination<'a, String, Option<String>>,
        finish: bool,
    ) -> Step {
        match self.rest.poll_next_unpin(cx)? {
            Poll::Pending => pending(finish),
            Poll::Ready(None) => Poll::Ready(Ok(StreamResult::Dropped)),
            Poll::Ready(name) => {
                to.set_buffer(name);
                Poll::Ready(Ok(StreamResult::Completed))
            }
        }
    }
}

/// The bytes of a guest's stream. The guest waits while a chunk is unread, and dropping the result closes its stream.
pub(crate) fn receive(
    store: impl AsContextMut,
    data: StreamReader<u8>,
) -> wasmtime::Result<mpsc::Receiver<Bytes>> {
    let (sender, receiver) = mpsc::channel(0);
    data.pipe(store, Chunks(sender))?;
    Ok(receiver)
}

struct Chunks(mpsc::Sender<Bytes>);

impl<T> StreamConsumer<T> for Chunks {
    type Item = u8;

    fn poll_consume(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        store: StoreContextMut<T>,
        from: Source<u8>,
        finish: bool,
    ) -> Step {
        if self.0.poll_ready(cx).is_pending() {
            return pending(finish);
        }
        let mut from = from.as_direct(store);
        let bytes = from.remaining();
        let length = bytes.len().min(WRITE_BYTES_MAX);
        if self
            .0
            .start_send(Bytes::copy_from_slice(&bytes[..length]))
            .is_err()
        {
            return Poll::Ready(Ok(StreamResult::Dropped));
        }
        from.mark_read(length);
        Poll::Ready(Ok(StreamResult::Completed))
    }
}
