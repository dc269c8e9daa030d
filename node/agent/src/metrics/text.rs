//! Prometheus' text form (version 0.0.4), a family of samples at a time.

use prometheus::proto::{Counter, Gauge, Histogram, LabelPair, Metric, MetricFamily, MetricType};
use prometheus::{Encoder, TextEncoder};

pub(crate) const CONTENT_TYPE: &str = prometheus::TEXT_FORMAT;

/// What is written so far.
#[derive(Default)]
pub(crate) struct Text(Vec<u8>);

/// A sample of a family: labels in their order, value.
pub(crate) struct Sample<V = f64> {
    labels: Vec<LabelPair>,
    value: V,
}

impl<V> Sample<V> {
    pub(crate) fn new(labels: &[(&str, &str)], value: V) -> Self {
        let pair = |(name, value): &(&str, &str)| {
            let mut pair = LabelPair::new();
            pair.set_name((*name).to_owned());
            pair.set_value((*value).to_owned());
            pair
        };
        Self {
            labels: labels.iter().map(pair).collect(),
            value,
        }
    }
}

impl Text {
    /// Adds a gauge. `at` is the sample's time in Unix milliseconds, for computing rates; 0 means
    /// now.
    pub(crate) fn gauge(
        &mut self,
        name: &str,
        help: &str,
        at: i64,
        samples: impl IntoIterator<Item = Sample>,
    ) -> prometheus::Result<()> {
        self.family(name, help, MetricType::GAUGE, samples, |metric, value| {
            let mut gauge = Gauge::new();
            gauge.set_value(value);
            metric.set_gauge(gauge);
            metric.set_timestamp_ms(at);
        })
    }

    /// Adds a counter.
    pub(crate) fn counter(
        &mut self,
        name: &str,
        help: &str,
        at: i64,
        samples: impl IntoIterator<Item = Sample>,
    ) -> prometheus::Result<()> {
        self.family(name, help, MetricType::COUNTER, samples, |metric, value| {
            let mut counter = Counter::new();
            counter.set_value(value);
            metric.set_counter(counter);
            metric.set_timestamp_ms(at);
        })
    }

    /// Adds a histogram.
    pub(crate) fn histogram(
        &mut self,
        name: &str,
        help: &str,
        samples: impl IntoIterator<Item = Sample<Histogram>>,
    ) -> prometheus::Result<()> {
        self.family(
            name,
            help,
            MetricType::HISTOGRAM,
            samples,
            Metric::set_histogram,
        )
    }

    fn family<V>(
        &mut self,
        name: &str,
        help: &str,
        form: MetricType,
        samples: impl IntoIterator<Item = Sample<V>>,
        set: impl Fn(&mut Metric, V),
    ) -> prometheus::Result<()> {
        let metrics: Vec<Metric> = samples
            .into_iter()
            .map(|sample| {
                let mut metric = Metric::new();
                metric.set_label(sample.labels.into());
                set(&mut metric, sample.value);
                metric
            })
            .collect();
        // The encoder rejects a family without samples.
        if metrics.is_empty() {
            return Ok(());
        }
        let mut family = MetricFamily::new();
        family.set_name(name.to_owned());
        family.set_help(help.to_owned());
        family.set_field_type(form);
        family.set_metric(metrics.into());
        self.families(&[family])
    }

    /// Adds families that a registry gathered.
    pub(crate) fn families(&mut self, families: &[MetricFamily]) -> prometheus::Result<()> {
        TextEncoder::new().encode(families, &mut self.0)
    }

    pub(crate) fn done(self) -> String {
        // The encoder wrote nothing but strings.
        String::from_utf8(self.0).unwrap_or_default()
    }
}
