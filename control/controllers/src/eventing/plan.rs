//! Decides the dispatcher's configuration and the status of an object. No I/O.

use std::time::Duration;

use euston_client::ObjectKey;
use euston_events::Filter;
use euston_events::config::{Broker, Controls, DeliveryPolicy, Subscription};
use euston_knative::eventing::{
    self, BrokerSettings, Destination, Kind, Overlap, QUOTA_BYTES, RETENTION_MAX,
};
use k8s_openapi::api::core::v1::ResourceQuota;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use super::object::{Address, Object, Queue, Status};
use super::resolver::{Resolved, broker_url};
use crate::knative::conditions::{READY, Verdict, is_ready, sum_up};

/// An object with what it refers to.
pub(super) struct Plan<'a> {
    kind: Kind,
    object: &'a Object,
    /// A Trigger's.
    broker: Option<&'a Object>,
    /// The object whose delivery options apply.
    options: &'a Object,
    destination: Option<Resolved>,
    dead_letter_sink: Option<Resolved>,
}

impl<'a> Plan<'a> {
    pub(super) fn new(
        kind: Kind,
        object: &'a Object,
        broker: Option<&'a Object>,
        resolve: impl Fn(&Object, &Destination) -> Resolved,
    ) -> Self {
        let options = broker.filter(|_| object.spec.delivery.is_none());
        let options = options.unwrap_or(object);
        Self {
            kind,
            object,
            broker,
            options,
            destination: (object.spec.destination.as_ref()).map(|one| resolve(object, one)),
            dead_letter_sink: options.dead_letter_sink().map(|one| resolve(options, one)),
        }
    }

    pub(super) fn broker(&self) -> Broker {
        let (settings, _) = BrokerSettings::read(&self.object.metadata);
        Broker {
            allowed_namespaces: settings.allowed_namespaces,
            event_bytes_max: settings.event_bytes_max,
            backlog_bytes_max: settings.backlog_bytes_max,
        }
    }

    pub(super) fn controls(&self) -> Controls {
        let (own, mut controls) = (&self.object.controls, Controls::default());
        controls.concurrency = if own.overlap == Overlap::Allow {
            own.concurrency
        } else {
            Some(1)
        };
        controls.interval = own.interval;
        controls.is_structured = own.is_structured.unwrap_or(self.options.is_structured);
        controls.is_paused = own.is_paused || self.object.is_waiting;
        controls.is_outgoing = own.is_outgoing;
        controls.is_draining = own.is_draining;
        controls.replaces.clone_from(&own.replaces);
        controls.withheld.clone_from(&self.object.withheld);
        controls
    }

    /// An invalid object has a subscription too, which keeps its backlog and delivers nothing. `timeout_of` finds the request
    /// timeout of the application at a URL.
    pub(super) fn subscription(
        &self,
        timeout_of: impl FnOnce(&str) -> Option<Duration>,
    ) -> Subscription {
        let object = self.object;
        let delivery = self
            .options
            .spec
            .delivery
            .as_deref()
            .cloned()
            .unwrap_or_default();
        let timeout = object
            .controls
            .timeout
            .or(self.options.has_timeout.then_some(delivery.timeout));
        let timeout = timeout.or_else(|| timeout_of(&url(&self.destination)?));
        let is_resolving = matches!(self.dead_letter_sink, Some(Err(Verdict::NotYet(..))));
        let retention = match self.broker.filter(|broker| broker.problem.is_none()) {
            Some(broker) => BrokerSettings::read(&broker.metadata).0.retention,
            None if self.kind == Kind::PingSource => BrokerSettings::default().retention,
            // The default could expire events that the Broker would have kept.
            None => RETENTION_MAX,
        };
        Subscription {
            uid: object.uid().to_owned(),
            broker: object.spec.broker.clone(),
            filter: filter(&object.spec.filter),
            subscriber: url(&self.destination)
                .filter(|_| object.problem.is_none() && !is_resolving),
            delivery: DeliveryPolicy {
                retries: object.controls.retries.unwrap_or(delivery.retries),
                backoff_delay: delivery.backoff_delay,
                is_exponential: delivery.is_exponential,
                timeout: timeout.unwrap_or(delivery.timeout),
                dead_letter_sink: url(&self.dead_letter_sink),
            },
            retention,
        }
    }

    /// `None` if the stored status should stay. `queue` is `None` until the dispatcher has the subscription.
    pub(super) fn status(
        &self,
        availability: Option<Result<(), String>>,
        queue: Option<Queue>,
        now: &Time,
    ) -> Option<Status> {
        let (kind, object, before) = (self.kind, self.object, &self.object.status);
        let is_starting = availability.is_none();
        let dispatcher = match (&object.problem, availability) {
            (Some(problem), _) => Verdict::no("InvalidSpec", problem),
            (_, Some(Err(why))) => Verdict::no("StorageUnavailable", why),
            (_, Some(Ok(()))) if kind == Kind::Broker || queue.is_some() => Verdict::Yes,
            _ => Verdict::not_yet("Starting", "the dispatcher is loading its configuration"),
        };
        let verdict = |resolved: &Option<Resolved>| match resolved {
            Some(Err(verdict)) => verdict.clone(),
            _ => Verdict::Yes,
        };
        let sink = ("DeadLetterSinkResolved", verdict(&self.dead_letter_sink));
        let destination = match self.destination {
            None => Verdict::no("InvalidSpec", "the destination is invalid"),
            _ => verdict(&self.destination),
        };
        let mut status = Status {
            observed_generation: object.metadata.generation.unwrap_or_default(),
            dead_letter_sink_uri: url(&self.dead_letter_sink),
            queue: queue.or_else(|| before.queue.clone()),
            ..Status::default()
        };
        let conditions = match kind {
            Kind::Broker => {
                let address = Address {
                    name: "http".to_owned(),
                    url: broker_url(&ObjectKey::of(&object.metadata)),
                };
                (status.address, status.addresses) = (Some(address.clone()), Some(vec![address]));
                vec![
                    ("IngressReady", dispatcher),
                    ("Addressable", Verdict::Yes),
                    sink,
                ]
            }
            Kind::Trigger => {
                status.subscriber_uri = Some(url(&self.destination).unwrap_or_default());
                let (subscription, broker) =
                    (("SubscriptionReady", dispatcher), self.broker_verdict());
                vec![
                    subscription,
                    ("BrokerReady", broker),
                    ("SubscriberResolved", destination),
                    sink,
                ]
            }
            Kind::PingSource => {
                status.sink_uri = url(&self.destination);
                vec![("Deployed", dispatcher), ("SinkProvided", destination)]
            }
        };
        status.conditions = sum_up(&before.conditions, &conditions, &[], now);
        // An unknown state ends within moments. Writing it would change every object twice at each leader change.
        let is_unknown = matches!(
            Verdict::of(&status.conditions, READY, ""),
            Verdict::NotYet(..)
        );
        let is_new = before.observed_generation != status.observed_generation;
        (!is_unknown || (is_starting && is_new)).then_some(status)
    }

    fn broker_verdict(&self) -> Verdict {
        let name = self.object.spec.broker.as_deref().unwrap_or_default();
        match self.broker {
            None => Verdict::no(
                "BrokerDoesNotExist",
                format!("Broker {name:?} does not exist"),
            ),
            Some(broker) if is_ready(&broker.status.conditions) => Verdict::Yes,
            Some(_) => Verdict::no("BrokerNotReady", format!("Broker {name:?} is not ready")),
        }
    }
}

fn url(resolved: &Option<Resolved>) -> Option<String> {
    resolved.clone()?.ok()
}

fn filter(from: &eventing::Filter) -> Filter {
    use eventing::Filter as Spec;
    match from {
        Spec::Exact(name, text) => Filter::Exact(name.clone(), text.clone()),
        Spec::Prefix(name, text) => Filter::Prefix(name.clone(), text.clone()),
        Spec::Suffix(name, text) => Filter::Suffix(name.clone(), text.clone()),
        Spec::All(all) => Filter::All(all.iter().map(filter).collect()),
        Spec::Any(any) => Filter::Any(any.iter().map(filter).collect()),
        Spec::Not(one) => Filter::Not(Box::new(filter(one))),
    }
}

/// The limit on stored events. A quota with scopes applies only to pods.
pub(super) fn quota_bytes(quota: &ResourceQuota) -> Option<u64> {
    let spec = quota.spec.as_ref()?;
    let has_scopes = spec.scopes.iter().flatten().next().is_some() || spec.scope_selector.is_some();
    let hard = spec.hard.as_ref().filter(|_| !has_scopes)?;
    let bytes = euston_api::quantity::parse_value(hard.get(QUOTA_BYTES)?)?;
    Some(u64::try_from(bytes).unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    const NOW: Time = Time(jiff::Timestamp::UNIX_EPOCH);

    fn object(kind: Kind, spec: Value, status: Value) -> Object {
        let metadata = json!({"namespace": "team", "name": "a", "uid": "1", "generation": 1});
        let object = json!({"metadata": metadata, "spec": spec, "status": status});
        Object::decode(kind, &object.to_string()).unwrap()
    }

    fn ready() -> Value {
        json!({"observedGeneration": 1, "conditions": [{"type": "Ready", "status": "True"}]})
    }

    fn trigger(more: Value, status: Value) -> Object {
        let mut spec = json!({"broker": "a", "subscriber": {"uri": "http://subscriber"}});
        spec.as_object_mut()
            .unwrap()
            .extend(more.as_object().unwrap().clone());
        object(Kind::Trigger, spec, status)
    }

    fn plan<'a>(trigger: &'a Object, broker: Option<&'a Object>) -> Plan<'a> {
        Plan::new(Kind::Trigger, trigger, broker, |_, destination| {
            destination
                .url(None)
                .ok_or(Verdict::no("AddressNotFound", ""))
        })
    }

    #[test]
    fn any_delivery_option_of_a_trigger_replaces_all_of_the_broker() {
        let delivery = json!({"retry": 3, "deadLetterSink": {"uri": "http://sink"}});
        let broker = object(Kind::Broker, json!({"delivery": delivery}), ready());
        for (delivery, broker, retries, sink) in [
            (json!({}), Some(&broker), 3, Some("http://sink")),
            (json!({"timeout": "PT1S"}), Some(&broker), 0, None),
            (json!({}), None, 10, None),
        ] {
            let trigger = trigger(json!({"delivery": delivery}), Value::Null);
            let policy = plan(&trigger, broker).subscription(|_| None).delivery;
            assert_eq!(
                (policy.retries, policy.dead_letter_sink.as_deref()),
                (retries, sink)
            );
        }
    }

    #[test]
    fn annotations_override_single_options_and_the_timeout_defaults_to_that_of_the_application() {
        let seconds = Duration::from_secs;
        for (own, of_broker, of_application, expect) in [
            (Some(5), Some("PT7S"), Some(600), 5),
            (None, Some("PT60S"), Some(600), 60),
            (None, None, Some(600), 600),
            (None, None, None, 60),
        ] {
            let delivery = json!({"timeout": of_broker, "format": "json", "deadLetterSink": {"uri": "http://sink"}});
            let broker = object(Kind::Broker, json!({"delivery": delivery}), ready());
            let mut trigger = trigger(json!({}), Value::Null);
            (trigger.controls.timeout, trigger.controls.retries) = (own.map(seconds), Some(4));
            let plan = plan(&trigger, Some(&broker));
            let policy = plan.subscription(|_| of_application.map(seconds)).delivery;
            assert_eq!((policy.timeout, policy.retries), (seconds(expect), 4));
            assert!(policy.dead_letter_sink.is_some() && plan.controls().is_structured);
        }
    }

    #[test]
    fn an_invalid_trigger_or_a_missing_broker_loses_no_events() {
        let invalid = trigger(json!({"delivery": {"retry": "many"}}), json!("garbage"));
        let subscription = plan(&invalid, None).subscription(|_| None);
        assert_eq!(
            (subscription.uid.as_str(), subscription.subscriber),
            ("1", None)
        );
        assert_eq!(subscription.retention, Duration::from_secs(90 * 24 * 3600));
    }

    #[test]
    fn a_trigger_is_ready_only_with_its_broker_its_destinations_and_its_queue() {
        let broker = object(Kind::Broker, Value::Null, ready());
        let new_broker = object(Kind::Broker, Value::Null, Value::Null);
        let missing = json!({"ref": {"apiVersion": "v1", "kind": "Service", "name": "missing"}});
        let (up, down) = (Some(Ok(())), Some(Err("no quorum".to_owned())));
        let reason = |more: Value, broker, availability: &Option<_>, has_queue: bool| {
            let trigger = trigger(more, Value::Null);
            let queue = has_queue.then(Queue::default);
            let status = plan(&trigger, broker).status(availability.clone(), queue, &NOW);
            status.map(|status| match Verdict::of(&status.conditions, READY, "") {
                Verdict::Yes => "True".to_owned(),
                Verdict::No(reason, _) | Verdict::NotYet(reason, _) => reason,
            })
        };
        for (more, broker, availability, expect) in [
            (json!({}), Some(&broker), &up, "True"),
            (json!({}), None, &up, "BrokerDoesNotExist"),
            (json!({}), Some(&new_broker), &up, "BrokerNotReady"),
            (json!({}), Some(&broker), &down, "StorageUnavailable"),
            (json!({}), Some(&broker), &None, "Starting"),
            (
                json!({"subscriber": missing}),
                Some(&broker),
                &up,
                "AddressNotFound",
            ),
            (
                json!({"delivery": {"deadLetterSink": missing}}),
                Some(&broker),
                &up,
                "AddressNotFound",
            ),
            (
                json!({"filters": [{"cesql": "true"}]}),
                Some(&broker),
                &up,
                "InvalidSpec",
            ),
        ] {
            assert_eq!(reason(more, broker, availability, true).unwrap(), expect);
        }
        assert_eq!(reason(json!({}), Some(&broker), &up, false), None);
    }

    #[test]
    fn a_new_leader_keeps_the_status_while_it_loads() {
        let (trigger, broker) = (
            trigger(json!({}), ready()),
            object(Kind::Broker, Value::Null, ready()),
        );
        assert_eq!(plan(&trigger, Some(&broker)).status(None, None, &NOW), None);
    }
}
