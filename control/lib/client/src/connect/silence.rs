//! Detects a dead server by its silence.
//!
//! An idle connection is pinged, and any received byte counts as a sign of life. So a busy
//! connection is never taken for dead, however long a ping is queued. Silence is counted in
//! periodic checks, not by the clock: a process that was paused has yet to read what arrived
//! meanwhile.

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::time::{Instant, Sleep};

/// The interval between checks.
const EVERY: Duration = Duration::from_millis(350);
/// Consecutive checks without a byte after which a server on a fast link is given up: under two seconds.
const LOOKS: u32 = 5;
/// Round trips that are added to that time, so that a ping may be retransmitted twice on a slow link.
const ROUND_TRIPS: u32 = 5;
/// The same where there is no other server. One that is merely slow is better than none.
const LOOKS_ALONE: u32 = 30;

pub(super) struct Silence {
    look: Pin<Box<Sleep>>,
    looks: u32,
    connected: Instant,
    /// The checks that [`ROUND_TRIPS`] take. Measured by the server's first frame, which takes one round trip.
    extra_looks: Option<u32>,
}

impl Silence {
    pub(super) fn new() -> Self {
        Self {
            look: Box::pin(tokio::time::sleep(EVERY)),
            looks: 0,
            connected: Instant::now(),
            extra_looks: None,
        }
    }

    /// Records that data has arrived.
    pub(super) fn ends(&mut self) {
        self.looks = 0;
        self.extra_looks.get_or_insert_with(|| {
            let allowance = self.connected.elapsed() * ROUND_TRIPS;
            allowance.div_duration_f32(EVERY) as u32
        });
    }

    /// Ready when the silence has lasted too long. Poll it after a read that found nothing.
    pub(super) fn poll(&mut self, cx: &mut Context<'_>, is_alone: bool) -> Poll<()> {
        let adapted = LOOKS.saturating_add(self.extra_looks.unwrap_or(0));
        let most = match is_alone {
            true => LOOKS_ALONE,
            false => adapted.min(LOOKS_ALONE),
        };
        while self.look.as_mut().poll(cx).is_ready() {
            let now = Instant::now();
            if now < self.look.deadline() + EVERY {
                self.looks += 1;
            }
            if self.looks >= most {
                return Poll::Ready(());
            }
            self.look.as_mut().reset(now + EVERY);
        }
        Poll::Pending
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::future::poll_fn;
    use tokio::time::timeout;

    #[tokio::test(start_paused = true)]
    async fn silence_is_long_when_nobody_was_held_up() {
        let mut silence = Silence::new();
        silence.ends();
        let mut lasts = async |time: Duration, is_alone: bool| {
            let over = timeout(time, poll_fn(|cx| silence.poll(cx, is_alone)));
            let is_over = over.await.is_ok();
            silence.ends();
            is_over
        };
        for _ in 0..10 {
            assert!(
                !lasts(EVERY * 4, false).await,
                "it said something in between"
            );
        }
        // This process was paused for a minute.
        tokio::time::advance(Duration::from_secs(60)).await;
        assert!(!lasts(EVERY * 4, false).await, "that was nobody's silence");
        assert!(lasts(EVERY * 6, false).await);
        assert!(!lasts(EVERY * 6, true).await, "there is nobody else");
        assert!(lasts(EVERY * 31, true).await);
    }

    #[tokio::test(start_paused = true)]
    async fn the_timeout_grows_with_the_round_trip() {
        for (round_trip, expect) in [(1, 1750), (300, 3150), (5000, 10_500)] {
            let mut silence = Silence::new();
            let connected = Instant::now();
            tokio::time::sleep(Duration::from_millis(round_trip)).await;
            silence.ends();
            poll_fn(|cx| silence.poll(cx, false)).await;
            // The first check after a long wait is discarded as late.
            let skipped = if round_trip > 700 { round_trip } else { 0 };
            let took = connected.elapsed() - Duration::from_millis(skipped);
            assert_eq!(took.as_millis(), expect, "{round_trip} ms");
        }
    }
}
