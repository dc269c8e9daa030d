//! Annotations that set limits on a pod's HTTP containers, where Kubernetes has no field.

use euston_api::quantity;
use euston_api::scaling::REQUESTS_AT_ONCE;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use std::collections::BTreeMap;
use std::time::Duration;

/// The time that a guest has for one request, in whole seconds.
const TIMEOUT: &str = "euston.dev/request-timeout-seconds";
const TIMEOUT_DEFAULT: Duration = Duration::from_secs(600);
/// One day. Longer work belongs in a Job.
const TIMEOUT_SECONDS_MAX: u64 = 86_400;
/// The timeouts for the start of a response and for a pause within it, in whole seconds. Unset by
/// default.
const START: &str = "euston.dev/response-start-timeout-seconds";
const SILENCE: &str = "euston.dev/idle-timeout-seconds";
/// The size limit of one response, as a quantity of bytes.
const RESPONSE: &str = "euston.dev/response-size-limit";
/// A higher concurrency would be no limit at all.
const AT_ONCE_MAX: usize = 1_000_000;
/// The size of a guest's address space. A larger response is probably a runaway stream.
const RESPONSE_DEFAULT: u64 = 4 << 30;

/// The bounds of one request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct RequestLimits {
    pub(crate) timeout: Duration,
    pub(crate) response_bytes_max: u64,
    /// Until the response begins.
    pub(crate) start: Option<Duration>,
    /// Between two frames of its body.
    pub(crate) silence: Option<Duration>,
    /// Requests that a container works on at a time; others wait.
    pub(crate) at_once: Option<usize>,
}

impl RequestLimits {
    /// Parses the annotations.
    ///
    /// # Errors
    /// A message with all invalid values and their bounds.
    pub(crate) fn of(annotations: Option<&BTreeMap<String, String>>) -> Result<Self, String> {
        let get = |name: &str| annotations.and_then(|all| all.get(name));
        let mut wrong = Vec::new();
        let mut limits = Self {
            timeout: TIMEOUT_DEFAULT,
            response_bytes_max: RESPONSE_DEFAULT,
            start: None,
            silence: None,
            at_once: None,
        };
        let mut seconds = |name: &str| match get(name)?.parse() {
            Ok(seconds @ 1..=TIMEOUT_SECONDS_MAX) => Some(Duration::from_secs(seconds)),
            _ => {
                let text = get(name)?;
                wrong.push(format!(
                    "the annotation {name} is {text:?}, and must be a number of seconds from 1 to \
                     {TIMEOUT_SECONDS_MAX}"
                ));
                None
            }
        };
        limits.timeout = seconds(TIMEOUT).unwrap_or(TIMEOUT_DEFAULT);
        limits.start = seconds(START);
        limits.silence = seconds(SILENCE);
        if let Some(text) = get(REQUESTS_AT_ONCE) {
            match text.parse() {
                Ok(number @ 1..=AT_ONCE_MAX) => limits.at_once = Some(number),
                _ => wrong.push(format!(
                    "the annotation {REQUESTS_AT_ONCE} is {text:?}, and must be a number from 1 to {AT_ONCE_MAX}"
                )),
            }
        }
        if let Some(text) = get(RESPONSE) {
            let milli = quantity::parse_milli(&Quantity(text.clone()));
            match milli.and_then(|milli| u64::try_from(milli / 1000).ok()) {
                Some(bytes @ 1..) => limits.response_bytes_max = bytes,
                _ => wrong.push(format!(
                    "the annotation {RESPONSE} is {text:?}, and must be a size like 10Mi"
                )),
            }
        }
        if wrong.is_empty() {
            Ok(limits)
        } else {
            Err(wrong.join("; "))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn annotations_are_read_and_all_mistakes_named() {
        let of = |pairs: &[(&str, &str)]| {
            let all = pairs.iter().map(|(k, v)| ((*k).into(), (*v).into()));
            RequestLimits::of(Some(&all.collect()))
        };
        let default = RequestLimits::of(None).unwrap();
        assert_eq!(of(&[("other", "x")]), Ok(default));
        for (seconds, size, expect) in [
            ("30", "10Mi", Some((30, 10 << 20))),
            ("86400", "1k", Some((86_400, 1000))),
            ("0", "0", None),
            ("86401", "-1", None),
            ("30s", "big", None),
            ("", "", None),
        ] {
            match (of(&[(TIMEOUT, seconds), (RESPONSE, size)]), expect) {
                (Ok(limits), Some(expect)) => {
                    assert_eq!(
                        (limits.timeout.as_secs(), limits.response_bytes_max),
                        expect
                    );
                }
                (Err(why), None) => {
                    assert!(why.contains(TIMEOUT) && why.contains(RESPONSE), "{why}");
                }
                other => panic!("{seconds}, {size}: {other:?}"),
            }
        }
        let given = of(&[(START, "5"), (SILENCE, "7"), (REQUESTS_AT_ONCE, "1")]).unwrap();
        let seconds = Duration::from_secs;
        assert_eq!(
            (given.start, given.silence, given.at_once),
            (Some(seconds(5)), Some(seconds(7)), Some(1))
        );
        let wrong = of(&[(START, "0"), (SILENCE, "x"), (REQUESTS_AT_ONCE, "0")]).unwrap_err();
        for name in [START, SILENCE, REQUESTS_AT_ONCE] {
            assert!(wrong.contains(name), "{wrong}");
        }
    }
}
