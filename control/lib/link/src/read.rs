//! The read loop, with keep-alives and silence detection.

use bytes::BytesMut;
use std::io::{self, ErrorKind};
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt};

/// Reads until the peer closes the link. `decode` calls [`crate::Framing::split`] until no frame is left, and `keep_alive` queues
/// a frame after each `interval`. Neither can wait: two ends that waited for each other to read would deadlock.
///
/// # Errors
/// Those of `input` and `decode`, and `TimedOut` within the last interval of `silence_max` without input. Silence is counted in
/// intervals, so that a pause of this process does not look like one of the peer.
pub async fn read(
    mut input: impl AsyncRead + Unpin,
    (interval, silence_max): (Duration, Duration),
    mut keep_alive: impl FnMut(),
    mut decode: impl FnMut(&mut BytesMut) -> io::Result<()>,
) -> io::Result<()> {
    let (mut buffer, silent) = (BytesMut::new(), AtomicU32::new(0));
    let reading = async {
        while input.read_buf(&mut buffer).await? > 0 {
            silent.store(0, Relaxed);
            decode(&mut buffer)?;
        }
        Ok(())
    };
    // Unconstrained, so that continuous input cannot delay the keep-alives by using up the task's budget.
    let ticking = tokio::task::coop::unconstrained(async {
        loop {
            tokio::time::sleep(interval).await;
            if interval * (silent.fetch_add(1, Relaxed) + 1) >= silence_max {
                return Err(io::Error::new(ErrorKind::TimedOut, "it does not respond"));
            }
            keep_alive();
        }
    });
    tokio::select! {
        biased;
        ended = reading => ended,
        ended = ticking => ended,
    }
}
