//! The data log's metrics on one server.

use euston_data::Error;
use prometheus::{IntCounter, IntCounterVec, IntGauge, Opts, Registry, TextEncoder};

/// The series that accumulate.
pub(crate) struct Metrics {
    calls: Option<IntCounterVec>,
}

impl Metrics {
    pub(crate) fn new() -> Self {
        let help = "Calls from nodes to the data log, by status code.";
        let calls = IntCounterVec::new(Opts::new("euston_data_log_calls_total", help), &["code"]);
        Self { calls: calls.ok() }
    }

    pub(crate) fn count<T>(&self, result: &Result<T, Error>) {
        let code = result.as_ref().map_or_else(Error::code, |_| 200);
        if let Some(calls) = &self.calls {
            calls.with_label_values(&[&code.to_string()]).inc();
        }
    }

    /// Prometheus' text format, with further series given as name, help and value. Those named `_total` are counters.
    pub(crate) fn encode(&self, series: &[(&str, &str, u64)]) -> prometheus::Result<String> {
        let registry = Registry::new();
        if let Some(calls) = &self.calls {
            registry.register(Box::new(calls.clone()))?;
        }
        for (name, help, value) in series {
            if name.ends_with("_total") {
                let counter = IntCounter::new(*name, *help)?;
                counter.inc_by(*value);
                registry.register(Box::new(counter))?;
                continue;
            }
            let gauge = IntGauge::new(*name, *help)?;
            gauge.set(i64::try_from(*value).unwrap_or(i64::MAX));
            registry.register(Box::new(gauge))?;
        }
        TextEncoder::new().encode_to_string(&registry.gather())
    }
}
