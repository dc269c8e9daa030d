use ::http::{HeaderMap, HeaderName, HeaderValue};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{Rng, SeedableRng};
use serde_json::json;

use super::*;

fn headers(fields: &[(&str, &str)]) -> HeaderMap {
    let field = |(name, value): &(&str, &str)| {
        let value = HeaderValue::from_bytes(value.as_bytes()).unwrap();
        (name.parse::<HeaderName>().unwrap(), value)
    };
    fields.iter().map(field).collect()
}

fn binary(fields: &[(&str, &str)]) -> Result<Event, InvalidEvent> {
    let (mut all, _) = Event::new("1", "/", "t").to_http();
    all.extend(headers(fields));
    Event::from_http(&all, Bytes::new())
}

/// `members` follow the required attributes.
fn structured(members: &str) -> Result<Event, InvalidEvent> {
    let body = format!(r#"{{"specversion":"1.0","id":"1","source":"/","type":"t",{members}}}"#);
    let type_ = [(
        "content-type",
        "Application/CloudEvents+JSON; charset=utf-8",
    )];
    Event::from_http(&headers(&type_), body.into())
}

#[track_caller]
fn assert_refused(result: Result<Event, InvalidEvent>, part: &str) {
    let error = result.unwrap_err().0;
    assert!(error.contains(part), "{error}");
}

#[test]
fn header_values_are_unquoted_and_percent_decoded_once() {
    for (sent, value, delivered) in [
        ("a%20%e2%82%ac%41", "a €A", "a%20%E2%82%ACA"),
        ("%2541", "%41", "%2541"),
        (r#""a \"b\" %41""#, r#"a "b" A"#, "a%20%22b%22%20A"),
        (r#""a" or "b""#, r#""a" or "b""#, "%22a%22%20or%20%22b%22"),
        ("100% é", "100% é", "100%25%20%C3%A9"),
        ("/a?b=c,d+e", "/a?b=c,d+e", "/a?b=c,d+e"),
    ] {
        let event = binary(&[("ce-subject", sent)]).unwrap();
        assert_eq!(event.get("subject"), Some(value));
        assert_eq!(event.to_http().0["ce-subject"], delivered);
    }
}

#[test]
fn invalid_messages_are_refused_with_the_cause() {
    for (name, value, part) in [
        ("ce-specversion", "0.3", "0.3 is not supported"),
        ("ce-id", "", "id must not be empty"),
        ("ce-subject", "%C0%A0", "not UTF-8"),
        ("ce-subject", "a%0Ab", "control characters"),
        ("ce-subject", "%EF%BF%BE", "noncharacters"),
        ("ce-my_name", "a", "lowercase letters and digits"),
        ("ce-data", "a", "reserved"),
        ("content-type", "json", "media type"),
        (
            "content-type",
            "application/cloudevents-batch+json",
            "batches",
        ),
        (
            "content-type",
            "application/cloudevents+avro",
            "only supported event format",
        ),
        (
            "content-type",
            "application/cloudevents+json",
            "not valid JSON",
        ),
    ] {
        assert_refused(binary(&[(name, value)]), part);
    }
    assert_refused(binary(&[("ce-a", "1"), ("ce-a", "2")]), "two values");
    let partial = |fields| Event::from_http(&headers(fields), Bytes::new());
    assert_refused(
        partial(&[("content-type", "text/plain")]),
        "not a CloudEvent",
    );
    assert_refused(partial(&[("ce-specversion", "1.0")]), "id is missing");
    for (members, part) in [
        (r#""subject":1"#, "must be a string"),
        (r#""a":1.5"#, "32-bit integer"),
        (r#""a":2147483648"#, "32-bit integer"),
        (r#""a":{}"#, "32-bit integer"),
        (r#""a":"\udead""#, "must be a string"),
        (r#""camelCase":1"#, "lowercase letters and digits"),
        (r#""data":1,"data_base64":"""#, "exclude each other"),
        (r#""data_base64":"a""#, "Base64"),
        (
            r#""datacontenttype":"application/cloudevents+json""#,
            "event format",
        ),
    ] {
        assert_refused(structured(members), part);
    }
}

#[test]
fn time_is_an_rfc_3339_timestamp() {
    for (time, is_valid) in [
        ("2026-01-31T12:00:00Z", true),
        ("2024-02-29t23:59:60.0123456789012z", true),
        ("2026-01-31T12:00:00.5-23:59", true),
        ("2026-02-29T12:00:00Z", false),
        ("2026-01-31T24:00:00Z", false),
        ("2026-01-31T12:00:00", false),
        ("2026-01-31T12:00:00.Z", false),
        ("2026-01-31T12:00:00+0100", false),
        ("2026-01-31T12:00:00+24:00", false),
        ("2026-01-31 12:00:00Z", false),
        ("2026-01-31T12:00:0éZ", false),
    ] {
        assert_eq!(binary(&[("ce-time", time)]).is_ok(), is_valid, "{time}");
    }
}

#[test]
fn structured_data_becomes_the_body_of_binary_mode() {
    const JSON: Option<&str> = Some("application/json");
    for (members, type_, data) in [
        (
            r#""data": {"b": 1.0,  "a":1e400} "#,
            JSON,
            &br#"{"b": 1.0,  "a":1e400}"#[..],
        ),
        (r#""data":"{}""#, JSON, br#""{}""#),
        (r#""data":null"#, JSON, b"null"),
        (
            r#""datacontenttype":"a/b+json; v=1","data":"a""#,
            Some("a/b+json; v=1"),
            br#""a""#,
        ),
        (
            r#""datacontenttype":"text/plain","data":"a\n""#,
            Some("text/plain"),
            b"a\n",
        ),
        (
            r#""datacontenttype":"text/plain","data":null"#,
            Some("text/plain"),
            b"",
        ),
        (r#""data":null,"data_base64":"AP8=""#, None, b"\0\xff"),
        (r#""subject":null"#, None, b""),
    ] {
        let (headers, body) = structured(members).unwrap().to_http();
        let found = headers.get("content-type").map(|one| one.to_str().unwrap());
        assert_eq!((found, &*body), (type_, data), "{members}");
        assert!(!headers.contains_key("ce-datacontenttype") && !headers.contains_key("ce-subject"));
    }
    let event = structured(r#""n":-7,"b":false,"data":[1]"#).unwrap();
    let expected = json!({"specversion": "1.0", "id": "1", "source": "/", "type": "t",
        "n": "-7", "b": "false", "datacontenttype": "application/json", "data": [1]});
    assert_eq!(event.to_json(), expected);
}

#[test]
fn a_delivered_event_at_the_limits_can_be_published_again() {
    let mut event = Event::new("1", "/", "t");
    (0..44).for_each(|number| event.set(&format!("a{number}"), "a".repeat(360)));
    event.set("knativebrokerttl", "255");
    event.set("knativeerrordata", "a".repeat(1400));
    assert_eq!(event.validate(), Ok(()));
    event.set("a0", " ".repeat(360));
    assert_refused(
        event.validate().map(|()| Event::default()),
        "the limit is 16384",
    );
    event.set("b", "");
    assert_refused(event.validate().map(|()| Event::default()), "49 attributes");
}

#[test]
fn an_event_keeps_its_own_trace_and_otherwise_takes_the_requests() {
    let request = headers(&[("traceparent", "00-aa-02-01"), ("tracestate", "a=1, b=2")]);
    for (own, parent, state) in [
        (None, "00-aa-02-01", Some("a=1, b=2")),
        (Some("00-aa-01-01"), "00-aa-02-01", Some("a=1, b=2")),
        (Some("00-bb-01-01"), "00-bb-01-01", None),
    ] {
        let mut event = Event::new("1", "/", "t");
        own.into_iter()
            .for_each(|own| event.set("traceparent", own));
        event.continue_trace(&request);
        let (delivered, _) = event.to_http();
        let field = |name| delivered.get(name).map(|one| one.to_str().unwrap());
        assert_eq!(
            [field("traceparent"), field("ce-traceparent")],
            [Some(parent); 2]
        );
        assert_eq!(field("tracestate"), state);
    }
}

#[test]
fn seeded_events_survive_both_modes() {
    let mut random = StdRng::seed_from_u64(1);
    let parts = ["a", " ", "\"", "\\", "%", "41", "é", "😀", ",", "\u{a0}"];
    for _ in 0..1000 {
        let mut event = Event::new("1", "/", "t");
        for name in ["id", "source", "subject", "x1"] {
            let length = random.random_range(1..6);
            let text = (0..length).map(|_| *parts.choose(&mut random).unwrap());
            event.set(name, text.collect::<String>());
        }
        if let Some(type_) = [None, Some("text/plain"), Some("image/png")]
            .choose(&mut random)
            .unwrap()
        {
            event.set("datacontenttype", *type_);
        }
        event.data = (0..random.random_range(0..4))
            .map(|_| random.random::<u8>())
            .collect();
        let (fields, body) = event.to_http();
        assert!(
            fields
                .values()
                .all(|value| value.as_bytes().iter().all(u8::is_ascii_graphic))
        );
        assert_eq!(Event::from_http(&fields, body).unwrap(), event);
        let fields = headers(&[("content-type", "application/cloudevents+json")]);
        let body = event.to_json().to_string().into();
        assert_eq!(Event::from_http(&fields, body).unwrap(), event);
    }
}
