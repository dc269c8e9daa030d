//! Congestion control: when a subscription may start a delivery. Times are milliseconds.
//!
//! A backlog should wait in the dispatcher, where it has no timeout. [`Window`] bounds the deliveries in flight, and [`Throttle`]
//! their rate.

mod throttle;
mod window;

use euston_events::config::Controls;

use self::throttle::{Spacing, Throttle};
use self::window::Window;

/// How a delivery began.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Start {
    pub(crate) at: u64,
    /// Including this one; 0 if it is [`Start::unpaced`].
    in_flight: usize,
    /// It replaced a completed delivery, ahead of the throttle's rate.
    is_refill: bool,
}

impl Start {
    /// For an attempt that does not go to the subscriber.
    pub(crate) fn unpaced(at: u64) -> Self {
        Self {
            at,
            in_flight: 0,
            is_refill: false,
        }
    }
}

#[derive(Default)]
pub(crate) struct Pace {
    pub(crate) window: Window,
    pub(crate) throttle: Throttle,
    /// For the user's rate limit.
    spacing: Spacing,
}

impl Pace {
    /// When another delivery may start; `None` until one ends.
    pub(crate) fn next_start(&self, in_flight: usize, controls: &Controls) -> Option<u64> {
        if controls
            .concurrency
            .is_some_and(|max| in_flight >= max as usize)
        {
            return None;
        }
        let limited = interval(controls).map_or(0, |interval| self.spacing.next(interval));
        Some(
            self.window
                .next_start(in_flight)?
                .max(self.throttle.next_start())
                .max(limited),
        )
    }

    pub(crate) fn start(&mut self, now: u64, in_flight: usize, controls: &Controls) -> Start {
        self.spacing.start(now, interval(controls).unwrap_or(0.0));
        Start {
            at: now,
            in_flight: in_flight + 1,
            is_refill: self.throttle.start(now),
        }
    }

    /// When the latest delivery that counts towards the rate limit began; 0 if none did.
    pub(crate) fn started_at(&self) -> u64 {
        self.spacing.next(0.0)
    }

    /// Continues from a former leader's stored [`Pace::started_at`]. Returns whether that has changed.
    ///
    /// If another delivery was due, that leader may have begun it without storing the time.
    pub(crate) fn resume(
        &mut self,
        stored: u64,
        now: u64,
        has_events: bool,
        controls: &Controls,
    ) -> bool {
        self.spacing = Spacing::after(stored.min(now));
        let was_due =
            has_events && interval(controls).is_some_and(|time| self.spacing.next(time) <= now);
        if was_due {
            self.spacing = Spacing::after(now);
        }
        was_due
    }

    /// A delivery that no handler has seen does not count towards the rate limit.
    pub(crate) fn cancel(&mut self, start: Start) {
        if start.in_flight > 0 {
            self.spacing.cancel(start.at);
        }
    }

    pub(crate) fn on_shed(&mut self, start: Start, now: u64, in_flight: usize) {
        self.cancel(start);
        self.window.on_shed(now, in_flight);
    }

    /// Forgets what it has measured.
    pub(crate) fn reset(&mut self) {
        (self.window, self.throttle) = Default::default();
    }
}

fn interval(controls: &Controls) -> Option<f64> {
    controls.interval.map(|time| time.as_secs_f64() * 1000.0)
}
