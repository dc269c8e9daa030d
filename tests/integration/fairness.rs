//! API Priority and Fairness. A request whose body never ends holds its seat until the test drops it.

use std::convert::Infallible;

use euston_apiserver::{ApiServer, Config, MASTERS, Options};
use euston_tests::control_plane::ControlPlane;
use euston_tests::wait::until;
use kube::Client;
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use crate::raw;

const API: &str = "/apis/flowcontrol.apiserver.k8s.io/v1";
const REVIEWS: &str = "/apis/authentication.k8s.io/v1/selfsubjectreviews";
const SCHEMA_UID: &str = "x-kubernetes-pf-flowschema-uid";
const LEVEL_UID: &str = "x-kubernetes-pf-prioritylevel-uid";

/// Each level with shares has one seat.
async fn small_plane(priority_and_fairness: bool) -> ControlPlane {
    let mut options = Options::default();
    let limits = &mut options.flow_control;
    (limits.reads_max, limits.writes_max) = (1, 1);
    limits.priority_and_fairness = priority_and_fairness;
    ControlPlane::start_with(None, options).await
}

/// Sends all requests of all users to a new level. Returns the UIDs of the schema and the level.
pub async fn confine(plane: &ControlPlane, limited: Value) -> [String; 2] {
    let schema = json!({
        "matchingPrecedence": 2, "priorityLevelConfiguration": {"name": "all"},
        "distinguisherMethod": {"type": "ByUser"},
        "rules": [{
            "subjects": [{"kind": "Group", "group": {"name": "system:authenticated"}}],
            "resourceRules": [{"verbs": ["*"], "apiGroups": ["*"], "resources": ["*"], "namespaces": ["*"], "clusterScope": true}],
            "nonResourceRules": [{"verbs": ["*"], "nonResourceURLs": ["*"]}],
        }],
    });
    let create = async |plural: &str, spec: Value| {
        let object = json!({"metadata": {"name": "all"}, "spec": spec});
        let path = format!("{API}/{plural}");
        let created = raw::json(&plane.client, "POST", &path, &object).await;
        assert_eq!(created.status, 201, "{created:?}");
        // A read waits until the server's cache has the write.
        raw::get(&plane.client, &path).await;
        created.body["metadata"]["uid"].as_str().unwrap().to_owned()
    };
    let level = json!({"type": "Limited", "limited": limited});
    let level = create("prioritylevelconfigurations", level).await;
    [create("flowschemas", schema).await, level]
}

/// Sends a review with a streamed body, as `user`.
fn post(
    plane: &ControlPlane,
    user: &str,
    body: axum::body::Body,
) -> impl Future<Output = ()> + use<> {
    let request = http::Request::post(REVIEWS).header("impersonate-user", user);
    let mut request = request.body(body).unwrap();
    request.extensions_mut().insert(euston_tls::PeerIdentity {
        common_name: "admin".to_owned(),
        organizations: vec![MASTERS.to_owned()],
    });
    let service = hyper_util::service::TowerToHyperService::new(plane.api.router());
    async move {
        let _ = hyper::service::Service::call(&service, request).await;
    }
}

fn stall(plane: &ControlPlane, user: &str) -> AbortOnDropHandle<()> {
    let body = futures::stream::pending::<Result<bytes::Bytes, Infallible>>();
    AbortOnDropHandle::new(tokio::spawn(post(
        plane,
        user,
        axum::body::Body::from_stream(body),
    )))
}

async fn metric_is(plane: &ControlPlane, series: &str, value: u32) {
    until(series, async || {
        let metrics = raw::get(&plane.client, "/metrics").await.body;
        let mut lines = metrics.as_str().unwrap().lines();
        let found = lines.find_map(|line| line.strip_prefix(series));
        let is_equal = found.is_some_and(|found| found == format!(" {value}"));
        is_equal.then_some(()).ok_or(format!("{found:?}"))
    })
    .await;
}

fn series(name: &str, labels: &str) -> String {
    format!(r#"apiserver_flowcontrol_{name}{{flow_schema="all",priority_level="all"{labels}}}"#)
}

async fn review(client: &Client, query: &str) -> raw::RawResponse {
    raw::json(client, "POST", &format!("{REVIEWS}{query}"), &json!({})).await
}

#[tokio::test]
async fn a_level_without_seats_rejects_everything_but_administrators_nodes_and_components() {
    let plane = ControlPlane::start().await;
    let jail = json!({"nominalConcurrencyShares": 0, "limitResponse": {"type": "Reject"}});
    let uids = confine(&plane, jail).await;
    let ann = plane.api.client("ann", &[]);
    for path in ["/version", "/api/v1/pods", "/api/v1/pods?watch=true"] {
        let response = raw::get(&ann, path).await;
        assert_eq!(response.outcome(), (429, "TooManyRequests"), "{path}");
        assert_eq!(response.header("retry-after"), "1");
        assert_eq!(
            [SCHEMA_UID, LEVEL_UID].map(|name| response.header(name)),
            uids
        );
    }
    let rejected = series("rejected_requests_total", r#",reason="concurrency-limit""#);
    metric_is(&plane, &rejected, 3).await;
    for (user, group, schema) in [
        ("root", "system:masters", "exempt"),
        ("system:node:a", "system:nodes", "system-nodes"),
        ("system:kube-scheduler", "", "exempt"),
        ("system:euston:cloud-controller", "", "exempt"),
        (
            "system:serviceaccount:kube-system:job-controller",
            "",
            "exempt",
        ),
    ] {
        let response = raw::get(&plane.api.client(user, &[group]), "/version").await;
        assert_eq!(response.status, 200, "{user}");
        let schema = raw::get(&plane.client, &format!("{API}/flowschemas/{schema}")).await;
        assert_eq!(
            schema.body["metadata"]["uid"],
            response.header(SCHEMA_UID),
            "{user}"
        );
        assert_eq!(schema.body["status"]["conditions"][0]["status"], "False");
    }
    raw::send(
        &plane.client,
        "DELETE",
        &format!("{API}/flowschemas/all"),
        "",
        "",
    )
    .await;
    raw::get(&plane.client, &format!("{API}/flowschemas")).await;
    assert_eq!(raw::get(&ann, "/version").await.status, 200);
}

#[tokio::test]
async fn a_full_level_queues_each_flow_apart_and_frees_what_is_cancelled() {
    let plane = small_plane(true).await;
    let queuing = json!({"queues": 1_000_000, "handSize": 1, "queueLengthLimit": 2});
    confine(
        &plane,
        json!({"borrowingLimitPercent": 0, "limitResponse": {"type": "Queue", "queuing": queuing}}),
    )
    .await;
    let (executing, queued) = (
        series("current_executing_requests", ""),
        series("current_inqueue_requests", ""),
    );
    let holder = stall(&plane, "noisy");
    metric_is(&plane, &executing, 1).await;
    let waiting = [stall(&plane, "noisy"), stall(&plane, "noisy")];
    metric_is(&plane, &queued, 2).await;

    let (noisy, quiet) = (
        plane.api.client("noisy", &[]),
        plane.api.client("quiet", &[]),
    );
    assert!(review(&noisy, "").await.message().contains("queue-full"));
    assert!(
        review(&quiet, "?timeout=40ms")
            .await
            .message()
            .contains("time-out")
    );
    let (response, ()) = tokio::join!(review(&quiet, ""), async {
        metric_is(&plane, &queued, 3).await;
        drop(waiting);
        metric_is(
            &plane,
            &series("rejected_requests_total", r#",reason="cancelled""#),
            2,
        )
        .await;
        drop(holder);
    });
    assert_eq!(response.status, 201, "{response:?}");
    metric_is(&plane, &executing, 0).await;
    metric_is(&plane, &queued, 0).await;
}

#[tokio::test]
async fn a_flood_is_delayed_while_another_tenant_is_active() {
    let plane = ControlPlane::start().await;
    raw::get(&plane.api.client("quiet", &[]), "/version").await;
    let delayed = async |schema: &str| {
        let metrics = raw::get(&plane.client, "/metrics").await.body;
        let series =
            format!(r#"euston_flowcontrol_delayed_requests_total{{flow_schema="{schema}""#);
        let mut lines = metrics.as_str().unwrap().lines();
        !lines
            .find(|line| line.starts_with(&series))
            .unwrap()
            .ends_with(" 0")
    };
    // Each core is occupied for longer than a burst allows, by reading a body that blocks.
    let occupy = |index: usize| {
        let body = futures::stream::once(async {
            std::thread::sleep(std::time::Duration::from_millis(400));
            Ok::<_, Infallible>("{}")
        });
        let user = format!("system:serviceaccount:noisy:{index}");
        let request = post(&plane, &user, axum::body::Body::from_stream(body));
        let runtime = tokio::runtime::Handle::current();
        tokio::task::spawn_blocking(move || runtime.block_on(request))
    };
    let cores = std::thread::available_parallelism().unwrap().get();
    // The service accounts of a namespace are one tenant.
    let sibling = plane
        .api
        .client("system:serviceaccount:noisy:a", &["system:serviceaccounts"]);
    futures::future::join_all((0..cores).map(occupy)).await;
    raw::get(&sibling, "/version").await;
    assert!(delayed("service-accounts").await);
    assert!(!delayed("global-default").await);
}

#[tokio::test]
async fn without_fairness_only_the_fixed_limits_apply() {
    let plane = small_plane(false).await;
    let jail = json!({"nominalConcurrencyShares": 0, "limitResponse": {"type": "Reject"}});
    confine(&plane, jail).await;
    let ann = plane.api.client("ann", &[]);
    let response = review(&ann, "").await;
    assert_eq!(
        (response.status.as_u16(), response.header(SCHEMA_UID)),
        (201, "")
    );
    let _holder = stall(&plane, "noisy");
    let writes = r#"apiserver_current_inflight_requests{request_kind="mutating"}"#;
    metric_is(&plane, writes, 1).await;
    assert_eq!(review(&ann, "").await.status, 429);
}

#[tokio::test]
async fn a_start_restores_default_objects_unless_they_opt_out() {
    let plane = ControlPlane::start().await;
    let path = |name: &str| format!("{API}/flowschemas/{name}");
    let cases = [
        ("probes", "true", "exempt", "False"),
        ("global-default", "false", "missing", "True"),
        ("catch-all", "false", "catch-all", "False"),
    ];
    for (name, auto_update, ..) in cases {
        let patch = json!({
            "metadata": {"annotations": {"apf.kubernetes.io/autoupdate-spec": auto_update}},
            "spec": {"priorityLevelConfiguration": {"name": "missing"}},
        });
        assert_eq!(
            raw::json(&plane.client, "PATCH", &path(name), &patch)
                .await
                .status,
            200
        );
    }
    let dir = tempfile::tempdir().unwrap();
    let shutdown = CancellationToken::new();
    let _stop = shutdown.clone().drop_guard();
    let second = ApiServer::start(Config {
        store: plane.store.clone(),
        images: euston_images::Registry::open(dir.path()).unwrap(),
        node_client: None,
        front_proxy: None,
        advertise: None,
        shutdown,
    });
    let second = second.await.unwrap().client("admin", &[MASTERS]);
    for (name, _, level, dangling) in cases {
        let schema = raw::get(&second, &path(name)).await.body;
        assert_eq!(schema["spec"]["priorityLevelConfiguration"]["name"], level);
        assert_eq!(
            schema["status"]["conditions"][0]["status"], dangling,
            "{name}"
        );
    }
}
