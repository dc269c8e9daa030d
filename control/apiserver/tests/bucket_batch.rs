//! A node's batches of bucket calls, sent to a whole API server through in-process clients.

#![allow(clippy::unwrap_used)] // a failed unwrap is a failed test

use std::time::Duration;

use bytes::Bytes;
use euston_api::keyvalue::{
    ANNOTATION, BATCH_CALLS_MAX, BATCH_PATH, Batch, BatchCall, BatchResponse, Call, CallFailure,
    CallOutcome, CallResponse, Get, Increment, Pair, QUOTA_KEYS, Set, Swap, VALUE_BYTES_MAX, Verb,
    path,
};
use euston_apiserver::audit::{AuditLog, Policy, Rotation};
use euston_apiserver::{ApiServer, Config, MASTERS, Options};
use http::{Request, Response};
use http_body_util::BodyExt;
use prost::Message;
use raft_store::Store;
use serde_json::{Value, json};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

const AUDIT_POLICY: &str = "
apiVersion: audit.k8s.io/v1
kind: Policy
omitStages: [RequestReceived]
rules: [{level: Metadata, userGroups: ['system:nodes']}]";
const PODS: &str = "/api/v1/namespaces/default/pods";

/// A server, and a node with a pod that declares the buckets `a` and `b`.
struct Fixture {
    api: ApiServer,
    store: Store,
    admin: kube::Client,
    node: kube::Client,
    _shutdown: tokio_util::sync::DropGuard,
    dir: tempfile::TempDir,
}

impl Fixture {
    async fn start() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let store = Store::open(raft_store::Config::new("s1", dir.path().join("store")));
        let (store, shutdown) = (store.await.unwrap(), CancellationToken::new());
        let config = Config {
            store: store.clone(),
            images: euston_images::Registry::open(&dir.path().join("images")).unwrap(),
            node_client: None,
            front_proxy: None,
            advertise: None,
            shutdown: shutdown.clone(),
        };
        let policy = Policy::parse(AUDIT_POLICY.as_bytes()).unwrap();
        let log = AuditLog::open(&dir.path().join("audit.log"), Rotation::default(), policy);
        let mut options = Options::default();
        options.audit = Some(log.unwrap());
        let api = ApiServer::start_with(config, options).await.unwrap();
        let cluster = Fixture {
            admin: api.client("admin", &[MASTERS]),
            node: api.client("system:node:n", &["system:nodes"]),
            api,
            store,
            _shutdown: shutdown.drop_guard(),
            dir,
        };
        let account = json!({"metadata": {"name": "app"}});
        let accounts = "/api/v1/namespaces/default/serviceaccounts";
        cluster.create(accounts, account).await;
        let pod = json!({
            "metadata": {"name": "p", "annotations": {ANNOTATION: "a,b"}},
            "spec": {
                "nodeName": "n",
                "serviceAccountName": "app",
                "containers": [{"name": "c", "image": "example.com/app:v1"}],
            },
        });
        cluster.create(PODS, pod).await;
        cluster.until(call("a", get("k")), 200).await;
        cluster
    }

    async fn create(&self, path: &str, object: Value) {
        let request = Request::post(path).header("content-type", "application/json");
        let response = send(&self.admin, request, object.to_string().into()).await;
        assert_eq!(response.status(), 201, "{:?}", response.body());
    }

    async fn batch(&self, calls: &[BatchCall]) -> Vec<CallOutcome> {
        let response = post_batch(&self.node, calls).await;
        assert_eq!(response.status(), 200, "{:?}", response.body());
        outcomes(response)
    }

    /// Repeats a call until the server's caches give it the status `expect`.
    async fn until(&self, call: BatchCall, expect: u32) {
        let deadline = Instant::now() + Duration::from_secs(30);
        loop {
            let outcomes = self.batch(std::slice::from_ref(&call)).await;
            if codes(&outcomes) == [expect] {
                return;
            }
            assert!(Instant::now() < deadline, "{outcomes:?}");
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }
}

async fn send(
    client: &kube::Client,
    request: http::request::Builder,
    body: Vec<u8>,
) -> Response<Bytes> {
    let response = client.send(request.body(body.into()).unwrap()).await;
    let (parts, body) = response.unwrap().into_parts();
    Response::from_parts(parts, body.collect().await.unwrap().to_bytes())
}

fn encode(calls: &[BatchCall]) -> Vec<u8> {
    let calls = calls.to_vec();
    Batch { calls }.encode_to_vec()
}

async fn post_batch(client: &kube::Client, calls: &[BatchCall]) -> Response<Bytes> {
    send(client, Request::post(BATCH_PATH), encode(calls)).await
}

fn outcomes(response: Response<Bytes>) -> Vec<CallOutcome> {
    let results = BatchResponse::decode(response.into_body()).unwrap().results;
    results.into_iter().map(|r| r.outcome.unwrap()).collect()
}

/// The status of each call, or 0 if it was omitted.
fn codes(outcomes: &[CallOutcome]) -> Vec<u32> {
    let code = |outcome: &CallOutcome| match outcome {
        CallOutcome::Response(_) => 200,
        CallOutcome::Failure(failure) => failure.code,
        CallOutcome::Omitted(()) => 0,
    };
    outcomes.iter().map(code).collect()
}

fn call(bucket: &str, verb: Verb) -> BatchCall {
    BatchCall {
        namespace: "default".to_owned(),
        bucket: bucket.to_owned(),
        call: Call { verb: Some(verb) }.encode_to_vec().into(),
    }
}

fn get(key: &str) -> Verb {
    Verb::Get(Get {
        keys: vec![key.to_owned()],
        without_values: false,
    })
}

fn set(key: &str, value: impl Into<Bytes>) -> Verb {
    let (key, value) = (key.to_owned(), value.into());
    let pairs = vec![Pair { key, value }];
    Verb::Set(Set { pairs })
}

fn increment(key: &str) -> Verb {
    let key = key.to_owned();
    Verb::Increment(Increment { key, delta: 1 })
}

#[tokio::test]
async fn each_call_gets_the_result_of_a_request_of_its_own() {
    let cluster = Fixture::start().await;
    let quota = json!({"metadata": {"name": "q"}, "spec": {"hard": {QUOTA_KEYS: "1"}}});
    let quotas = "/api/v1/namespaces/default/resourcequotas";
    cluster.batch(&[call("a", set("k", "text"))]).await;
    cluster.create(quotas, quota).await;
    // A list waits until the cache has the quota.
    send(&cluster.admin, Request::get(quotas), Vec::new()).await;
    let elsewhere = BatchCall {
        namespace: "kube-system".to_owned(),
        ..call("a", get("k"))
    };
    let garbled = BatchCall {
        call: Bytes::from_static(b"\xff"),
        ..call("a", get("k"))
    };
    let calls = [
        call("undeclared", set("k", "v")),
        elsewhere,
        garbled,
        call("a", set("k", vec![0; VALUE_BYTES_MAX + 1])),
        call("a", increment("k")),
        call("b", set("beyond the quota", "v")),
        call("a", get("k")),
        call("b", get("k")),
    ];
    let outcomes = cluster.batch(&calls).await;
    assert_eq!(codes(&outcomes), [403, 403, 400, 400, 422, 403, 200, 200]);
    for (call, outcome) in calls.into_iter().zip(outcomes) {
        let request = Request::post(path(&call.namespace, &call.bucket));
        let response = send(&cluster.node, request, call.call.into()).await;
        let alone = match response.status().as_u16().into() {
            200 => CallOutcome::Response(CallResponse::decode(response.into_body()).unwrap()),
            code => {
                let status: Value = serde_json::from_slice(response.body()).unwrap();
                let message = status["message"].as_str().unwrap().to_owned();
                CallOutcome::Failure(CallFailure { code, message })
            }
        };
        assert_eq!(outcome, alone);
    }
}

#[tokio::test]
async fn writes_share_a_transaction_and_the_next_batch_reads_them() {
    let cluster = Fixture::start().await;
    for expect in ["1", "2"] {
        let mut writes = vec![call("a", increment("other")); BATCH_CALLS_MAX];
        writes[0] = call("a", increment("n"));
        writes[BATCH_CALLS_MAX - 1] = call("b", increment("n"));
        assert_eq!(codes(&cluster.batch(&writes).await), [200; BATCH_CALLS_MAX]);
        let reads = ["a", "b"].map(|bucket| call(bucket, get("n")));
        let [CallOutcome::Response(a), CallOutcome::Response(b)] = &cluster.batch(&reads).await[..]
        else {
            panic!("a read failed");
        };
        assert_eq!(a.found[0].value, expect);
        assert_eq!(a, b, "one transaction gives one version");
    }
}

#[tokio::test]
async fn only_a_node_with_the_pod_has_access() {
    let cluster = Fixture::start().await;
    let calls = [call("a", get("k"))];
    let other = cluster.api.client("system:node:m", &["system:nodes"]);
    assert_eq!(codes(&outcomes(post_batch(&other, &calls).await)), [403]);
    for user in ["", "ann", "system:node:n"] {
        let response = post_batch(&cluster.api.client(user, &[]), &calls).await;
        assert_eq!(response.status(), 403, "{user}");
    }
    let request = Request::post(BATCH_PATH).header("impersonate-user", "ann");
    let response = send(&cluster.node, request, encode(&calls)).await;
    assert_eq!(response.status(), 403);

    let request = Request::delete(format!("{PODS}/p?gracePeriodSeconds=0"));
    let response = send(&cluster.admin, request, Vec::new()).await;
    assert_eq!(response.status(), 200);
    cluster.until(call("a", get("k")), 403).await;
}

#[tokio::test]
async fn names_cannot_address_another_bucket() {
    let cluster = Fixture::start().await;
    // RBAC can give a node every bucket.
    let node = cluster
        .api
        .client("system:node:m", &["system:nodes", MASTERS]);
    let names = [("default/a", "k"), ("", "a"), ("default", "a/k")];
    let calls = names.map(|(namespace, bucket)| BatchCall {
        namespace: namespace.to_owned(),
        ..call(bucket, get("k"))
    });
    assert_eq!(codes(&outcomes(post_batch(&node, &calls).await)), [400; 3]);
}

#[tokio::test]
async fn batches_and_responses_are_bounded() {
    let cluster = Fixture::start().await;
    let too_many = vec![call("a", increment("n")); BATCH_CALLS_MAX + 1];
    assert_eq!(post_batch(&cluster.node, &too_many).await.status(), 400);
    let garbled = send(&cluster.node, Request::post(BATCH_PATH), vec![0xff]).await;
    assert_eq!(garbled.status(), 400);

    let large = call("a", set("large", vec![0; VALUE_BYTES_MAX]));
    cluster.batch(&[large]).await;
    let swap = Swap {
        key: "large".to_owned(),
        ..Swap::default()
    };
    let calls = [
        call("a", get("large")),
        call("a", get("large")),
        call("a", Verb::Swap(swap)),
        call("a", get("small")),
        call("a", increment("n")),
        call(&"x".repeat(1 << 20), get("k")),
    ];
    let response = post_batch(&cluster.node, &calls).await;
    assert!(response.body().len() < VALUE_BYTES_MAX + (16 << 10));
    let outcomes = outcomes(response);
    assert_eq!(codes(&outcomes), [200, 0, 0, 200, 200, 403]);
    // The rejected batch did not increment it.
    assert!(matches!(&outcomes[4], CallOutcome::Response(sum) if sum.number == 1));
}

#[tokio::test]
async fn an_unavailable_store_makes_the_whole_response_a_503() {
    let cluster = Fixture::start().await;
    cluster.store.shutdown().await;
    let calls = [call("a", get("k")), call("a", get("")), call("b", get("k"))];
    let response = post_batch(&cluster.node, &calls).await;
    assert_eq!(response.status(), 503);
    assert_eq!(codes(&outcomes(response)), [503, 400, 503]);
}

#[tokio::test]
async fn each_call_is_audited_and_counted() {
    let cluster = Fixture::start().await;
    let calls = [call("b", get("")), call("b", get("")), call("c", get("k"))];
    cluster.batch(&calls).await;
    cluster.api.flush_audit_log().await;
    let log = std::fs::read_to_string(cluster.dir.path().join("audit.log")).unwrap();
    let events = log.lines().map(|line| {
        let event: Value = serde_json::from_str(line).unwrap();
        assert_eq!(event["user"]["username"], "system:node:n");
        assert_eq!(event["objectRef"]["subresource"], "data");
        let decision = &event["annotations"]["authorization.k8s.io/decision"];
        let (name, status) = (&event["objectRef"]["name"], &event["responseStatus"]);
        json!([name, decision, status["code"]])
    });
    let events: Vec<Value> = events.collect();
    let expect = json!([
        ["a", "allow", 200],
        ["b", "allow", 400],
        ["b", "allow", 400],
        ["c", "forbid", 403]
    ]);
    assert_eq!(json!(events[events.len() - 4..]), expect);

    let metrics = send(&cluster.admin, Request::get("/metrics"), Vec::new()).await;
    let metrics = String::from_utf8_lossy(metrics.body());
    for line in [
        r#"subresource="data",scope="resource",verb="POST",code="400"} 2"#.to_owned(),
        format!("\napiserver_audit_event_total {}\n", events.len()),
        "\napiserver_audit_error_total{plugin=\"log\"} 0\n".to_owned(),
    ] {
        assert!(metrics.contains(&line), "{line}");
    }
}
