//! Knative Eventing's Broker, Trigger and PingSource: defaults, validation and typed specs.
//!
//! Admission and the controller read an object with the same function, [`Spec::read`]. It accepts any JSON, because a stored
//! object may have been admitted by an older server or under another schema.
//!
//! Follows <https://github.com/knative/specs/blob/main/specs/eventing/control-plane.md>.

mod broker;
mod controls;
mod delivery;
mod destination;
mod fields;
mod filter;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzz;
mod ping;
mod schedule;
#[cfg(test)]
mod tests;

use euston_api::field::{ErrorList, Path};
use euston_api::names::{dns1123_subdomain, label_value};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::Deserialize;
use serde_json::Value;

pub use self::broker::{
    ALLOWED_NAMESPACES, BACKLOG_SIZE, BrokerSettings, EVENT_SIZE, RETENTION, RETENTION_MAX,
};
pub use self::controls::{
    CONCURRENCY, Controls, DELIVERY_FORMAT, DELIVERY_RETRIES, DELIVERY_TIMEOUT, DRAINING, HELD,
    OUTGOING, OVERLAP, Overlap, PAUSED, RATE_LIMIT, REPLACES,
};
pub use self::delivery::{Delivery, RETRIES_MAX, TIMEOUT_MAX};
pub use self::destination::{Destination, Reference};
use self::fields::Field;
pub use self::filter::Filter;
pub use self::ping::Ping;
pub use self::schedule::Schedule;
use crate::Report;

/// The API group of Brokers and Triggers.
pub const GROUP: &str = "eventing.knative.dev";
/// The API group of PingSources.
pub const SOURCES_GROUP: &str = "sources.knative.dev";
/// The ResourceQuota key for the bytes of a namespace's backlogs and dead letters.
pub const QUOTA_BYTES: &str = "events.euston.dev/bytes";

const CLASS: &str = "eventing.knative.dev/broker.class";
/// Knative's default. Every class has the same implementation here.
const DEFAULT_CLASS: &str = "MTChannelBasedBroker";
/// The label of a Trigger that names its Broker.
const BROKER_LABEL: &str = "eventing.knative.dev/broker";

/// The supported kinds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Accepts events.
    Broker,
    /// Delivers a Broker's events.
    Trigger,
    /// Creates events on a schedule.
    PingSource,
}

impl Kind {
    /// All of them.
    pub const ALL: [Self; 3] = [Self::Broker, Self::Trigger, Self::PingSource];

    /// The kind with this group and name.
    pub fn find(group: &str, name: &str) -> Option<Self> {
        let mut all = Self::ALL.into_iter();
        all.find(|kind| kind.group() == group && kind.name() == name)
    }

    /// As in `kind`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Broker => "Broker",
            Self::Trigger => "Trigger",
            Self::PingSource => "PingSource",
        }
    }

    /// Its API group.
    pub fn group(self) -> &'static str {
        match self {
            Self::Broker | Self::Trigger => GROUP,
            Self::PingSource => SOURCES_GROUP,
        }
    }
}

/// The spec of any [`Kind`]. Invalid parts are absent.
#[derive(Clone, Debug, Default)]
pub struct Spec {
    /// A Trigger's Broker.
    pub broker: Option<String>,
    /// A Trigger's filter. An invalid one matches nothing.
    pub filter: Filter,
    /// A Trigger's subscriber, or a PingSource's sink.
    pub destination: Option<Destination>,
    /// `None` if no option is set.
    pub delivery: Option<Box<Delivery>>,
    /// What a PingSource sends, and when.
    pub ping: Option<Box<Ping>>,
}

impl Spec {
    /// Reads and validates a whole object.
    pub fn read(kind: Kind, object: &Value) -> (Self, Report) {
        let meta = ObjectMeta::deserialize(&object["metadata"]).unwrap_or_default();
        let mut findings = Report::default();
        let (report, mut spec) = (&mut findings, Self::default());
        let field = Field::new(&object["spec"], Path::new("spec"));
        check_annotations(kind, &meta, report);
        report.extend(Controls::read(kind, &meta).1);
        match kind {
            Kind::Broker => {
                report.extend(BrokerSettings::read(&meta).1);
                let config = field.child("config");
                if config.is_set() {
                    Reference::read(&config, report);
                    config.no_effect("events are kept in the cluster's data log", report);
                }
                spec.delivery = Delivery::read(&field.child("delivery"), report);
            }
            Kind::Trigger => {
                let broker = field.child("broker");
                spec.broker = broker.name(dns1123_subdomain, report).map(str::to_owned);
                let reference = field.child("brokerRef");
                if reference.is_set() {
                    let detail = "not supported; name a Broker of this namespace in spec.broker";
                    report.errors.forbidden(reference.path, detail);
                }
                spec.filter = Filter::read(&field, report);
                spec.destination = Destination::read(&field.child("subscriber"), report);
                spec.delivery = Delivery::read(&field.child("delivery"), report);
            }
            Kind::PingSource => {
                spec.destination = Destination::read(&field.child("sink"), report);
                spec.ping = Ping::read(&field, report).map(Box::new);
            }
        }
        (spec, findings)
    }
}

fn check_annotations(kind: Kind, meta: &ObjectMeta, report: &mut Report) {
    for (key, value) in meta.annotations.iter().flatten() {
        let (domain, name) = key.split_once('/').unwrap_or_default();
        let is_record =
            domain == "client.knative.dev" || ["creator", "lastModifier"].contains(&name);
        let reason = if kind == Kind::Broker && key == CLASS {
            (value != DEFAULT_CLASS).then_some("every class is served by the built-in Broker")
        } else if [ALLOWED_NAMESPACES, BACKLOG_SIZE, EVENT_SIZE, RETENTION].contains(&key.as_str())
        {
            (kind != Kind::Broker).then_some("it belongs on a Broker")
        } else {
            (domain.ends_with("knative.dev") && !is_record).then_some("it is not supported")
        };
        if let Some(reason) = reason {
            report.no_effect(&Path::new("metadata.annotations").key(key), reason);
        }
    }
}

/// Sets a Broker's class and a Trigger's label. The schema has the defaults of the spec.
pub fn apply_defaults(kind: Kind, meta: &mut ObjectMeta, spec: &Value, old: Option<&ObjectMeta>) {
    if kind == Kind::Broker {
        let before = old.and_then(|old| old.annotations.as_ref()?.get(CLASS));
        let annotations = meta.annotations.get_or_insert_default();
        let class = annotations.entry(CLASS.to_owned()).or_default();
        if class.is_empty() {
            class.push_str(before.map_or(DEFAULT_CLASS, String::as_str));
        }
    } else if kind == Kind::Trigger
        && let Some(broker) = spec["broker"].as_str()
        && label_value(broker).is_empty()
    {
        let labels = meta.labels.get_or_insert_default();
        labels.insert(BROKER_LABEL.to_owned(), broker.to_owned());
    }
}

/// Validates the change from `old` to `new`.
pub fn validate_update(kind: Kind, new: &Value, old: &Value) -> ErrorList {
    let mut errors = ErrorList::new();
    let field = match kind {
        Kind::Broker => "config",
        Kind::Trigger => "broker",
        Kind::PingSource => return errors,
    };
    let path = Path::new("spec").child(field);
    errors.immutable(path, &new["spec"][field], &old["spec"][field]);
    let [new, old] = [new, old].map(|object| &object["metadata"]["annotations"][CLASS]);
    if kind == Kind::Broker && !old.is_null() {
        errors.immutable(Path::new("metadata.annotations").key(CLASS), new, old);
    }
    errors
}
