//! Decides from a Service's recent requests whether a check should wait for more. No I/O.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

/// Samples are kept for this long after the latest one.
pub(super) const WINDOW: Duration = Duration::from_secs(20);
/// Nodes report once a second. Reports that are closer together count as one sample.
const SAMPLE: Duration = Duration::from_millis(900);
/// Requests in this many samples are steady traffic.
const STEADY_SAMPLES: u32 = 3;
/// The bounds of the pause that ends steady traffic. The upper one covers one request in 3 s, below which a single failure
/// exceeds 5 % of a minute's requests.
const PAUSE_MIN: Duration = Duration::from_secs(3);
const PAUSE_MAX: Duration = Duration::from_secs(10);
/// This many requests in fewer samples may be the start of traffic, until [`BURST_PAUSE`] has passed.
const BURST_REQUESTS: u64 = 5;
const BURST_PAUSE: Duration = Duration::from_millis(1500);

/// The recent requests of a Service on all nodes.
#[derive(Debug)]
pub(super) struct Activity {
    /// The time and the requests of each sample that had any.
    samples: VecDeque<(Instant, u64)>,
    /// When a node last reported requests.
    pub(super) last: Instant,
    /// Set if requests came at an unknown time, as a new leader finds.
    unknown_until: Option<Instant>,
}

impl Activity {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            samples: VecDeque::new(),
            last: now,
            unknown_until: None,
        }
    }

    pub(super) fn record(&mut self, requests: u64, has_earlier_requests: bool, now: Instant) {
        // Steady traffic that has ended says nothing about the next request.
        if self
            .steady_pause()
            .is_some_and(|pause| now - self.last > pause)
        {
            self.samples.clear();
        }
        self.last = now;
        if has_earlier_requests {
            self.unknown_until = Some(now + PAUSE_MAX);
        }
        self.samples.retain(|(at, _)| now - *at < WINDOW);
        match self.samples.back_mut() {
            Some((at, sum)) if now - *at < SAMPLE => *sum = sum.saturating_add(requests),
            _ if requests > 0 => self.samples.push_back((now, requests)),
            _ => {}
        }
    }

    /// `is_active`: the latest report of some node had requests. A delayed stream then does not look like a pause.
    pub(super) fn has_traffic(&self, is_active: bool, now: Instant) -> bool {
        let lasts = |pause| is_active || now - self.last < pause;
        self.unknown_until.is_some_and(|until| now < until) || self.pause().is_some_and(lasts)
    }

    /// The time without a request after which no more are expected; `None` for a few isolated requests.
    fn pause(&self) -> Option<Duration> {
        let requests = self.samples.iter().map(|(_, requests)| *requests);
        let is_burst = requests.fold(0, u64::saturating_add) >= BURST_REQUESTS;
        self.steady_pause().or(is_burst.then_some(BURST_PAUSE))
    }

    fn steady_pause(&self) -> Option<Duration> {
        let (first, last) = (self.samples.front()?.0, self.samples.back()?.0);
        let count = u32::try_from(self.samples.len()).unwrap_or(u32::MAX);
        (count >= STEADY_SAMPLES).then(|| {
            let gap = (last - first) / (count - 1);
            (gap * 4).saturating_sub(SAMPLE).clamp(PAUSE_MIN, PAUSE_MAX)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The whole seconds after the last sample until the Service has no traffic.
    fn wait(samples: &[(u64, u64)], has_earlier_requests: bool) -> u64 {
        let start = Instant::now();
        let mut activity = Activity::new(start);
        for (second, requests) in samples {
            let now = start + Duration::from_secs(*second);
            activity.record(*requests, has_earlier_requests, now);
        }
        let after = |seconds: &u64| activity.last + Duration::from_secs(*seconds);
        let idle = (0..60).find(|seconds| !activity.has_traffic(false, after(seconds)));
        idle.unwrap()
    }

    #[test]
    fn isolated_requests_cause_no_wait_and_steady_ones_a_few_of_their_gaps() {
        assert_eq!(wait(&[(0, 1)], false), 0);
        assert_eq!(wait(&[(0, 2), (3, 1)], false), 0);
        assert_eq!(wait(&[(0, 1), (15, 1), (30, 1), (45, 1)], false), 0);
        assert_eq!(wait(&[(0, 30)], false), 2);
        assert_eq!(wait(&[(0, 900), (1, 900), (2, 900)], false), 4);
        assert_eq!(wait(&[(0, 1), (3, 1), (6, 1)], false), 10);
        assert_eq!(wait(&[(0, 9), (1, 9), (2, 9), (11, 1)], false), 0);
        assert_eq!(wait(&[(0, 0)], true), 10);
    }
}
