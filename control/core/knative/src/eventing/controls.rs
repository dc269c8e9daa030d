//! The annotations of Triggers and PingSources.

use std::time::Duration;

use euston_api::field::Path;
use euston_api::names::dns1123_subdomain;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use super::{Kind, RETRIES_MAX};
use crate::values::{Reader, Report, duration};

/// The most deliveries in flight.
pub const CONCURRENCY: &str = "euston.dev/concurrency";
/// The most attempts per second, minute or hour, as in `30/m`.
pub const RATE_LIMIT: &str = "euston.dev/rate-limit";
/// Overrides only `delivery.timeout`, as a duration.
pub const DELIVERY_TIMEOUT: &str = "euston.dev/delivery-timeout";
/// Overrides only `delivery.retry`.
pub const DELIVERY_RETRIES: &str = "euston.dev/delivery-retries";
/// Overrides only `delivery.format`.
pub const DELIVERY_FORMAT: &str = "euston.dev/delivery-format";
/// A PingSource's [`Overlap`].
pub const OVERLAP: &str = "euston.dev/overlap";
/// If true, nothing is delivered, and a PingSource skips its times.
pub const PAUSED: &str = "euston.dev/paused";
/// As [`PAUSED`], but set during a rollout, so that a user's pause outlasts it.
pub const HELD: &str = "euston.dev/held";
/// If true, the object belongs only to a release that is being replaced.
pub const OUTGOING: &str = "euston.dev/outgoing";
/// If true, the object gets no new events, and is deleted once it has neither a backlog nor dead letters.
pub const DRAINING: &str = "euston.dev/draining";
/// Objects of the same kind, separated by commas. This one skips the events that one of them gets.
pub const REPLACES: &str = "euston.dev/replaces";

const ALL: [&str; 11] = [
    HELD,
    OUTGOING,
    CONCURRENCY,
    RATE_LIMIT,
    DELIVERY_TIMEOUT,
    DELIVERY_RETRIES,
    DELIVERY_FORMAT,
    OVERLAP,
    PAUSED,
    DRAINING,
    REPLACES,
];
/// The longest request timeout of a pod.
const TIMEOUT_MAX: Duration = Duration::from_secs(24 * 3600);
/// They are compared for each event.
const REPLACED_MAX: usize = 100;

/// What happens at a scheduled time while an earlier run is not complete.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Overlap {
    /// Both run.
    #[default]
    Allow,
    /// The time is skipped.
    Skip,
    /// The new run starts afterwards.
    Wait,
}

/// The values of those annotations.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Controls {
    /// See [`CONCURRENCY`].
    pub concurrency: Option<u32>,
    /// The time between attempts, from [`RATE_LIMIT`].
    pub interval: Option<Duration>,
    /// See [`DELIVERY_TIMEOUT`].
    pub timeout: Option<Duration>,
    /// See [`DELIVERY_RETRIES`].
    pub retries: Option<u32>,
    /// Whether [`DELIVERY_FORMAT`] is `json`.
    pub is_structured: Option<bool>,
    /// See [`OVERLAP`].
    pub overlap: Overlap,
    /// See [`OUTGOING`].
    pub is_outgoing: bool,
    /// See [`PAUSED`] and [`HELD`].
    pub is_paused: bool,
    /// See [`DRAINING`].
    pub is_draining: bool,
    /// See [`REPLACES`].
    pub replaces: Vec<String>,
}

impl Controls {
    /// An invalid annotation is reported and has its default.
    pub fn read(kind: Kind, meta: &ObjectMeta) -> (Self, Report) {
        let path = Path::new("metadata.annotations");
        let mut keys = Reader::new(meta.annotations.as_ref(), "", path);
        let overlap = match kind {
            Kind::Broker => {
                for name in ALL {
                    keys.ignore(name, "it belongs on a Trigger or PingSource");
                }
                return (Self::default(), keys.report);
            }
            Kind::Trigger => {
                keys.ignore(OVERLAP, "it belongs on a PingSource");
                None
            }
            Kind::PingSource => keys.parse(OVERLAP, "allow, skip or wait", |text| match text {
                "allow" => Some(Overlap::Allow),
                "skip" => Some(Overlap::Skip),
                "wait" => Some(Overlap::Wait),
                _ => None,
            }),
        };
        let rate =
            "a count from 1 to 1000000 per second, minute or hour, such as 2/s, 30/m or 100/h";
        let timeouts = Duration::from_millis(1)..=TIMEOUT_MAX;
        let list = format!("up to {REPLACED_MAX} names separated by commas");
        let controls = Self {
            concurrency: keys.count(CONCURRENCY, 1..=1000),
            interval: keys.parse(RATE_LIMIT, rate, interval),
            timeout: keys.parse(DELIVERY_TIMEOUT, "a duration from 1ms to 24h", |text| {
                duration(text).filter(|time| timeouts.contains(time))
            }),
            retries: keys.count(DELIVERY_RETRIES, 0..=RETRIES_MAX),
            is_structured: keys.parse(DELIVERY_FORMAT, "binary or json", |text| {
                matches!(text, "binary" | "json").then_some(text == "json")
            }),
            overlap: overlap.unwrap_or_default(),
            is_outgoing: keys.flag(OUTGOING).unwrap_or(false),
            is_paused: [PAUSED, HELD]
                .map(|name| keys.flag(name))
                .contains(&Some(true)),
            is_draining: keys.flag(DRAINING).unwrap_or(false),
            replaces: keys.parse(REPLACES, &list, names).unwrap_or_default(),
        };
        (controls, keys.report)
    }
}

fn interval(rate: &str) -> Option<Duration> {
    let (count, unit) = rate.split_once('/')?;
    let seconds = match unit {
        "s" => 1,
        "m" => 60,
        "h" => 3600,
        _ => return None,
    };
    let count = count.parse().ok().filter(|count| *count <= 1_000_000)?;
    Duration::from_secs(seconds).checked_div(count)
}

fn names(text: &str) -> Option<Vec<String>> {
    let names = text
        .split(',')
        .map(str::trim)
        .filter(|name| !name.is_empty());
    let check = |name: &str| dns1123_subdomain(name).is_empty().then(|| name.into());
    let names: Vec<String> = names.map(check).collect::<Option<_>>()?;
    (names.len() <= REPLACED_MAX).then_some(names)
}
