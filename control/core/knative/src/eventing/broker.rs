//! The annotations of a Broker.

use std::ops::RangeInclusive;
use std::time::Duration;

use euston_api::field::Path;
use euston_api::names::dns1123_label;
use euston_api::quantity::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use crate::values::{Reader, Report};

/// Other namespaces whose pods may publish, separated by commas; `*` stands for all.
pub const ALLOWED_NAMESPACES: &str = "euston.dev/allowed-namespaces";
/// The size limit of an event, as a quantity.
pub const EVENT_SIZE: &str = "euston.dev/max-event-size";
/// The size limit of the backlogs and dead letters of all Triggers, as a quantity.
pub const BACKLOG_SIZE: &str = "euston.dev/max-backlog-size";
/// How long undelivered events are kept, as a duration.
pub const RETENTION: &str = "euston.dev/retention";
/// The longest [`RETENTION`].
pub const RETENTION_MAX: Duration = Duration::from_secs(90 * DAY_SECONDS);

const DAY_SECONDS: u64 = 24 * 3600;
pub(super) const DEFAULT_EVENT_BYTES: usize = 256 << 10;

/// The values of a Broker's annotations.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BrokerSettings {
    /// See [`ALLOWED_NAMESPACES`].
    pub allowed_namespaces: Vec<String>,
    /// See [`EVENT_SIZE`].
    pub event_bytes_max: usize,
    /// See [`BACKLOG_SIZE`].
    pub backlog_bytes_max: u64,
    /// See [`RETENTION`].
    pub retention: Duration,
}

impl Default for BrokerSettings {
    fn default() -> Self {
        Self {
            allowed_namespaces: Vec::new(),
            event_bytes_max: DEFAULT_EVENT_BYTES,
            backlog_bytes_max: 1 << 30,
            retention: Duration::from_secs(7 * DAY_SECONDS),
        }
    }
}

impl BrokerSettings {
    /// An invalid annotation is reported and has its default.
    pub fn read(meta: &ObjectMeta) -> (Self, Report) {
        let path = Path::new("metadata.annotations");
        let mut keys = Reader::new(meta.annotations.as_ref(), "", path);
        let expected = "namespaces separated by commas, or *";
        let allowed = keys.parse(ALLOWED_NAMESPACES, expected, namespaces);
        let event = keys.parse(EVENT_SIZE, "a quantity from 1Ki to 1Mi", |text| {
            bytes(text, 1 << 10..=1 << 20)
        });
        let backlog = keys.parse(BACKLOG_SIZE, "a quantity from 1Ki to 1Ti", |text| {
            bytes(text, 1 << 10..=1 << 40)
        });
        let retention = keys.duration(RETENTION, 1..=RETENTION_MAX.as_secs());
        let default = Self::default();
        let settings = Self {
            allowed_namespaces: allowed.unwrap_or_default(),
            event_bytes_max: event.unwrap_or(default.event_bytes_max),
            backlog_bytes_max: backlog.unwrap_or(default.backlog_bytes_max),
            retention: retention.unwrap_or(default.retention),
        };
        (settings, keys.report)
    }
}

fn namespaces(text: &str) -> Option<Vec<String>> {
    let names = text.split(',').map(str::trim);
    let check = |name: &str| (name == "*" || dns1123_label(name).is_empty()).then(|| name.into());
    names.filter(|name| !name.is_empty()).map(check).collect()
}

fn bytes<T: TryFrom<i64>>(text: &str, range: RangeInclusive<i64>) -> Option<T> {
    let bytes = Quantity::parse(text).ok()?.value();
    T::try_from(bytes).ok().filter(|_| range.contains(&bytes))
}
