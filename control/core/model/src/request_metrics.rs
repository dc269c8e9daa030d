//! Request counts and durations of one kind, for `/metrics`.

use std::time::Duration;

use parking_lot::Mutex;

/// The upper bounds of the duration buckets in seconds, as in kube-apiserver.
pub const BOUNDS: [f64; 23] = [
    0.005, 0.025, 0.05, 0.1, 0.2, 0.4, 0.6, 0.8, 1.0, 1.25, 1.5, 2.0, 3.0, 4.0, 5.0, 6.0, 8.0,
    10.0, 15.0, 20.0, 30.0, 45.0, 60.0,
];

/// The labels of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RequestLabels {
    /// As metrics call it: `GET`, `LIST`, `APPLY`.
    pub verb: &'static str,
    /// Empty for the object itself.
    pub subresource: &'static str,
    /// The request's scope: `resource`, `namespace` or `cluster`.
    pub scope: &'static str,
}

/// The counts of all requests with the same labels.
#[derive(Debug, Clone)]
pub struct Series {
    /// The labels.
    pub labels: RequestLabels,
    /// The count of each HTTP status code.
    pub codes: Vec<(u16, u64)>,
    /// Non-cumulative counts for each [bound](BOUNDS), followed by the count of longer requests.
    pub durations: [u64; BOUNDS.len() + 1],
    /// All durations together, in seconds.
    pub seconds: f64,
}

/// The series of a kind. There are as many as it has verbs and subresources.
#[derive(Debug, Default)]
pub struct RequestMetrics(Mutex<Vec<Series>>);

impl RequestMetrics {
    /// Counts a response. `took` is `None` for a long-running request.
    pub fn add(&self, labels: RequestLabels, code: u16, took: Option<Duration>) {
        let mut all = self.0.lock();
        let at = all.iter().position(|series| series.labels == labels);
        let at = at.unwrap_or_else(|| {
            all.push(Series {
                labels,
                codes: Vec::new(),
                durations: [0; BOUNDS.len() + 1],
                seconds: 0.0,
            });
            all.len() - 1
        });
        let series = &mut all[at];
        match series.codes.iter_mut().find(|(known, _)| *known == code) {
            Some((_, count)) => *count += 1,
            None => series.codes.push((code, 1)),
        }
        if let Some(took) = took.map(|took| took.as_secs_f64()) {
            series.durations[BOUNDS.partition_point(|bound| *bound < took)] += 1;
            series.seconds += took;
        }
    }

    /// A copy of the current series.
    pub fn read(&self) -> Vec<Series> {
        self.0.lock().clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answers_are_counted_by_question_code_and_duration() {
        let metrics = RequestMetrics::default();
        let labels = |verb| RequestLabels {
            verb,
            subresource: "",
            scope: "resource",
        };
        for (verb, code, millis) in [
            ("GET", 200, Some(5)),
            ("GET", 200, Some(6)),
            ("GET", 404, Some(100_000)),
            ("WATCH", 200, None),
        ] {
            metrics.add(labels(verb), code, millis.map(Duration::from_millis));
        }
        let all = metrics.read();
        assert_eq!(all.len(), 2);
        assert_eq!(all[0].codes, [(200, 2), (404, 1)]);
        let filled = all[0].durations.iter().enumerate().filter(|(_, n)| **n > 0);
        let filled: Vec<_> = filled.map(|(place, n)| (place, *n)).collect();
        assert_eq!(filled, [(0, 1), (1, 1), (BOUNDS.len(), 1)]);
        assert_eq!(all[1].durations.iter().sum::<u64>(), 0);
    }
}
