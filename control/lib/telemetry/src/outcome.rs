//! What a collector's response means for a batch (<https://opentelemetry.io/docs/specs/otlp/#otlphttp-response>).

use http::{HeaderMap, StatusCode};
use opentelemetry_proto::tonic::collector::logs::v1::ExportLogsServiceResponse;
use prost::Message;
use std::time::{Duration, SystemTime};

/// A collector's message is truncated to this length for the log.
const MESSAGE_CHARS_MAX: usize = 500;

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// The batch was accepted, apart from `rejected` records. Without those, a message is a warning.
    Accepted { rejected: u64, message: String },
    /// The batch must not be sent again.
    Refused(String),
    /// The batch can be sent again in smaller parts.
    TooLarge(String),
    /// The batch can be sent again.
    Unavailable {
        cause: String,
        retry_after: Option<Duration>,
    },
}

/// The part of `google.rpc.Status` that explains a failure.
#[derive(Message)]
struct Status {
    #[prost(string, tag = "2")]
    message: String,
}

impl Outcome {
    pub(crate) fn of(
        status: StatusCode,
        headers: &HeaderMap,
        body: &[u8],
        now: SystemTime,
    ) -> Self {
        let short = |text: &str| String::from_iter(text.chars().take(MESSAGE_CHARS_MAX));
        if status.is_success() {
            // The responses of all signals have the same encoding.
            let response = ExportLogsServiceResponse::decode(body).unwrap_or_default();
            let partial = response.partial_success.unwrap_or_default();
            return Self::Accepted {
                rejected: partial.rejected_log_records.try_into().unwrap_or_default(),
                message: short(&partial.error_message),
            };
        }
        let cause = match Status::decode(body).unwrap_or_default().message.as_str() {
            "" => format!("the collector responded {status}"),
            message => format!("the collector responded {status}: {}", short(message)),
        };
        if status == StatusCode::PAYLOAD_TOO_LARGE {
            return Self::TooLarge(cause);
        }
        // OTLP allows a retry only after 429, 502, 503 and 504.
        if !euston_retry::is_transient(status) || matches!(status.as_u16(), 408 | 500) {
            return Self::Refused(cause);
        }
        let retry_after = euston_retry::retry_after(headers, now);
        Self::Unavailable { cause, retry_after }
    }

    /// A request that got no response.
    pub(crate) fn unanswered(cause: String) -> Self {
        let retry_after = None;
        Self::Unavailable { cause, retry_after }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use opentelemetry_proto::tonic::collector::trace::v1::{
        ExportTracePartialSuccess, ExportTraceServiceResponse,
    };
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    fn of(status: u16, body: &[u8]) -> Outcome {
        let status = StatusCode::from_u16(status).unwrap();
        Outcome::of(status, &HeaderMap::new(), body, SystemTime::UNIX_EPOCH)
    }

    #[test]
    fn only_the_four_statuses_of_the_specification_are_retried() {
        let is_retried = |status: &u16| matches!(of(*status, b""), Outcome::Unavailable { .. });
        let retried: Vec<_> = (100..600).filter(is_retried).collect();
        assert_eq!(retried, [429, 502, 503, 504]);
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(34), failure_persistence: None, ..ProptestConfig::default() })]

        #[test]
        fn rejected_spans_are_read_like_rejected_log_records(rejected_spans: i64, message in ".{0,40}") {
            let partial = ExportTracePartialSuccess { rejected_spans, error_message: message.clone() };
            let body = ExportTraceServiceResponse { partial_success: Some(partial) }.encode_to_vec();
            let rejected = rejected_spans.max(0).unsigned_abs();
            prop_assert_eq!(of(200, &body), Outcome::Accepted { rejected, message });
        }

        #[test]
        fn the_status_decides_whatever_the_body_is(body: Vec<u8>) {
            let is_accepted = matches!(of(200, &body), Outcome::Accepted { .. });
            prop_assert!(is_accepted && matches!(of(400, &body), Outcome::Refused(_)));
        }
    }
}
