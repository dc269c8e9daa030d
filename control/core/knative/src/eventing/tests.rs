use std::path::Path;
use std::time::Duration;

use jiff::Timestamp;
use rand_xoshiro::Xoshiro256PlusPlus;
use rand_xoshiro::rand_core::{RngCore, SeedableRng};
use serde_json::{Value, json};

use super::Kind::{Broker, PingSource, Trigger};
use super::{
    BrokerSettings, Controls, Filter, Kind, Schedule, Spec, apply_defaults, fuzz, validate_update,
};

fn service() -> Value {
    json!({"apiVersion": "v1", "kind": "Service", "name": "shop"})
}

/// A valid spec with these fields added or replaced.
fn spec(kind: Kind, fields: &Value) -> Value {
    let mut spec = match kind {
        Broker => json!({}),
        Trigger => json!({"broker": "default", "subscriber": {"ref": service()}}),
        PingSource => json!({"sink": {"ref": service()}}),
    };
    for (name, value) in fields.as_object().unwrap() {
        spec[name] = value.clone();
    }
    spec
}

fn read(kind: Kind, fields: Value) -> Spec {
    let (spec, report) = Spec::read(kind, &json!({"spec": spec(kind, &fields)}));
    assert!(report.errors.is_empty(), "{:?}", report.errors);
    spec
}

fn nested(depth: usize) -> Value {
    (1..depth).fold(
        json!({"exact": {"type": "a"}}),
        |inner, _| json!({"not": inner}),
    )
}

#[test]
fn an_invalid_field_is_reported_once_with_its_path() {
    let many = vec![json!({"exact": {"type": "a"}}); 101];
    let relative = |uri: &str| json!({"subscriber": {"ref": service(), "uri": uri}});
    let path_in_version = json!({"ref": {"apiVersion": "a/../b", "kind": "Service", "name": "a"}});
    #[rustfmt::skip]
    let cases = [
        (Trigger, json!({"broker": null}), "spec.broker: Required value"),
        (Trigger, json!({"brokerRef": service()}), "spec.brokerRef: Forbidden"),
        (Trigger, json!({"subscriber": {}}), "spec.subscriber: Required value"),
        (Trigger, json!({"subscriber": {"uri": "/a"}}), "spec.subscriber.uri: Invalid value: must be an absolute"),
        (Trigger, json!({"subscriber": {"uri": "file:///a"}}), "spec.subscriber.uri"),
        (Trigger, json!({"subscriber": {"uri": "http://user:secret@a"}}), "spec.subscriber.uri"),
        (Trigger, relative("http://a"), "spec.subscriber.uri: Invalid value: must be relative"),
        (Trigger, json!({"subscriber": {"ref": {"apiVersion": "v1", "name": "a"}}}), "spec.subscriber.ref.kind: Required"),
        (Trigger, json!({"subscriber": path_in_version}), "spec.subscriber.ref.apiVersion"),
        (Trigger, json!({"filter": {"attributes": {"Type": "a"}}}), "spec.filter.attributes[Type]"),
        (Trigger, json!({"filters": [{"any": [{"cesql": "true"}]}]}), "spec.filters[0].any[0].cesql: Forbidden"),
        (Trigger, json!({"filters": [{"exact": {"a": "a"}, "prefix": {"a": "a"}}]}), "spec.filters[0]: Invalid value: must have exactly one"),
        (Trigger, json!({"filters": [{"prefix": {"type": ""}}]}), "spec.filters[0].prefix[type]: Required"),
        (Trigger, json!({"filters": [{"exact": {"count": 1}}]}), "spec.filters[0].exact[count]"),
        (Trigger, json!({"filters": [nested(9)]}), "spec.filters[0].not.not.not.not.not.not.not.not: "),
        (Trigger, json!({"filters": many}), "spec.filters: Invalid value: must have at most 200"),
        (Broker, json!({"delivery": {"retry": -1}}), "spec.delivery.retry"),
        (Broker, json!({"delivery": {"retry": 10_001}}), "spec.delivery.retry"),
        (Broker, json!({"delivery": {"backoffPolicy": "random"}}), "spec.delivery.backoffPolicy: Unsupported"),
        (Broker, json!({"delivery": {"backoffDelay": "5s"}}), "spec.delivery.backoffDelay"),
        (Broker, json!({"delivery": {"backoffDelay": "-PT1S"}}), "spec.delivery.backoffDelay"),
        (Broker, json!({"delivery": {"timeout": "PT0S"}}), "spec.delivery.timeout"),
        (Broker, json!({"delivery": {"timeout": "P1Y"}}), "spec.delivery.timeout"),
        (Broker, json!({"delivery": {"deadLetterSink": {"uri": "a"}}}), "spec.delivery.deadLetterSink.uri"),
        (PingSource, json!({"schedule": "@every 1m"}), "spec.schedule"),
        (PingSource, json!({"schedule": "60 * * * * *"}), "spec.schedule"),
        (PingSource, json!({"schedule": "0 0 31 2 *"}), "spec.schedule"),
        (PingSource, json!({"schedule": ", * * * *"}), "spec.schedule"),
        (PingSource, json!({"timezone": "Mars/Olympus"}), "spec.timezone"),
        (PingSource, json!({"data": "a", "dataBase64": "YQ=="}), "spec.dataBase64"),
        (PingSource, json!({"dataBase64": "?"}), "spec.dataBase64"),
        (PingSource, json!({"contentType": "application/json", "data": "{"}), "spec.data"),
        (PingSource, json!({"contentType": "text/plain\nx: y"}), "spec.contentType"),
        (PingSource, json!({"ceOverrides": {"extensions": {"id": "a"}}}), "spec.ceOverrides.extensions[id]"),
    ];
    for (kind, fields, expect) in cases {
        let (_, report) = Spec::read(kind, &json!({"spec": spec(kind, &fields)}));
        let errors = Vec::from_iter(report.errors.iter().map(ToString::to_string));
        assert!(
            errors.len() == 1 && errors[0].starts_with(expect),
            "{fields}: {errors:?}"
        );
    }
    read(Trigger, json!({"filters": [nested(8)]}));
}

#[test]
fn settings_without_an_effect_cause_warnings() {
    let annotations =
        json!({"eventing.knative.dev/broker.class": "Kafka", "eventing.knative.dev/creator": "a"});
    let config = json!({"apiVersion": "v1", "kind": "ConfigMap", "name": "a"});
    let spec = json!({"config": config, "delivery": {"format": "xml"}});
    let (_, report) = Spec::read(
        Broker,
        &json!({"metadata": {"annotations": annotations}, "spec": spec}),
    );
    let paths = Vec::from_iter(
        report
            .warnings
            .iter()
            .filter_map(|text| text.split(':').next()),
    );
    let class = "metadata.annotations[eventing.knative.dev/broker.class]";
    assert_eq!(paths, [class, "spec.config", "spec.delivery.format"]);
    assert!(report.errors.is_empty());
}

#[test]
fn an_empty_value_requires_the_attribute_and_filters_replace_filter() {
    let filter = json!({"attributes": {"region": ""}});
    let present = Filter::Prefix("region".into(), String::new());
    assert_eq!(read(Trigger, json!({"filter": filter})).filter, present);
    let not = Filter::Not(Box::new(Filter::Exact("type".into(), "a".into())));
    let both = json!({"filter": filter, "filters": [nested(2)]});
    assert_eq!(read(Trigger, both).filter, Filter::All(vec![not]));
    assert_eq!(read(Trigger, json!({})).filter, Filter::All(Vec::new()));
}

#[test]
fn a_uri_is_absolute_or_relative_to_the_address() {
    for (uri, address, expect) in [
        ("http://shop.team", None, "http://shop.team"),
        ("https://shop/a b?c#d", None, "https://shop/a%20b?c"),
        ("", Some("http://shop"), "http://shop"),
        ("/update", Some("http://shop/a/b"), "http://shop/update"),
        ("c?d", Some("http://shop/a/b"), "http://shop/a/c?d"),
    ] {
        let subscriber = json!({"ref": address.map(|_| service()), "uri": uri});
        let destination = read(Trigger, json!({"subscriber": subscriber})).destination;
        assert_eq!(destination.unwrap().url(address).unwrap(), expect);
    }
}

#[test]
fn durations_follow_iso_8601() {
    for (text, millis) in [
        ("PT0.2S", 200),
        ("PT1M30S", 90_000),
        ("P1D", 86_400_000),
        ("PT0S", 0),
    ] {
        let delivery = read(Broker, json!({"delivery": {"backoffDelay": text}})).delivery;
        assert_eq!(
            delivery.unwrap().backoff_delay,
            Duration::from_millis(millis)
        );
    }
}

#[test]
fn the_annotations_of_a_broker_are_read_and_bounded() {
    let read = |annotations: Value| {
        BrokerSettings::read(&serde_json::from_value(json!({"annotations": annotations})).unwrap())
    };
    let (settings, _) = read(json!({
        "euston.dev/allowed-namespaces": "a, b", "euston.dev/max-event-size": "1Mi",
        "euston.dev/max-backlog-size": "2Gi", "euston.dev/retention": "1h",
    }));
    let expect = BrokerSettings {
        allowed_namespaces: vec!["a".into(), "b".into()],
        event_bytes_max: 1 << 20,
        backlog_bytes_max: 2 << 30,
        retention: Duration::from_secs(3600),
    };
    assert_eq!(settings, expect);
    let (settings, report) = read(json!({
        "euston.dev/allowed-namespaces": "a b", "euston.dev/max-event-size": "2Mi",
        "euston.dev/max-backlog-size": "-1", "euston.dev/retention": "7d",
    }));
    assert_eq!(
        (settings, report.errors.len()),
        (BrokerSettings::default(), 4)
    );
}

#[test]
fn a_class_is_defaulted_and_then_immutable_like_config_and_broker() {
    let with_defaults = |old: Option<&_>| {
        let mut meta = Default::default();
        apply_defaults(Broker, &mut meta, &Value::Null, old);
        json!({"metadata": meta})
    };
    let key = "eventing.knative.dev/broker.class";
    let (default, kafka) = (
        with_defaults(None),
        json!({"metadata": {"annotations": {key: "Kafka"}}}),
    );
    assert_eq!(
        default["metadata"]["annotations"][key],
        "MTChannelBasedBroker"
    );
    let old = serde_json::from_value(kafka["metadata"].clone()).unwrap();
    assert_eq!(with_defaults(Some(&old)), kafka);
    for (kind, new, old, errors) in [
        (Broker, default, kafka, 1),
        (Broker, json!({"spec": {"config": service()}}), json!({}), 1),
        (
            Broker,
            json!({"spec": {"delivery": {"retry": 1}}}),
            json!({}),
            0,
        ),
        (
            Trigger,
            json!({"spec": {"broker": "a"}}),
            json!({"spec": {"broker": "b"}}),
            1,
        ),
    ] {
        assert_eq!(validate_update(kind, &new, &old).len(), errors, "{new}");
    }
}

#[test]
fn a_schedule_may_have_seconds_a_descriptor_and_a_time_zone() {
    let after: Timestamp = "2026-06-01T10:00:20Z".parse().unwrap();
    for (text, zone, expect) in [
        ("* * * * *", None, "2026-06-01T10:01:00Z"),
        ("*/20 * * * * *", None, "2026-06-01T10:00:40Z"),
        ("5 0 10 * * ?", None, "2026-06-02T10:00:05Z"),
        ("@daily", Some("Europe/Berlin"), "2026-06-01T22:00:00Z"),
        (
            "CRON_TZ=Asia/Kolkata 30 0 * * * *",
            None,
            "2026-06-01T10:30:30Z",
        ),
    ] {
        let next = Schedule::parse(text, zone).unwrap().next(after.as_second());
        assert_eq!(
            Timestamp::from_second(next.unwrap()).unwrap().to_string(),
            expect,
            "{text}"
        );
    }
}

#[test]
fn a_daily_time_that_a_clock_change_skips_or_repeats_causes_a_warning() {
    for (schedule, zone, expect) in [
        (
            "0 2 * * *",
            "Europe/Berlin",
            &["02:00 does not fire", "02:00 fires twice"][..],
        ),
        ("30 1 * * *", "America/New_York", &["01:30 fires twice"]),
        ("59 2 * * sun", "America/New_York", &["02:59 does not fire"]),
        ("0 3 * * *", "Europe/Berlin", &[]),
        ("0 2 * * mon", "Europe/Berlin", &[]),
        ("0 * * * *", "Europe/Berlin", &[]),
        ("0 2 * * *", "Asia/Tokyo", &[]),
    ] {
        let spec = spec(PingSource, &json!({"schedule": schedule, "timezone": zone}));
        let warnings = Spec::read(PingSource, &json!({"spec": spec})).1.warnings;
        assert_eq!(warnings.len(), expect.len(), "{schedule}: {warnings:?}");
        for (warning, expect) in warnings.iter().zip(expect) {
            assert!(warning.contains(expect), "{warning}");
        }
    }
}

#[test]
fn controls_are_validated_and_have_no_effect_on_a_broker() {
    let read = |kind, name: &str, value: &str| {
        let meta = json!({"annotations": {format!("euston.dev/{name}"): value}});
        Controls::read(kind, &serde_json::from_value(meta).unwrap())
    };
    for (name, valid, invalid) in [
        ("concurrency", "1", "0"),
        ("rate-limit", "2/s", "0/s"),
        ("rate-limit", "1/h", "2"),
        ("delivery-timeout", "24h", "0s"),
        ("delivery-retries", "0", "-1"),
        ("delivery-format", "json", "xml"),
        ("overlap", "skip", "never"),
        ("paused", "true", "yes"),
        ("draining", "true", ""),
        ("replaces", "a, b", "a/b"),
    ] {
        assert_ne!(
            read(PingSource, name, valid).0,
            Controls::default(),
            "{name}"
        );
        assert_eq!(read(PingSource, name, invalid).1.errors.len(), 1, "{name}");
        assert_eq!(read(Broker, name, valid).1.warnings.len(), 1, "{name}");
    }
    let interval = read(Trigger, "rate-limit", "30/m").0.interval;
    assert_eq!(interval, Some(Duration::from_secs(2)));
}

fn seeds() -> [Value; 2] {
    let sink = json!({"ref": service(), "uri": "/a"});
    let delivery =
        json!({"retry": 1, "timeout": "PT1S", "backoffPolicy": "linear", "deadLetterSink": sink});
    let filters = json!([{"any": [nested(2), {"suffix": {"source": "a"}}]}]);
    let ping = json!({
        "schedule": "*/5 1 2 * jan mon", "timezone": "Europe/Berlin", "dataBase64": "e30=",
        "contentType": "application/json", "ceOverrides": {"extensions": {"a": "b"}}, "sink": sink,
    });
    [
        spec(Trigger, &json!({"filters": filters, "delivery": delivery})),
        ping,
    ]
}

#[test]
fn the_corpus_passes() {
    let corpus = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../fuzz/corpus");
    let seeds = seeds().map(|seed| ("eventing_spec", seed.to_string().into_bytes()));
    fuzz_support::replay(&corpus, fuzz::TARGETS, &seeds);
}

#[test]
fn the_invariants_hold_with_any_value_replaced() {
    let values = json!([null, "", "é\n", "//", "http://a", "* * * * * *", "P1W", -1, 1e30, true, [], [[]], {}, {"a": {}}]);
    let values = values.as_array().unwrap();
    let mut random = Xoshiro256PlusPlus::seed_from_u64(1);
    let mut below = |count: usize| random.next_u32() as usize % count;
    for mut spec in seeds().into_iter().cycle().take(2000) {
        let mut place = &mut spec;
        while below(5) > 0 && (place.is_object() || place.is_array()) {
            place = match place {
                Value::Object(fields) => {
                    let index = below(fields.len());
                    fields.values_mut().nth(index).unwrap()
                }
                list => &mut list[0],
            };
        }
        *place = values[below(values.len())].clone();
        fuzz::eventing_spec(spec.to_string().as_bytes());
    }
}
