//! Connections between the pod network and the host's.

use super::stream::Stream;
use bytes::BytesMut;
use std::future::poll_fn;
use std::io;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// The size of one copy, and of an idle connection's buffer.
const PIECE_BYTES: usize = 8 << 10;

/// Relays between a pod connection and a host stream until both directions have ended, the pod
/// closes its side, or one fails.
pub(crate) async fn carry(stream: Stream, io: impl AsyncRead + AsyncWrite + Unpin) {
    let (mut from_host, mut to_host) = tokio::io::split(io);
    let outward = async {
        loop {
            poll_fn(|cx| stream.poll_readable(cx)).await;
            match stream.read(PIECE_BYTES)? {
                Some(bytes) => to_host.write_all(&bytes).await?,
                None => return to_host.shutdown().await,
            }
        }
    };
    let inward = async {
        loop {
            poll_fn(|cx| stream.poll_writable(cx)).await;
            // A pod that has stopped reading may still write.
            let Ok(room) = stream.room() else {
                return Ok::<_, io::Error>(());
            };
            let mut piece = BytesMut::with_capacity(room.clamp(1, PIECE_BYTES));
            let read = tokio::select! {
                read = from_host.read_buf(&mut piece) => read?,
                () = poll_fn(|cx| stream.poll_stopped(cx)) => return Ok(()),
            };
            if read == 0 {
                stream.finish();
                return Ok(());
            }
            // If the reader has just stopped, the next iteration notices.
            let _ = stream.write(piece.freeze());
        }
    };
    if tokio::try_join!(outward, inward).is_err() {
        stream.reset();
    }
}
