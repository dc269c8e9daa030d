//! Reads and writes a link's connection, and detects a dead peer.

use super::frame::{Control, Decoder};
use super::link::{Link, Output};
use super::state::{Accepted, State};
use crate::remote::Wire;
use bytes::BytesMut;
use std::future::poll_fn;
use std::io::{self, ErrorKind};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::{sleep, timeout};

const PING_INTERVAL: Duration = Duration::from_secs(5);
/// A link fails after this many whole intervals without input. Counting intervals keeps a pause of
/// this process from looking like one of the peer.
const SILENT_INTERVALS_MAX: u32 = 3;
/// A client closes its link after this many intervals without a request.
const IDLE_INTERVALS_MAX: u32 = 12;
/// How long a finished link waits for the peer to close. Closing a socket that has unread input
/// resets it, and the peer could lose the last frames.
const LINGER: Duration = Duration::from_secs(1);
/// The free space that a read gets at least.
const READ_BYTES: usize = 16 << 10;

/// Closes its link when it is dropped.
pub(super) struct Driver(pub(super) Arc<Link>);

impl Drop for Driver {
    fn drop(&mut self) {
        self.0.close();
    }
}

impl Driver {
    /// Runs until the link has finished or failed. `accept` gets each request with the ID of its stream.
    pub(super) async fn run(self, wire: Box<dyn Wire>, accept: impl FnMut(u32, Accepted)) {
        let (input, output) = tokio::io::split(wire);
        let silent = AtomicU32::new(0);
        let mut reading = pin!(self.read(input, &silent, accept));
        let ended = tokio::select! {
            ended = reading.as_mut() => ended,
            ended = self.write(output) => {
                if ended.is_ok() {
                    let _ = timeout(LINGER, reading).await;
                }
                ended
            }
            error = self.keep_alive(&silent) => Err(error),
        };
        if let Err(error) = ended {
            tracing::debug!(%error, "a tunnel link between two nodes failed");
        }
    }

    /// Never waits for a stream or for the output. Two nodes that waited for each other to read would deadlock.
    async fn read(
        &self,
        mut input: impl AsyncRead + Unpin,
        silent: &AtomicU32,
        mut accept: impl FnMut(u32, Accepted),
    ) -> io::Result<()> {
        let (mut buffer, mut decoder) = (BytesMut::new(), Decoder::default());
        loop {
            buffer.reserve(READ_BYTES);
            if input.read_buf(&mut buffer).await? == 0 {
                return Ok(());
            }
            silent.store(0, Relaxed);
            while let Some((id, frame)) = decoder.decode(&mut buffer)? {
                if let Some(request) = self.0.update(|state| state.receive(id, frame))? {
                    accept(id, request);
                }
            }
        }
    }

    async fn write(&self, mut output: impl AsyncWrite + Unpin) -> io::Result<()> {
        let mut buffer = BytesMut::new();
        loop {
            match poll_fn(|cx| self.0.poll_output(cx)).await {
                Output::Write => {}
                // Tokio resumes the task once its thread has no other task that is ready.
                Output::Batch => tokio::task::yield_now().await,
                Output::Finished => return output.shutdown().await,
            }
            let room = self.0.take_output(&mut buffer);
            output.write_all(&buffer).await?;
            output.flush().await?;
            self.0.release_room(room);
            // Only pings or credit: the link is idle, and needs no large buffer.
            if room == 0 && buffer.capacity() > READ_BYTES {
                buffer = BytesMut::new();
            }
            buffer.clear();
        }
    }

    async fn keep_alive(&self, silent: &AtomicU32) -> io::Error {
        let (mut mark, mut idle) = (None, 0);
        loop {
            sleep(PING_INTERVAL).await;
            if silent.fetch_add(1, Relaxed) >= SILENT_INTERVALS_MAX {
                return io::Error::new(ErrorKind::TimedOut, "the other node has stopped sending");
            }
            self.0.update(|state: &mut State| {
                let before = std::mem::replace(&mut mark, state.idle_mark());
                idle = if mark.is_some() && mark == before {
                    idle + 1
                } else {
                    0
                };
                match idle >= IDLE_INTERVALS_MAX {
                    true => state.drain(),
                    false => state.control(0, Control::Ping),
                }
            });
        }
    }
}
