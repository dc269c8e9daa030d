//! Routes beside the Kubernetes API, with handlers made for these tests.

use std::sync::Arc;

use axum::body::Body;
use axum::handler::Handler;
use bytes::Bytes;
use euston_apiserver::audit::{AuditLog, Policy, Rotation};
use euston_apiserver::routes::{Access, Caller, Flow, Port, Right, Route, Routes};
use euston_apiserver::{MASTERS, Options};
use euston_tests::control_plane::ControlPlane;
use euston_tests::wait::until;
use euston_tls::{Authority, HttpsClient, TlsError};
use http::Method;
use http_body_util::{BodyExt, Empty};
use serde_json::{Value, json};
use tokio::sync::Notify;
use tokio_util::task::AbortOnDropHandle;

use crate::{fairness, raw};

const POLICY: &str = "
apiVersion: audit.k8s.io/v1
kind: Policy
omitStages: [RequestReceived, ResponseStarted]
rules: [{level: Metadata, namespaces: [named], resources: [{resources: [things]}]}, {level: RequestResponse}]";
const THINGS: Access = Access::Right(Right::new("get", "", "things"));

struct Server {
    plane: ControlPlane,
    url: String,
    admin: HttpsClient,
    user: HttpsClient,
    node: HttpsClient,
    anonymous: HttpsClient,
    _serving: AbortOnDropHandle<Result<(), TlsError>>,
    dir: tempfile::TempDir,
}

impl Server {
    /// Each priority level has one seat.
    async fn start(routes: Routes) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let (mut options, policy) = (
            Options::default(),
            Policy::parse(POLICY.as_bytes()).unwrap(),
        );
        options.audit =
            Some(AuditLog::open(&dir.path().join("log"), Rotation::default(), policy).unwrap());
        (
            options.flow_control.reads_max,
            options.flow_control.writes_max,
        ) = (1, 1);
        let plane = ControlPlane::start_with(None, options).await;
        let authority = Authority::load_or_create(dir.path()).unwrap();
        let identity =
            authority.ensure_server(dir.path(), "api", "api", &[], &euston_tls::loopback_sans(1));
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("https://{}", listener.local_addr().unwrap());
        let port = Port::new(listener, authority.ca_pem(), identity.unwrap());
        let client = |name: &str, group| {
            let identity =
                authority.ensure_client(dir.path(), &name.replace(':', "-"), name, &[group]);
            HttpsClient::new(authority.ca_pem(), Some(&identity.unwrap())).unwrap()
        };
        Self {
            _serving: AbortOnDropHandle::new(tokio::spawn(plane.api.serve(routes, port).unwrap())),
            admin: client("admin", MASTERS),
            user: client("user", "users"),
            node: client("system:node:n", "system:nodes"),
            anonymous: HttpsClient::new(authority.ca_pem(), None).unwrap(),
            plane,
            url,
            dir,
        }
    }

    /// The status code, or 0 if the stream was reset before it arrived.
    async fn get(&self, client: &HttpsClient, path: &str, headers: &[(&str, &str)]) -> u16 {
        let mut request = http::Request::get(format!("{}{path}", self.url));
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let request = request.body(Empty::new().map_err(Into::into).boxed_unsync());
        let Ok(response) = client.send(request.unwrap()).await else {
            return 0;
        };
        let code = response.status().as_u16();
        let _ = response.collect().await;
        code
    }

    async fn log(&self) -> String {
        self.plane.api.flush_audit_log().await;
        std::fs::read_to_string(self.dir.path().join("log")).unwrap()
    }

    async fn event(&self, uri: &str) -> Value {
        until(uri, || async {
            let log = self.log().await;
            let mut events = log.lines().flat_map(serde_json::from_str::<Value>);
            events
                .find(|event| event["requestURI"] == uri)
                .ok_or_else(|| log.clone())
        })
        .await
    }
}

fn route(path: &str, access: Access) -> Route {
    Route::new(Method::GET, path, "thing.read", access)
}

fn empty(routes: impl IntoIterator<Item = Route>) -> Routes {
    let mount = |routes: Routes, route| routes.mount(route, (|| async {}).with_state(()));
    routes.into_iter().fold(Routes::default(), mount)
}

#[tokio::test]
async fn each_kind_of_access_admits_its_callers() {
    let cases = [
        ("/right", THINGS, [200, 403, 403, 403, 401, 403, 200]),
        (
            "/known",
            Access::Authenticated,
            [200, 200, 200, 403, 401, 200, 200],
        ),
        (
            "/master",
            Access::MasterCertificate,
            [200, 403, 403, 403, 403, 200, 403],
        ),
        (
            "/node",
            Access::NodeCertificate,
            [403, 403, 200, 403, 403, 403, 403],
        ),
        ("/public", Access::Public, [200; 7]),
    ];
    let server = Server::start(empty(cases.map(|(path, access, _)| route(path, access)))).await;
    let rules =
        json!([{"verbs": ["impersonate"], "apiGroups": [""], "resources": ["users", "groups"]}]);
    let binding = json!({
        "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "sudo"},
        "subjects": [{"kind": "User", "name": "user"}],
    });
    for (plural, mut object) in [
        ("clusterroles", json!({"rules": rules})),
        ("clusterrolebindings", binding),
    ] {
        object["metadata"] = json!({"name": "sudo"});
        let path = format!("/apis/rbac.authorization.k8s.io/v1/{plural}");
        assert_eq!(
            raw::json(&server.plane.client, "POST", &path, &object)
                .await
                .status,
            201
        );
    }
    let callers: [(_, &[_]); 7] = [
        (&server.admin, &[]),
        (&server.user, &[]),
        (&server.node, &[]),
        (&server.anonymous, &[]),
        (&server.anonymous, &[("authorization", "Bearer expired")]),
        (&server.admin, &[("impersonate-user", "other")]),
        (
            &server.user,
            &[
                ("impersonate-user", "other"),
                ("impersonate-group", MASTERS),
            ],
        ),
    ];
    for (path, _, expected) in cases {
        let mut codes = Vec::new();
        for (client, headers) in callers {
            codes.push(server.get(client, path, headers).await);
        }
        assert_eq!(codes, expected, "{path}");
    }
}

#[tokio::test]
async fn a_routine_request_is_recorded_if_refused_or_named_and_without_its_query() {
    let things = route("/things/{namespace}/{name}", THINGS);
    let server = Server::start(empty([things.routine().audit_query(&["limit"])])).await;
    let bucket = "/apis/keyvalue.euston.dev/v1/namespaces/default/buckets/b/data";
    let admin = &server.admin;
    assert_eq!(server.get(admin, "/things/private/a", &[]).await, 200);
    assert_eq!(
        server
            .get(admin, "/things/named/a?sql=private&limit=1", &[])
            .await,
        200
    );
    assert_eq!(
        server
            .get(admin, "/things/b/a", &[("impersonate-user", "other")])
            .await,
        403
    );
    assert_eq!(
        server
            .get(admin, &format!("{bucket}?key=private"), &[])
            .await,
        404
    );

    server.event("/things/named/a?limit=1").await;
    server.event(bucket).await;
    let refused = server.event("/things/b/a").await;
    assert_eq!(refused["user"]["username"], "admin");
    assert_eq!(refused["impersonatedUser"]["username"], "other");
    assert_eq!(
        refused["objectRef"],
        json!({"resource": "things", "namespace": "b", "name": "a"})
    );
    assert_eq!(
        refused["annotations"]["authorization.k8s.io/decision"],
        "forbid"
    );
    assert!(!server.log().await.contains("private"));
}

#[tokio::test]
async fn a_failure_after_the_status_code_is_recorded() {
    let handler = |caller: Caller| async move {
        let mut chunks = vec![Ok(Bytes::from("ab"))];
        let mut response = http::Response::builder();
        match caller.name() {
            "broken" => chunks.push(Err(std::io::Error::other("broken"))),
            "short" => response = response.header("content-length", 3),
            "exact" => response = response.header("content-length", 2),
            "reported" => caller.report(false),
            _ => {}
        }
        response
            .body(Body::from_stream(futures::stream::iter(chunks)))
            .unwrap()
    };
    let stream = route("/stream/{name}", Access::Public).flow(Flow::Long);
    let server = Server::start(Routes::default().mount(stream, handler.with_state(()))).await;
    for (name, fails) in [
        ("whole", false),
        ("exact", false),
        ("broken", true),
        ("short", true),
        ("reported", true),
    ] {
        let path = format!("/stream/{name}");
        server.get(&server.admin, &path, &[]).await;
        let status = &server.event(&path).await["responseStatus"];
        assert_eq!(status["code"], 200);
        assert_eq!(status["status"] == "Failure", fails, "{name}");
    }
}

#[tokio::test]
async fn only_short_requests_need_a_seat() {
    let flows = [
        ("/short", Flow::Short, 429),
        ("/traffic", Flow::Traffic, 200),
        ("/long", Flow::Long, 200),
        ("/exempt", Flow::Exempt, 200),
    ];
    let seated = Arc::new(Notify::new());
    let notify = seated.clone();
    let stall = || async move {
        notify.notify_one();
        std::future::pending::<()>().await;
    };
    let routes = empty(flows.map(|(path, flow, _)| route(path, Access::Authenticated).flow(flow)));
    let server =
        Server::start(routes.mount(route("/stall", Access::Public), stall.with_state(()))).await;
    let level = json!({"nominalConcurrencyShares": 1, "borrowingLimitPercent": 0, "limitResponse": {"type": "Reject"}});
    fairness::confine(&server.plane, level).await;
    let others = async {
        seated.notified().await;
        for (path, _, code) in flows {
            assert_eq!(server.get(&server.user, path, &[]).await, code, "{path}");
            assert_eq!(server.get(&server.admin, path, &[]).await, 200, "{path}");
        }
    };
    tokio::select! {
        code = server.get(&server.user, "/stall", &[]) => panic!("the stalled request ended with {code}"),
        () = others => {}
    }
}
