//! Retries, timeouts and the dead letter sink.

use std::ops::RangeInclusive;
use std::time::Duration;

use jiff::SpanRelativeTo;
use jiff::fmt::temporal::SpanParser;

use super::destination::Destination;
use super::fields::Field;
use crate::Report;

/// The largest `retry`.
pub const RETRIES_MAX: u32 = 10_000;
/// The longest `timeout`.
pub const TIMEOUT_MAX: Duration = Duration::from_secs(3600);
const DELAY_MAX: Duration = Duration::from_secs(24 * 3600);

/// Knative's `DeliverySpec`, with defaults applied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Delivery {
    /// Attempts after the first.
    pub retries: u32,
    /// The delay before the first retry.
    pub backoff_delay: Duration,
    /// Whether the delay doubles with each retry.
    pub is_exponential: bool,
    /// Of one attempt.
    pub timeout: Duration,
    /// Receives undeliverable events.
    pub dead_letter_sink: Option<Destination>,
}

impl Default for Delivery {
    /// The retries are those of Knative's `config-br-defaults`.
    fn default() -> Self {
        Self {
            retries: 10,
            backoff_delay: Duration::from_millis(200),
            is_exponential: true,
            timeout: Duration::from_secs(60),
            dead_letter_sink: None,
        }
    }
}

impl Delivery {
    pub(super) fn read(field: &Field, report: &mut Report) -> Option<Box<Self>> {
        if field.entries(report).is_empty() {
            return None;
        }
        let (default, retry) = (Self::default(), field.child("retry"));
        let retries = retry.value.as_u64().and_then(|n| u32::try_from(n).ok());
        let retries = retries.filter(|retries| *retries <= RETRIES_MAX);
        if retries.is_none() && retry.is_set() {
            retry.reject(format!("must be from 0 to {RETRIES_MAX}"), report);
        }
        let policy = field.child("backoffPolicy");
        let is_exponential = match policy.text(report) {
            None | Some("exponential") => true,
            Some("linear") => false,
            Some(other) => {
                let supported = ["exponential", "linear"];
                report.errors.not_supported(policy.path, other, &supported);
                true
            }
        };
        let (delay, timeout) = (field.child("backoffDelay"), field.child("timeout"));
        let delay = duration(&delay, Duration::ZERO..=DELAY_MAX, report);
        let timeout = duration(&timeout, Duration::from_millis(1)..=TIMEOUT_MAX, report);
        (field.child("retryAfterMax")).no_effect("it is not supported", report);
        let format = field.child("format");
        if format.value != "binary" && format.value != "json" {
            format.no_effect("the formats are binary and json", report);
        }
        let sink = field.child("deadLetterSink");
        let sink = sink.is_set().then(|| Destination::read(&sink, report));
        Some(Box::new(Self {
            // As in Knative, options without `retry` mean a single attempt.
            retries: retries.unwrap_or(0),
            backoff_delay: delay.unwrap_or(default.backoff_delay),
            is_exponential,
            timeout: timeout.unwrap_or(default.timeout),
            dead_letter_sink: sink.flatten(),
        }))
    }
}

fn duration(
    field: &Field,
    range: RangeInclusive<Duration>,
    report: &mut Report,
) -> Option<Duration> {
    let span = SpanParser::new().parse_span(field.text(report)?);
    let signed = span.and_then(|span| span.to_duration(SpanRelativeTo::days_are_24_hours()));
    let duration = signed.and_then(Duration::try_from).ok();
    let duration = duration.filter(|duration| range.contains(duration));
    if duration.is_none() {
        let (min, max) = (range.start().as_secs_f64(), range.end().as_secs() / 3600);
        let detail = format!("must be an ISO 8601 duration from PT{min}S to PT{max}H");
        field.reject(detail, report);
    }
    duration
}
