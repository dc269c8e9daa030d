//! The exact semantics of WATCH: start revision, events and termination.

use euston_apiserver::{ApiServer, Config, MASTERS};
use euston_tests::control_plane::ControlPlane;
use euston_tests::samples::sample;
use euston_tests::wait::PATIENCE;
use euston_tls::ServeLimits;
use futures::future::join_all;
use futures::{StreamExt, TryStreamExt};
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use kube::api::{Api, WatchEvent, WatchParams};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::protocol::Role;
use tokio_util::sync::CancellationToken;

use crate::abuse::Served;
use crate::raw;

const MAPS: &str = "/api/v1/namespaces/default/configmaps";
const JSON: &str = "application/json";
const TABLE: &str = "application/json;as=Table;v=v1;g=meta.k8s.io,application/json";
const PARTIAL: &str = "application/json;as=PartialObjectMetadata;v=v1;g=meta.k8s.io";

async fn make(plane: &ControlPlane, name: &str) -> u64 {
    let made = raw::json(&plane.client, "POST", MAPS, &sample("ConfigMap", name)).await;
    assert_eq!(made.status, 201, "{made:?}");
    let version = made.body["metadata"]["resourceVersion"].as_str().unwrap();
    version.parse().unwrap()
}

/// `+a` for ADDED of a, `.` for a bookmark, `!` for the one that ends the initial events.
fn shown(events: &[Value]) -> String {
    let show = |event: &Value| {
        let meta = &event["object"]["metadata"];
        let name = meta["name"].as_str().unwrap_or("?");
        match event["type"].as_str().unwrap() {
            "ADDED" => format!("+{name}"),
            "MODIFIED" => format!("~{name}"),
            "DELETED" => format!("-{name}"),
            "BOOKMARK" if meta["annotations"]["k8s.io/initial-events-end"] == "true" => "!".into(),
            "BOOKMARK" => ".".into(),
            "ERROR" => format!("E{}", event["object"]["code"]),
            other => panic!("{other}"),
        }
    };
    events.iter().map(show).collect::<Vec<_>>().join(" ")
}

#[tokio::test]
async fn a_watch_begins_where_it_is_asked_to() {
    let plane = ControlPlane::start().await;
    let a = make(&plane, "a").await;
    let b = make(&plane, "b").await;
    let initial =
        |word: &str| format!("sendInitialEvents={word}&resourceVersionMatch=NotOlderThan");
    let marks = "allowWatchBookmarks=true";
    let cases = [
        (String::new(), "+a +b"),
        ("resourceVersion=0".into(), "+a +b"),
        (format!("resourceVersion={a}"), "+b"),
        (format!("resourceVersion={b}"), ""),
        // This watch is too short for periodic bookmarks, so it gets one at its end.
        (format!("resourceVersion={b}&{marks}"), "."),
        (marks.into(), "+a +b ."),
        (initial("true"), "+a +b"),
        (format!("{}&{marks}", initial("true")), "+a +b ! ."),
        (
            format!("{}&{marks}&resourceVersion=0", initial("true")),
            "+a +b ! .",
        ),
        (
            format!("{}&{marks}&resourceVersion={a}", initial("true")),
            "+a +b ! .",
        ),
        (initial("false"), ""),
        (format!("{}&resourceVersion=0", initial("false")), ""),
        (format!("{}&resourceVersion={a}", initial("false")), "+b"),
        ("fieldSelector=metadata.name=b".into(), "+b"),
        (
            format!("{}&{marks}&fieldSelector=metadata.name=x", initial("true")),
            "! .",
        ),
    ];
    let client = &plane.client;
    join_all(cases.iter().map(|(query, expect)| async move {
        let path = format!("{MAPS}?watch=1&timeoutSeconds=1&{query}");
        let events = raw::events(client, &path, JSON).await;
        assert_eq!(shown(&events), *expect, "{query}");
        for mark in events.iter().filter(|e| e["type"] == "BOOKMARK") {
            assert_eq!(mark["object"]["kind"], "ConfigMap", "{query}");
            let version = mark["object"]["metadata"]["resourceVersion"]
                .as_str()
                .unwrap();
            assert!(version.parse::<u64>().unwrap() >= b, "{query}: {mark}");
        }
    }))
    .await;
    // The legacy watch paths, and a negative timeout.
    for path in [
        "/api/v1/watch/namespaces/default/configmaps?timeoutSeconds=1".to_owned(),
        format!("{MAPS}?watch&timeoutSeconds=-1"),
    ] {
        assert_eq!(
            shown(&raw::events(&plane.client, &path, JSON).await),
            "+a +b",
            "{path}"
        );
    }
}

#[tokio::test]
async fn what_cannot_be_watched_is_refused_with_its_cause() {
    let plane = ControlPlane::start().await;
    let cases = [
        (
            "sendInitialEvents=true",
            422,
            "requires setting resourceVersionMatch to NotOlderThan",
        ),
        (
            "sendInitialEvents=true&resourceVersionMatch=Exact",
            422,
            "Unsupported value: \"Exact\"",
        ),
        (
            "resourceVersionMatch=NotOlderThan",
            422,
            "forbidden for watch unless sendInitialEvents",
        ),
        ("resourceVersion=x", 400, "resourceVersion"),
        ("timeoutSeconds=x", 400, "timeoutSeconds"),
        (
            "resourceVersion=99999999&sendInitialEvents=true&resourceVersionMatch=NotOlderThan&allowWatchBookmarks=true",
            504,
            "Too large resource version",
        ),
    ];
    for (query, code, says) in cases {
        let got = raw::get(&plane.client, &format!("{MAPS}?watch=true&{query}")).await;
        assert_eq!(got.status, code, "{query}: {got:?}");
        assert!(got.message().contains(says), "{query}: {got:?}");
        if code == 504 {
            assert_eq!(
                got.body["details"]["causes"][0]["reason"],
                "ResourceVersionTooLarge"
            );
            assert_eq!(got.body["details"]["retryAfterSeconds"], 1);
        }
    }
}

#[tokio::test]
async fn a_watch_from_a_future_version_is_told_to_list_again() {
    let plane = ControlPlane::start().await;
    let path = format!("{MAPS}?watch=true&timeoutSeconds=9&resourceVersion=99999999");
    assert_eq!(
        shown(&raw::events(&plane.client, &path, JSON).await),
        "E410"
    );
}

#[tokio::test]
async fn a_version_that_is_forgotten_is_an_error_in_the_stream() {
    let plane = ControlPlane::start().await;
    let a = make(&plane, "a").await;
    make(&plane, "b").await;
    // A server that starts now remembers nothing of before.
    let dir = tempfile::tempdir().unwrap();
    let shutdown = CancellationToken::new();
    let second = ApiServer::start(Config {
        store: plane.store.clone(),
        images: euston_images::Registry::open(dir.path()).unwrap(),
        node_client: None,
        front_proxy: None,
        advertise: None,
        shutdown: shutdown.clone(),
    })
    .await
    .unwrap();
    let client = second.client("test-admin", &[MASTERS]);
    for accept in [JSON, TABLE, PARTIAL] {
        let path = format!("{MAPS}?watch=true&timeoutSeconds=9&resourceVersion={a}");
        let events = raw::events(&client, &path, accept).await;
        assert_eq!(shown(&events), "E410", "{accept}");
        let status = &events[0]["object"];
        assert_eq!(
            (&status["kind"], &status["reason"]),
            (&json!("Status"), &json!("Expired"))
        );
        let message = status["message"].as_str().unwrap();
        assert!(message.contains("too old resource version"), "{message}");
    }
    shutdown.cancel();
}

#[tokio::test]
async fn every_form_of_event_is_what_kubectl_reads() {
    let plane = ControlPlane::start().await;
    let a = make(&plane, "a").await;
    make(&plane, "b").await;
    raw::send(&plane.client, "DELETE", &format!("{MAPS}/b"), "", "").await;
    let watch = |query: &'static str, accept: &'static str| {
        let client = plane.client.clone();
        async move {
            let path = format!("{MAPS}?watch=true&timeoutSeconds=1&{query}");
            raw::events(&client, &path, accept).await
        }
    };
    let from = format!(
        "{MAPS}?watch=true&timeoutSeconds=1&resourceVersion={}",
        a - 1
    );
    let partial = raw::events(&plane.client, &from, PARTIAL).await;
    assert_eq!(shown(&partial), "+a +b -b");
    let kinds = partial
        .iter()
        .map(|e| e["object"]["kind"].as_str().unwrap());
    assert!(kinds.clone().all(|kind| kind == "PartialObjectMetadata"));
    let version = |event: &Value| {
        let version = event["object"]["metadata"]["resourceVersion"].as_str();
        version.unwrap().parse::<u64>().unwrap()
    };
    assert!(
        version(&partial[1]) < version(&partial[2]),
        "gone at a version of its own"
    );

    let tables = raw::events(&plane.client, &from, TABLE).await;
    assert_eq!(tables.len(), 3);
    for (index, event) in tables.iter().enumerate() {
        let table = &event["object"];
        assert_eq!(table["kind"], "Table", "{event}");
        assert_eq!(table["columnDefinitions"].is_array(), index == 0, "{event}");
        let rows = table["rows"].as_array().unwrap();
        assert_eq!(rows.len(), 1, "{event}");
        assert_eq!(
            rows[0]["object"]["kind"], "PartialObjectMetadata",
            "{event}"
        );
        assert!(table["metadata"]["resourceVersion"].is_string(), "{event}");
    }
    let whole = watch("includeObject=Object", TABLE).await;
    assert_eq!(whole[0]["object"]["rows"][0]["object"]["kind"], "ConfigMap");
    let bare = watch("includeObject=None", TABLE).await;
    assert!(bare[0]["object"]["rows"][0].get("object").is_none());
    let marks = "sendInitialEvents=true&resourceVersionMatch=NotOlderThan&allowWatchBookmarks=true";
    for accept in [TABLE, PARTIAL] {
        let marked = watch(marks, accept).await;
        let mark = &marked[1];
        assert_eq!(mark["type"], "BOOKMARK", "{mark}");
        let object = match accept {
            TABLE => &mark["object"]["rows"][0]["object"],
            _ => &mark["object"],
        };
        let annotations = &object["metadata"]["annotations"];
        assert_eq!(annotations["k8s.io/initial-events-end"], "true", "{mark}");
    }
}

/// More than a watcher takes at a time, and objects larger than that.
#[tokio::test]
async fn many_and_large_objects_come_one_by_one_in_order() {
    let plane = ControlPlane::start().await;
    let names: Vec<String> = (0..100).map(|i| format!("c{i:03}")).collect();
    for name in &names {
        let mut object = sample("ConfigMap", name);
        object["data"] =
            json!({ "text": "x".repeat(if name.ends_with('7') { 100_000 } else { 1 }) });
        let made = raw::json(&plane.client, "POST", MAPS, &object).await;
        assert_eq!(made.status, 201);
    }
    let expect: Vec<String> = names.iter().map(|name| format!("+{name}")).collect();
    let first = raw::get(&plane.client, &format!("{MAPS}?limit=1")).await;
    let version = first.body["items"][0]["metadata"]["resourceVersion"]
        .as_str()
        .unwrap();
    for (from, expect) in [("0", &expect[..]), (version, &expect[1..])] {
        let path = format!("{MAPS}?watch=true&timeoutSeconds=1&resourceVersion={from}");
        let events = raw::events(&plane.client, &path, JSON).await;
        assert_eq!(shown(&events), expect.join(" "), "{from}");
    }
}

/// These watchers use mailboxes, so other changes do not wake them.
#[tokio::test]
async fn watchers_of_a_node_or_a_name_see_what_concerns_them() {
    let plane = ControlPlane::start().await;
    let client = &plane.client;
    let pods: Api<Pod> = Api::default_namespaced(client.clone());
    let cases = [
        ("spec.nodeName=n1", "+a ~a -a"),
        ("spec.nodeName=", "+a -a"),
        ("spec.nodeName=n2", "+b -b"),
        ("metadata.name=b", "+b -b"),
    ];
    let opened = cases.iter().map(|(selector, _)| {
        let pods = pods.clone();
        async move {
            let params = WatchParams::default().fields(selector).disable_bookmarks();
            pods.watch(&params, "0").await.unwrap().boxed()
        }
    });
    let streams = join_all(opened).await;

    let all = "/api/v1/namespaces/default/pods";
    let [a, b, node_of_a] = ["a", "b", "a/binding"].map(|path| format!("{all}/{path}"));
    let mut on_two = sample("Pod", "b");
    on_two["spec"]["nodeName"] = json!("n2");
    let binding = json!({"metadata": {"name": "a"}, "target": {"kind": "Node", "name": "n1"}});
    let label = json!({"metadata": {"labels": {"changed": "yes"}}});
    let at_once = json!({"gracePeriodSeconds": 0});
    for (method, path, body, code) in [
        ("POST", all, &sample("Pod", "a"), 201),
        ("POST", all, &on_two, 201),
        ("POST", &*node_of_a, &binding, 201),
        ("PATCH", &*a, &label, 200),
        ("DELETE", &*b, &at_once, 200),
        ("DELETE", &*a, &at_once, 200),
    ] {
        let done = raw::json(client, method, path, body).await;
        assert_eq!(done.status, code, "{method} {path}: {done:?}");
    }

    for ((selector, expect), mut stream) in cases.into_iter().zip(streams) {
        let mut seen = Vec::new();
        while seen
            .last()
            .is_none_or(|last: &String| !last.starts_with('-'))
        {
            let event = tokio::time::timeout(PATIENCE, stream.try_next()).await;
            let event = event.unwrap_or_else(|_| panic!("{selector}: nothing after {seen:?}"));
            seen.push(match event.unwrap().unwrap() {
                WatchEvent::Added(pod) => format!("+{}", pod.name_any()),
                WatchEvent::Modified(pod) => format!("~{}", pod.name_any()),
                WatchEvent::Deleted(pod) => format!("-{}", pod.name_any()),
                other => panic!("{selector}: {other:?}"),
            });
        }
        assert_eq!(seen.join(" "), expect, "{selector}");
    }
}

/// Requests a WebSocket. Returns the response head in lower case and, after an upgrade, the
/// messages up to and including the close.
async fn over_websocket(served: &Served, path: &str, headers: &str) -> (String, Vec<Message>) {
    let mut stream = served.connect(b"http/1.1").await;
    let request = format!(
        "GET {path} HTTP/1.1\r\nhost: localhost\r\nconnection: Upgrade\r\nupgrade: websocket\r\n{headers}\r\n"
    );
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(stream.read_u8().await.unwrap());
    }
    let head = String::from_utf8(head).unwrap().to_lowercase();
    let mut messages = Vec::new();
    if head.starts_with("http/1.1 101 ") {
        let mut client = WebSocketStream::from_raw_socket(stream, Role::Client, None).await;
        while !messages.last().is_some_and(Message::is_close) {
            messages.push(client.next().await.unwrap().unwrap());
        }
    }
    (head, messages)
}

#[tokio::test]
async fn events_come_in_the_messages_of_a_websocket_if_asked() {
    const SHAKE: &str =
        "sec-websocket-version: 13\r\nsec-websocket-key: dGhlIHNhbXBsZSBub25jZQ==\r\n";
    let served = Served::start(ServeLimits::default()).await;
    let a = make(&served.plane, "a").await;
    let mut large = sample("ConfigMap", "large");
    large["data"] = json!({ "text": "x".repeat(900_000) });
    let made = raw::json(&served.plane.client, "POST", MAPS, &large).await;
    assert_eq!(made.status, 201);
    let ask = async |query: &str, headers: &str| {
        let path = format!("{MAPS}?watch=true&timeoutSeconds=1{query}");
        let asking = over_websocket(&served, &path, headers);
        timeout(PATIENCE, asking).await.expect("the watch ends")
    };

    let named = format!("{SHAKE}sec-websocket-protocol: events, others\r\n");
    let (head, mut messages) = ask("", &named).await;
    assert!(
        head.contains("\r\nsec-websocket-protocol: events\r\n"),
        "{head}"
    );
    let Some(Message::Close(Some(close))) = messages.pop() else {
        panic!("no close with a code");
    };
    assert_eq!(u16::from(close.code), 1000);
    let events: Vec<Value> = messages
        .iter()
        .map(|message| serde_json::from_str(message.to_text().unwrap()).unwrap())
        .collect();
    assert!(messages.iter().all(Message::is_text));
    assert_eq!(shown(&events), "+a +large");

    let protobuf = format!("{SHAKE}accept: application/vnd.kubernetes.protobuf;stream=watch\r\n");
    let (_, messages) = ask(&format!("&resourceVersion={}", a - 1), &protobuf).await;
    assert_eq!(messages.len(), 3);
    for message in &messages[..2] {
        assert!(message.is_binary());
        // The first field of a WatchEvent: no length stands before it.
        assert!(message.clone().into_data().starts_with(b"\x0a\x05ADDED"));
    }

    let (head, _) = ask("", "").await;
    assert!(head.starts_with("http/1.1 400 "), "{head}");
}
