//! The cached form of the Eventing kinds and of other Addressables.
//!
//! Decoding accepts any spec and status. An object that failed to decode would block its whole list, or look deleted.

use std::borrow::Cow;

use euston_client::ObjectKey;
use euston_events::Filter;
use euston_events::config::{self, Name, SubscriptionKey};
use euston_knative::eventing::{Controls, Destination, GROUP, Kind, Reference, Spec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};
use kube::Resource;
use kube::core::{ApiResource, DynamicObject, DynamicResourceScope, GroupVersionKind};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::subscriber::service_of;
use crate::knative::conditions::Condition;
use crate::release::{WAITING, withheld_filters};

pub(super) fn resource(kind: Kind) -> ApiResource {
    ApiResource::from_gvk(&GroupVersionKind::gvk(kind.group(), "v1", kind.name()))
}

/// `None` for a Broker.
pub(super) fn subscription_key(kind: Kind, key: &ObjectKey) -> Option<SubscriptionKey> {
    let kind = match kind {
        Kind::Broker => return None,
        Kind::Trigger => config::Kind::Trigger,
        Kind::PingSource => config::Kind::PingSource,
    };
    let name = Name::new(&key.namespace, &key.name);
    Some(SubscriptionKey { kind, name })
}

pub(super) fn object_key(key: &SubscriptionKey) -> (Kind, ObjectKey) {
    let kind = match key.kind {
        config::Kind::Trigger => Kind::Trigger,
        config::Kind::PingSource => Kind::PingSource,
    };
    (kind, ObjectKey::new(&key.name.namespace, &key.name.name))
}

#[derive(Clone, Debug, Default, Deserialize)]
pub(super) struct Object {
    pub(super) metadata: ObjectMeta,
    #[serde(skip)]
    pub(super) spec: Spec,
    #[serde(skip)]
    pub(super) controls: Controls,
    /// Whether `spec.delivery` sets a timeout.
    #[serde(skip)]
    pub(super) has_timeout: bool,
    /// Whether `spec.delivery.format` is `json`.
    #[serde(skip)]
    pub(super) is_structured: bool,
    /// See [`WAITING`].
    #[serde(skip)]
    pub(super) is_waiting: bool,
    /// See [`config::Controls::withheld`].
    #[serde(skip)]
    pub(super) withheld: Vec<Filter>,
    /// Why it is invalid.
    #[serde(skip)]
    pub(super) problem: Option<String>,
    #[serde(skip)]
    pub(super) status: Status,
}

/// Absent values are written as null, which removes them in a merge patch.
#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Status {
    pub(super) observed_generation: i64,
    pub(super) conditions: Vec<Condition>,
    pub(super) address: Option<Address>,
    pub(super) addresses: Option<Vec<Address>>,
    pub(super) subscriber_uri: Option<String>,
    pub(super) sink_uri: Option<String>,
    pub(super) dead_letter_sink_uri: Option<String>,
    pub(super) queue: Option<Queue>,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(default)]
pub(super) struct Address {
    pub(super) name: String,
    pub(super) url: String,
}

/// The dispatcher's counts.
#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Queue {
    pub(super) state: String,
    backlog: u64,
    delayed: u64,
    queued: u64,
    bytes: u64,
    oldest_time: Option<Time>,
    failures: u64,
    dead_letters: u64,
    last_error: Option<String>,
}

impl Queue {
    /// Whether its object can be deleted without a loss.
    pub(super) fn is_finished(&self) -> bool {
        self.state == config::Phase::Drained.as_str() && self.dead_letters == 0
    }

    /// The reason and the message of an event for what has become worse since `before`.
    pub(super) fn warning(&self, before: &Self) -> Option<(&'static str, String)> {
        if self.dead_letters > before.dead_letters {
            let message =
                "Events could not be delivered; `euston event dead-letters list` shows them";
            return Some(("DeadLetters", message.to_owned()));
        }
        let error = self
            .last_error
            .as_ref()
            .filter(|_| before.last_error.is_none())?;
        Some(("DeliveryFailed", format!("Cannot deliver events: {error}")))
    }
}

impl From<config::Progress> for Queue {
    fn from(progress: config::Progress) -> Self {
        let status = progress.status;
        let oldest = status.oldest.and_then(|time| time.try_into().ok());
        Self {
            state: progress.phase.as_str().to_owned(),
            backlog: status.backlog,
            delayed: progress.delayed,
            queued: status.queued,
            bytes: status.bytes,
            oldest_time: oldest.map(euston_api::time::whole_seconds),
            failures: status.failures,
            dead_letters: status.dead_letters,
            last_error: status.last_error,
        }
    }
}

impl Object {
    pub(super) fn decode(kind: Kind, text: &str) -> serde_json::Result<Self> {
        let mut value: Value = serde_json::from_str(text)?;
        let (spec, report) = Spec::read(kind, &value);
        let is_waiting = value["metadata"]["annotations"][WAITING] == "true";
        let withheld = withheld_filters(&value);
        let mut metadata: ObjectMeta = euston_json::from_value(&value["metadata"].take())?;
        let (controls, delivery) = (
            Controls::read(kind, &metadata).0,
            &value["spec"]["delivery"],
        );
        if kind != Kind::Broker {
            // They include kubectl's copy of the whole object.
            (metadata.annotations, metadata.labels) = (None, None);
        }
        let problem = report.errors.iter().next().map(ToString::to_string);
        Ok(Self {
            metadata,
            spec,
            controls,
            has_timeout: delivery["timeout"]
                .as_str()
                .is_some_and(|text| !text.is_empty()),
            is_structured: delivery["format"] == "json",
            is_waiting,
            withheld,
            problem,
            status: Status::deserialize(&value["status"]).unwrap_or_default(),
        })
    }

    /// Keeps only the name and `status.address.url`.
    pub(super) fn decode_addressable(text: &str) -> serde_json::Result<Self> {
        let value: Value = serde_json::from_str(text)?;
        let meta = |name: &str| value["metadata"][name].as_str().map(str::to_owned);
        let mut object = Self::default();
        object.metadata.name = meta("name");
        object.metadata.namespace = meta("namespace");
        object.metadata.resource_version = meta("resourceVersion");
        object.status.address = Address::deserialize(&value["status"]["address"]).ok();
        Ok(object)
    }

    pub(super) fn namespace(&self) -> &str {
        self.metadata.namespace.as_deref().unwrap_or_default()
    }

    pub(super) fn uid(&self) -> &str {
        self.metadata.uid.as_deref().unwrap_or_default()
    }

    pub(super) fn dead_letter_sink(&self) -> Option<&Destination> {
        self.spec.delivery.as_ref()?.dead_letter_sink.as_ref()
    }

    pub(super) fn target(&self, reference: &Reference) -> ObjectKey {
        let namespace = reference.namespace.as_deref().unwrap_or(self.namespace());
        ObjectKey::new(namespace, &reference.name)
    }

    /// Index values for the objects that it refers to, and for their types.
    pub(super) fn references(&self) -> Vec<String> {
        let mut values = Vec::new();
        let destinations = self.spec.destination.iter().chain(self.dead_letter_sink());
        for reference in destinations.filter_map(|one| one.reference.as_ref()) {
            let type_ = type_of(reference);
            values.extend([index_value(&type_, &self.target(reference)), type_]);
        }
        let url = self
            .status
            .subscriber_uri
            .as_ref()
            .or(self.status.sink_uri.as_ref());
        if let Some(service) = url.and_then(|url| service_of(url, self.namespace())) {
            values.push(index_value(SERVICE_TYPE, &service));
        }
        if let Some(broker) = &self.spec.broker {
            let key = ObjectKey::new(self.namespace(), broker);
            values.push(index_value(&broker_type(), &key));
        }
        values.sort_unstable();
        values.dedup();
        values
    }
}

/// The result of [`type_of`] for a core Service.
pub(super) const SERVICE_TYPE: &str = "v1 Service";

pub(super) fn broker_type() -> String {
    format!("{GROUP}/v1 Broker")
}

pub(super) fn type_of(reference: &Reference) -> String {
    format!("{} {}", reference.api_version, reference.kind)
}

pub(super) fn index_value(type_: &str, key: &ObjectKey) -> String {
    format!("{type_} {key}")
}

impl Resource for Object {
    type DynamicType = ApiResource;
    type Scope = DynamicResourceScope;

    fn kind(resource: &ApiResource) -> Cow<'_, str> {
        DynamicObject::kind(resource)
    }

    fn group(resource: &ApiResource) -> Cow<'_, str> {
        DynamicObject::group(resource)
    }

    fn version(resource: &ApiResource) -> Cow<'_, str> {
        DynamicObject::version(resource)
    }

    fn plural(resource: &ApiResource) -> Cow<'_, str> {
        DynamicObject::plural(resource)
    }

    fn meta(&self) -> &ObjectMeta {
        &self.metadata
    }

    fn meta_mut(&mut self) -> &mut ObjectMeta {
        &mut self.metadata
    }
}
