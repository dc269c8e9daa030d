//! Computes the desired number of pods from request load. No I/O, and independent of the workload
//! kind.
//!
//! The rules are those of Knative's autoscaler
//! (<https://knative.dev/docs/serving/autoscaling/kpa-specific/>): a stable window for normal load,
//! a short panic window that detects bursts, and no scaling down during a burst.

use std::collections::VecDeque;
use std::time::Duration;

/// The parameters of the autoscaler.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Settings {
    /// Requests at a time that one pod should have.
    pub(crate) target: f64,
    /// The stable window. Without requests in it, the workload is idle.
    pub(crate) stable: Duration,
    /// The window that notices bursts.
    pub(crate) panic: Duration,
    /// The ratio of needed to ready pods that starts a burst.
    pub(crate) panic_threshold: f64,
    /// By how much the number of pods may grow at a time, as a factor.
    pub(crate) up_max: f64,
    /// By how much it may shrink, as a factor.
    pub(crate) down_max: f64,
    /// Pods while there are no requests.
    pub(crate) idle: u32,
    /// Pods while there are requests, at least.
    pub(crate) min: u32,
    /// Pods at most.
    pub(crate) max: u32,
    /// How long a lower count must suffice before scaling down.
    pub(crate) down_delay: Duration,
    /// How long pods stay when no request has come for the whole stable window.
    pub(crate) linger: Duration,
}

impl Settings {
    /// Knative's defaults around a window.
    pub(crate) fn new(stable: Duration, target: f64) -> Self {
        Self {
            target,
            stable,
            panic: (stable / 10).max(Duration::from_secs(1)),
            panic_threshold: 2.0,
            up_max: 1000.0,
            down_max: 2.0,
            idle: 0,
            min: 1,
            max: u32::MAX,
            down_delay: Duration::ZERO,
            linger: Duration::ZERO,
        }
    }
}

/// Recent samples and the burst state. Times are relative to an arbitrary fixed instant.
#[derive(Debug, Default)]
pub(crate) struct Decider {
    /// The time of each sample, and the average concurrency since the previous one.
    samples: VecDeque<(Duration, f64)>,
    /// When the first sample came; earlier nothing is known.
    since: Option<Duration>,
    /// When a burst was last detected, and the most pods that it needed.
    burst: Option<(Duration, u32)>,
    /// The decisions within [`Settings::down_delay`], largest first.
    decided: VecDeque<(Duration, u32)>,
    /// Since when there have been no requests for a whole window.
    silent: Option<Duration>,
}

impl Decider {
    /// Takes a measurement: requests at a time, on the average since the one before.
    pub(crate) fn record(&mut self, now: Duration, concurrency: f64, settings: &Settings) {
        self.since.get_or_insert(now);
        self.samples.push_back((now, concurrency));
        let oldest = now.saturating_sub(settings.stable);
        while self.samples.front().is_some_and(|(at, _)| *at < oldest) {
            self.samples.pop_front();
        }
    }

    fn average(&self, now: Duration, window: Duration) -> f64 {
        let oldest = now.saturating_sub(window);
        let recent = self.samples.iter().rev();
        let recent = recent.take_while(|(at, _)| *at >= oldest);
        let (count, sum) = recent.fold((0, 0.0), |(n, sum), (_, one)| (n + 1, sum + one));
        if count == 0 {
            0.0
        } else {
            sum / f64::from(count)
        }
    }

    /// The desired number of pods, given that `ready` are ready.
    pub(crate) fn decide(&mut self, now: Duration, ready: u32, settings: &Settings) -> u32 {
        let wanted = self.needed(now, ready, settings);
        if settings.down_delay.is_zero() {
            return wanted;
        }
        // A sliding-window maximum: an entry that precedes a larger one can never be the maximum
        // again.
        while self.decided.back().is_some_and(|(_, pods)| *pods <= wanted) {
            self.decided.pop_back();
        }
        self.decided.push_back((now, wanted));
        let oldest = now.saturating_sub(settings.down_delay);
        while self.decided.front().is_some_and(|(at, _)| *at < oldest) {
            self.decided.pop_front();
        }
        self.decided.front().map_or(wanted, |(_, most)| *most)
    }

    fn needed(&mut self, now: Duration, ready: u32, settings: &Settings) -> u32 {
        let (stable, panic) = (
            self.average(now, settings.stable),
            self.average(now, settings.panic),
        );
        let watched = self
            .since
            .is_some_and(|since| now >= since + settings.stable);
        if stable == 0.0 && watched {
            self.burst = None;
            let since = *self.silent.get_or_insert(now);
            return if now >= since + settings.linger {
                settings.idle
            } else {
                settings.idle.max(ready.min(settings.min))
            };
        }
        self.silent = None;
        let there = f64::from(ready.max(1));
        let need = |average: f64| (average / settings.target).ceil();
        let bounded = |pods: f64| {
            let pods = pods.clamp(
                (there / settings.down_max).floor(),
                (there * settings.up_max).ceil(),
            );
            // In range: both bounds are numbers of pods.
            (pods as u32).clamp(settings.min, settings.max.max(settings.min))
        };
        if need(panic) / there >= settings.panic_threshold {
            let most = self.burst.map_or(0, |(_, most)| most);
            self.burst = Some((now, most));
        } else if self
            .burst
            .is_some_and(|(last, _)| now >= last + settings.stable)
        {
            self.burst = None;
        }
        match &mut self.burst {
            None => bounded(need(stable)),
            Some((_, most)) => {
                let needed = bounded(need(panic)).max(bounded(need(stable)));
                *most = needed.max(*most).max(ready.min(settings.max));
                *most
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each step is a duration in seconds, a concurrency, and the pod count expected at its end.
    /// Pods start instantly.
    fn check(settings: &Settings, course: &[(u64, f64, u32)]) {
        let mut decider = Decider::default();
        let (mut now, mut pods) = (Duration::ZERO, 1);
        for (step, (seconds, concurrency, expect)) in course.iter().enumerate() {
            for _ in 0..*seconds {
                now += Duration::from_secs(1);
                decider.record(now, *concurrency, settings);
                pods = decider.decide(now, pods, settings);
            }
            assert_eq!(pods, *expect, "step {step} of {course:?}");
        }
    }

    #[test]
    fn pods_follow_requests() {
        let usual = Settings::new(Duration::from_secs(60), 10.0);
        check(&usual, &[(61, 5.0, 1)]);
        check(&usual, &[(70, 0.0, 0)]);
        // Not before a whole window was watched.
        check(&usual, &[(59, 0.0, 1)]);
        // Steady load, then silence: half as many at a time, and none after a silent window.
        check(
            &usual,
            &[(61, 10.0, 1), (30, 15.0, 2), (59, 0.0, 1), (3, 0.0, 0)],
        );
        // A burst is detected within seconds, and scaling down waits for a whole window after it.
        check(
            &usual,
            &[(61, 1.0, 1), (7, 100.0, 10), (50, 1.0, 10), (70, 1.0, 1)],
        );
        let bounded = Settings {
            min: 2,
            max: 4,
            ..usual.clone()
        };
        check(&bounded, &[(61, 1.0, 2), (6, 100.0, 4), (200, 0.0, 0)]);
        // Scaling down waits for `down_delay`, and the last pod also for `linger`.
        let late = Settings {
            down_delay: Duration::from_secs(30),
            linger: Duration::from_secs(20),
            ..usual.clone()
        };
        check(
            &late,
            &[
                (61, 15.0, 2),
                (45, 5.0, 2),
                (30, 5.0, 1),
                (70, 0.0, 1),
                (50, 0.0, 0),
            ],
        );
        let slow = Settings {
            up_max: 2.0,
            ..usual
        };
        check(
            &slow,
            &[(1, 100.0, 2), (1, 100.0, 4), (1, 100.0, 8), (1, 100.0, 10)],
        );
    }
}
