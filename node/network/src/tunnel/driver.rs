//! Reads and writes a link's connection.

use super::frame::{Control, Decoder};
use super::link::{Link, Output};
use super::state::{Accepted, State};
use crate::framing::{HEADER_BYTES, KEEP_ALIVE};
use crate::remote::Wire;
use bytes::BytesMut;
use std::future::poll_fn;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncWrite, AsyncWriteExt};
use tokio::time::timeout;

/// A client closes its link after this many pings without a request.
const IDLE_INTERVALS_MAX: u32 = 12;
/// How long a finished link waits for the peer to close. Closing a socket that has unread input
/// resets it, and the peer could lose the last frames.
const LINGER: Duration = Duration::from_secs(1);
/// An idle link frees a larger write buffer.
const IDLE_BYTES_MAX: usize = 16 << 10;

/// Closes its link when it is dropped.
pub(super) struct Driver(pub(super) Arc<Link>);

impl Drop for Driver {
    fn drop(&mut self) {
        self.0.close();
    }
}

impl Driver {
    /// Runs until the link has finished or failed. `accept` gets each request with the ID of its stream.
    pub(super) async fn run(self, wire: Box<dyn Wire>, mut accept: impl FnMut(u32, Accepted)) {
        let (input, output) = tokio::io::split(wire);
        let mut decoder = Decoder::default();
        let reading = euston_link::read(input, KEEP_ALIVE, self.keep_alive(), |buffer| {
            while let Some((id, frame)) = decoder.decode(buffer)? {
                if let Some(request) = self.0.update(|state| state.receive(id, frame))? {
                    accept(id, request);
                }
            }
            Ok(())
        });
        let mut reading = pin!(reading);
        let ended = tokio::select! {
            ended = reading.as_mut() => ended,
            ended = self.write(output) => {
                if ended.is_ok() {
                    let _ = timeout(LINGER, reading).await;
                }
                ended
            }
        };
        if let Err(error) = ended {
            tracing::debug!(%error, "a tunnel link between two nodes failed");
        }
    }

    async fn write(&self, mut output: impl AsyncWrite + Unpin) -> io::Result<()> {
        let mut buffer = BytesMut::new();
        loop {
            match poll_fn(|cx| self.0.poll_output(cx)).await {
                Output::Write => {}
                Output::Finished => return output.shutdown().await,
            }
            let room = self.0.take_output(&mut buffer);
            output.write_all(&buffer).await?;
            output.flush().await?;
            drop(room);
            // Only a ping: the link is idle, and needs no large buffer.
            if buffer.len() == HEADER_BYTES && buffer.capacity() > IDLE_BYTES_MAX {
                buffer = BytesMut::new();
            }
            buffer.clear();
        }
    }

    fn keep_alive(&self) -> impl FnMut() {
        let (mut mark, mut idle) = (None, 0);
        move || {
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
