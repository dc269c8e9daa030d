//! Tests the informer against a scripted API: a tower service that serves lists and watches.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use euston_client::{ChangeBatch, Informer, ObjectKey, Selection};
use futures::channel::mpsc;
use futures::{SinkExt, StreamExt};
use http::{Request, Response};
use http_body_util::{BodyExt, Full, StreamBody, combinators::UnsyncBoxBody};
use k8s_openapi::api::core::v1::ConfigMap;
use kube::Client;
use kube::client::Body;
use kube::core::PartialObjectMeta;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

type ScriptedResponse = Response<UnsyncBoxBody<Bytes, io::Error>>;

/// Responds to each list with the next scripted one, and hands out the sender of each watch.
struct Script {
    lists: Mutex<VecDeque<(u16, Value)>>,
    watches: mpsc::UnboundedSender<Watch>,
    requests: Mutex<Vec<String>>,
}

struct Watch {
    lines: mpsc::Sender<Result<http_body::Frame<Bytes>, io::Error>>,
}

impl Watch {
    async fn send(&mut self, type_: &str, object: Value) {
        self.write(format!("{}\n", json!({"type": type_, "object": object})))
            .await;
    }

    async fn write(&mut self, bytes: impl Into<Bytes>) {
        self.lines
            .send(Ok(http_body::Frame::data(bytes.into())))
            .await
            .expect("the watch is open");
    }
}

fn answer(code: u16, body: &Value) -> ScriptedResponse {
    Response::builder()
        .status(code)
        .body(
            Full::new(Bytes::from(body.to_string()))
                .map_err(|never| match never {})
                .boxed_unsync(),
        )
        .expect("a valid answer")
}

fn client(lists: Vec<(u16, Value)>) -> (Client, Arc<Script>, mpsc::UnboundedReceiver<Watch>) {
    let (watches, watching) = mpsc::unbounded();
    let script = Arc::new(Script {
        lists: Mutex::new(lists.into()),
        watches,
        requests: Mutex::default(),
    });
    let service = {
        let script = script.clone();
        tower::service_fn(move |request: Request<Body>| {
            let script = script.clone();
            async move {
                let uri = request.uri().to_string();
                script.requests.lock().push(uri.clone());
                if uri.contains("watch=true") {
                    let (lines, frames) = mpsc::channel(16);
                    let sent = script.watches.unbounded_send(Watch { lines });
                    sent.expect("the test waits for watches");
                    return Ok::<_, Infallible>(Response::new(
                        StreamBody::new(frames).boxed_unsync(),
                    ));
                }
                let next = script.lists.lock().pop_front();
                let (code, body) =
                    next.unwrap_or_else(|| (500, json!({"kind": "Status", "code": 500})));
                Ok(answer(code, &body))
            }
        })
    };
    (Client::new(service, "default"), script, watching)
}

fn object(name: &str, rv: u64) -> Value {
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {
        "name": name, "namespace": "ns", "uid": format!("uid-{name}"), "resourceVersion": rv.to_string(),
        "managedFields": [{"manager": "kubectl"}],
    }})
}

fn list(rv: u64, items: &[Value], next: Option<&str>) -> (u16, Value) {
    (
        200,
        json!({
            "apiVersion": "v1", "kind": "ConfigMapList",
            "metadata": {"resourceVersion": rv.to_string(), "continue": next}, "items": items,
        }),
    )
}

fn gone() -> Value {
    json!({"kind": "Status", "apiVersion": "v1", "status": "Failure", "reason": "Expired", "code": 410, "message": "too old"})
}

async fn within<T>(future: impl Future<Output = T>) -> T {
    tokio::time::timeout(Duration::from_secs(120), future)
        .await
        .expect("nothing happened for two minutes")
}

/// Waits until the informer's copy satisfies `condition`, woken by its changes.
async fn until(informer: &Informer<ConfigMap>, condition: impl Fn(&Informer<ConfigMap>) -> bool) {
    let mut changes = informer.subscribe();
    while !condition(informer) {
        within(changes.next()).await.expect("the informer stopped");
    }
}

#[tokio::test]
async fn restored_objects_serve_until_the_first_list_and_never_replace_it() {
    let (client, script, _watches) = client(Vec::new());
    let informer = Informer::<ConfigMap>::start(client, Selection::all(), CancellationToken::new());
    let saved = || vec![serde_json::from_value(object("saved", 1)).unwrap()];
    informer.restore(saved());
    assert!(within(informer.populated()).await);
    assert!(informer.get("ns", "saved").is_some() && !informer.is_synced());
    script
        .lists
        .lock()
        .push_back(list(10, &[object("listed", 3)], None));
    assert!(within(informer.synced()).await);
    informer.restore(saved());
    assert!(informer.get("ns", "saved").is_none() && informer.get("ns", "listed").is_some());
}

#[tokio::test]
async fn lists_in_pages_then_follows_the_watch() {
    let (client, script, mut watches) = client(vec![
        list(10, &[object("a", 3)], Some("more")),
        list(10, &[object("b", 7)], None),
    ]);
    let stop = CancellationToken::new();
    let informer = Informer::<ConfigMap>::start(client, Selection::labels("app=x"), stop.clone());
    assert!(within(informer.synced()).await);
    assert_eq!(informer.len(), 2);
    assert!(
        informer
            .get("ns", "a")
            .unwrap()
            .metadata
            .managed_fields
            .is_none()
    );

    let events = Arc::new(Mutex::new(Vec::new()));
    informer.on_change({
        let events = events.clone();
        move |delta| {
            let name = delta
                .latest()
                .and_then(|o| o.metadata.name.clone())
                .unwrap_or_default();
            events
                .lock()
                .push((name, delta.old.is_some(), delta.new.is_some()));
        }
    });
    let mut watch = within(watches.next()).await.unwrap();
    watch.send("ADDED", object("c", 11)).await;
    watch.send("MODIFIED", object("a", 12)).await;
    watch.send("DELETED", object("b", 13)).await;
    until(&informer, |i| i.revision() == 13).await;
    assert!(informer.get("ns", "b").is_none());

    let mut events = events.lock().clone();
    events[..2].sort();
    let expect = [
        ("a", false, true),
        ("b", false, true),
        ("c", false, true),
        ("a", true, true),
        ("b", true, false),
    ];
    assert_eq!(
        events,
        expect.map(|(name, old, new)| (name.to_owned(), old, new))
    );
    let requests = script.requests.lock().clone();
    assert!(
        requests[0].contains("limit=500") && requests[0].contains("labelSelector=app%3Dx"),
        "{requests:?}"
    );
    assert!(requests[1].contains("continue=more"), "{requests:?}");
    assert!(
        requests[2].contains("resourceVersion=10")
            && requests[2].contains("allowWatchBookmarks=true"),
        "{requests:?}"
    );
    stop.cancel();
}

#[tokio::test]
async fn an_expired_watch_relists_and_subscribers_lose_nothing() {
    let (client, _script, mut watches) = client(vec![
        list(10, &[object("kept", 1), object("gone", 2)], None),
        list(20, &[object("kept", 1), object("new", 15)], None),
    ]);
    let stop = CancellationToken::new();
    let informer = Informer::<ConfigMap>::start(client, Selection::all(), stop.clone());
    assert!(within(informer.synced()).await);
    let mut changes = informer.subscribe();
    within(changes.next()).await;
    let mut watch = within(watches.next()).await.unwrap();
    watch.send("ERROR", gone()).await;
    let mut changed = Vec::new();
    while changed.len() < 2 {
        match within(changes.next()).await {
            Some(ChangeBatch::Keys(keys)) => changed.extend(keys),
            other => panic!("{other:?}"),
        }
    }
    changed.sort();
    assert_eq!(
        changed,
        [ObjectKey::new("ns", "gone"), ObjectKey::new("ns", "new")]
    );
    assert!(informer.get("ns", "gone").is_none());
    stop.cancel();
    while within(changes.next()).await.is_some() {}
    let mut after = informer.subscribe();
    assert!(matches!(within(after.next()).await, Some(ChangeBatch::Keys(keys)) if keys.len() == 2));
    assert_eq!(
        within(after.next()).await,
        None,
        "a late subscription ends too"
    );
    let late = Informer::<ConfigMap>::start(client_that_fails(), Selection::all(), stop);
    assert!(
        !within(late.synced()).await,
        "a stopped informer says so instead of waiting for ever"
    );
}

fn client_that_fails() -> Client {
    client(Vec::new()).0
}

#[tokio::test(start_paused = true)]
async fn a_failing_server_is_asked_ever_less_often() {
    // A connection of any client in the process shortens the back-off.
    if test_support::passed_in_own_process() {
        return;
    }
    let asked = Arc::new(AtomicUsize::new(0));
    let service = {
        let asked = asked.clone();
        tower::service_fn(move |_request: Request<Body>| {
            asked.fetch_add(1, Ordering::SeqCst);
            async {
                Ok::<_, Infallible>(answer(
                    503,
                    &json!({"kind": "Status", "code": 503, "reason": "ServiceUnavailable"}),
                ))
            }
        })
    };
    let stop = CancellationToken::new();
    let informer = Informer::<ConfigMap>::start(
        Client::new(service, "default"),
        Selection::all(),
        stop.clone(),
    );
    tokio::time::sleep(Duration::from_secs(60)).await;
    let asked = asked.load(Ordering::SeqCst);
    assert!((6..=18).contains(&asked), "{asked} requests in a minute");
    assert!(!informer.is_synced());
    stop.cancel();
}

#[tokio::test(start_paused = true)]
async fn after_an_outage_what_has_expired_is_listed_at_once() {
    let asked = Arc::new(Mutex::new(Vec::new()));
    let service = {
        let asked = asked.clone();
        tower::service_fn(move |_request: Request<Body>| {
            let number = {
                let mut asked = asked.lock();
                asked.push(tokio::time::Instant::now());
                asked.len()
            };
            let (code, body) = match number {
                1 => list(10, &[], None),
                // Watches that fail with 503, and one whose revision is too old for the new server.
                2..=9 => (503, json!({"kind": "Status", "code": 503})),
                10 => (200, json!({"type": "ERROR", "object": gone()})),
                _ => list(20, &[object("new", 15)], None),
            };
            async move { Ok::<_, Infallible>(answer(code, &body)) }
        })
    };
    let stop = CancellationToken::new();
    let client = Client::new(service, "default");
    let informer = Informer::<ConfigMap>::start(client, Selection::all(), stop.clone());
    until(&informer, |informer| informer.len() == 1).await;
    stop.cancel();
    let asked = asked.lock();
    let pause = asked[10] - asked[9];
    assert!(pause < Duration::from_secs(1), "{pause:?}");
}

/// An event as API servers format it.
fn compact(type_: &str, object: &Value) -> String {
    format!("{{\"type\":\"{type_}\",\"object\":{object}}}\n")
}

#[tokio::test(start_paused = true)]
async fn a_watch_resumes_after_its_last_valid_event() {
    let (client, script, mut watches) = client(vec![list(10, &[], None)]);
    let informer = Informer::<ConfigMap>::start(client, Selection::all(), CancellationToken::new());
    let mut next_watch = async |version: u64| {
        let watch = tokio::time::timeout(Duration::from_secs(600), watches.next());
        let watch = watch.await.unwrap().unwrap();
        let request = script.requests.lock().last().cloned().unwrap();
        assert!(
            request.ends_with(&format!("resourceVersion={version}")),
            "{request}"
        );
        watch
    };

    // Events that span frames, invalid events, and a truncated one.
    let mut watch = next_watch(10).await;
    let mut invalid = object("invalid", 12);
    invalid["data"] = json!([]);
    let text = [
        compact("ADDED", &object("a", 11)),
        compact("ADDED", &invalid),
        compact("RENAMED", &object("unknown", 13)),
        compact("ADDED", &object("b", 14)),
        compact("ADDED", &object("truncated", 15)),
    ]
    .concat();
    for frame in text.as_bytes()[..text.len() - 2].chunks(50) {
        watch.write(frame.to_vec()).await;
    }
    drop(watch);

    // A bookmark, and a broken connection.
    let mut watch = next_watch(14).await;
    let bookmark = json!({"metadata": {"resourceVersion": "20"}});
    watch.write(compact("BOOKMARK", &bookmark)).await;
    watch
        .lines
        .send(Err(io::Error::other("reset")))
        .await
        .unwrap();

    // An error that does not invalidate the version.
    let mut watch = next_watch(20).await;
    watch.write(compact("DELETED", &object("a", 21))).await;
    watch
        .send("ERROR", json!({"kind": "Status", "code": 500}))
        .await;

    // Silence.
    let _open = next_watch(21).await;
    next_watch(21).await;

    let names: Vec<_> = informer
        .list()
        .iter()
        .map(|map| map.metadata.name.clone())
        .collect();
    assert_eq!(names, [Some("b".to_owned())]);
}

#[tokio::test(start_paused = true)]
async fn a_list_that_fails_in_a_later_page_starts_again() {
    let not_a_list = (200, json!({"metadata": {"resourceVersion": "11"}}));
    let empty = (
        200,
        json!({"metadata": {"resourceVersion": "12", "continue": "more"}, "items": null}),
    );
    let (client, _script, _watches) = client(vec![
        list(10, &[object("stale", 1)], Some("more")),
        (410, gone()),
        not_a_list,
        empty,
        list(12, &[object("current", 2)], None),
    ]);
    let informer = Informer::<ConfigMap>::start(client, Selection::all(), CancellationToken::new());
    assert!(within(informer.synced()).await);
    assert!(informer.len() == 1 && informer.get("ns", "current").is_some());
}

#[tokio::test(start_paused = true)]
async fn an_informer_of_metadata_requests_only_metadata_and_relists_after_http_410() {
    let (requests, mut received) = mpsc::unbounded();
    let service = tower::service_fn(move |request: Request<Body>| {
        let (code, body) = match request.uri().to_string().contains("watch=true") {
            true => (410, gone()),
            false => list(10, &[], None),
        };
        let _ = requests.unbounded_send(request.into_parts().0);
        async move { Ok::<_, Infallible>(answer(code, &body)) }
    });
    let api = kube::Api::<PartialObjectMeta<ConfigMap>>::namespaced(
        Client::new(service, "default"),
        "ns",
    );
    let _informer = Informer::builder(api).start(CancellationToken::new());
    for form in [
        "PartialObjectMetadataList;",
        "PartialObjectMetadata;",
        "PartialObjectMetadataList;",
    ] {
        let request = within(received.next()).await.unwrap();
        assert_eq!(request.uri.path(), "/api/v1/namespaces/ns/configmaps");
        let accept = request.headers["accept"].to_str().unwrap();
        assert!(accept.contains(form), "{accept}");
    }
}
