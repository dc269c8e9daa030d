//! The request counts of the last hour, by minute. No I/O.

use std::collections::VecDeque;

use euston_network::traffic::Snapshot;
use k8s_openapi::jiff::Timestamp;
use serde_json::{Value, json};

use super::traffic;

/// Older minutes are dropped. A minute takes about 300 bytes for each workload with requests, and their number is limited.
const MINUTES_MAX: i64 = 60;

/// Counts by the start of their minute in Unix seconds, oldest first. Nodes align their minutes, so that they can be summed.
#[derive(Default)]
pub(crate) struct History(VecDeque<(i64, Snapshot)>);

impl History {
    /// Adds the counts of an interval that ends `now`.
    pub(super) fn record(&mut self, interval: Snapshot, now: Timestamp) {
        let minute = now.as_second().div_euclid(60) * 60;
        // The upper bound applies after the clock was set back.
        let kept = minute - (MINUTES_MAX - 1) * 60..=minute;
        self.0.retain(|(start, _)| kept.contains(start));
        if self.0.back().is_none_or(|(start, _)| *start != minute) {
            self.0.push_back((minute, Snapshot::default()));
        }
        let Some((_, sums)) = self.0.back_mut() else {
            return;
        };
        sums.window += interval.window;
        for (workload, counts) in interval.workloads {
            if counts.requests != [0; 5] {
                let sum = sums.workloads.entry(workload).or_default();
                add(&mut sum.requests, &counts.requests);
                add(&mut sum.duration_buckets, &counts.duration_buckets);
            }
        }
    }

    /// Each minute has the format of `/stats/traffic`.
    pub(crate) fn json(&self, namespace: Option<&str>) -> Value {
        let minutes = self.0.iter().map(
            |(start, counts)| json!({"start": start, "traffic": traffic::json(counts, namespace)}),
        );
        json!({"minutes": Value::from_iter(minutes)})
    }
}

fn add(sums: &mut [u64], counts: &[u64]) {
    for (sum, count) in sums.iter_mut().zip(counts) {
        *sum += count;
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use euston_network::traffic::Workload;
    use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

    use super::*;

    /// Records 10 s in which one of three requests failed.
    fn record(history: &mut History, second: i64) {
        let pod = ObjectMeta {
            name: Some("web".into()),
            ..ObjectMeta::default()
        };
        let mut interval = Snapshot::default();
        interval.window = Duration::from_secs(10);
        let counts = interval
            .workloads
            .entry(Workload::of_pod(&pod))
            .or_default();
        counts.requests = [0, 2, 0, 0, 1];
        counts.duration_buckets[1] = 3;
        history.record(interval, Timestamp::from_second(second).unwrap());
    }

    fn starts(history: &History) -> Vec<i64> {
        history.0.iter().map(|(start, _)| *start).collect()
    }

    #[test]
    fn intervals_are_summed_by_minute() {
        let mut history = History::default();
        for second in [60, 119, 120] {
            record(&mut history, second);
        }
        assert_eq!(starts(&history), [60, 120]);
        let first = &history.json(None)["minutes"][0]["traffic"];
        assert_eq!(first["windowSeconds"], 20.0);
        let web = &first["workloads"][0];
        let counts = json!([web["requests"], web["errors"], web["durationBuckets"][1]]);
        assert_eq!(counts, json!([6, 2, 6]));
    }

    #[test]
    fn only_the_last_hour_is_kept_even_if_the_clock_is_set_back() {
        let mut history = History::default();
        for second in (0..7200).step_by(10) {
            record(&mut history, second);
        }
        assert_eq!(starts(&history), Vec::from_iter((3600..7200).step_by(60)));
        record(&mut history, 3660);
        assert_eq!(starts(&history), [3600, 3660]);
    }
}
