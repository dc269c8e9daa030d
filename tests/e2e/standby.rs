//! Warm standbys of applications with configuration, buckets and tokens.
//!
//! A quota keeps new pods from being created, so that every response comes from a standby.

use std::time::Duration;

use euston_tests::wait::until;
use http::{Method, Request};
use serde_json::{Value, json};

use crate::cluster::{Cluster, guest};
use crate::web::{get_once, node_port};

const CORE: &str = "/api/v1/namespaces/default";
const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/default/deployments";
const TOKEN: &str = "/var/run/secrets/kubernetes.io/serviceaccount/token";

struct Api(kube::Client);

impl Api {
    async fn call(&self, method: Method, path: &str, body: Value) -> Value {
        let content_type = match method {
            Method::PATCH => "application/merge-patch+json",
            _ => "application/json",
        };
        let body = if body.is_null() {
            String::new()
        } else {
            body.to_string()
        };
        let request = Request::builder()
            .method(method)
            .uri(path)
            .header("content-type", content_type);
        self.0
            .request(request.body(body.into_bytes()).unwrap())
            .await
            .unwrap()
    }

    async fn until(&self, what: &str, path: &str, holds: impl Fn(&Value) -> bool) {
        until(what, || async {
            let object = self.call(Method::GET, path, Value::Null).await;
            holds(&object).then_some(()).ok_or(object.to_string())
        })
        .await;
    }

    async fn accepts(&self, token: &str) -> bool {
        let review = json!({"spec": {"token": token}});
        let review = self
            .call(
                Method::POST,
                "/apis/authentication.k8s.io/v1/tokenreviews",
                review,
            )
            .await;
        review["status"]["authenticated"] == true
    }

    /// Waits until the application has a grant and no pod, and then forbids pods.
    async fn freeze(&self, name: &str) {
        let service = format!("{CORE}/services/{name}");
        self.until("it has a grant", &service, is_granted).await;
        let pods = format!("{CORE}/pods?labelSelector=app%3D{name}");
        self.until("it has no pod", &pods, |list| list["items"] == json!([]))
            .await;
        let quota = json!({"metadata": {"name": "none"}, "spec": {"hard": {"pods": "0"}}});
        self.call(Method::POST, &format!("{CORE}/resourcequotas"), quota)
            .await;
    }

    async fn thaw(&self) {
        self.call(
            Method::DELETE,
            &format!("{CORE}/resourcequotas/none"),
            Value::Null,
        )
        .await;
    }
}

fn is_granted(service: &Value) -> bool {
    service["metadata"]["annotations"]["euston.dev/standby-addresses"].is_string()
}

fn deployment(name: &str, mut container: Value, volumes: Value) -> Value {
    (container["name"], container["image"]) = (json!("main"), json!(format!("{name}:v1")));
    let labels = json!({"app": name});
    json!({
        "metadata": {"name": name, "annotations": {"euston.dev/scale-to-zero": "2s"}},
        "spec": {"selector": {"matchLabels": labels}, "template": {
            "metadata": {"labels": labels, "annotations": {"euston.dev/keyvalue": "default"}},
            "spec": {"containers": [container], "volumes": volumes},
        }},
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_standby_has_its_pods_rights_until_the_configuration_changes() {
    let cluster = Cluster::start(&["--nodes", "2"]);
    let api = Api(cluster.client().await);
    for (file, name) in [("tally.wasm", "shop:v1"), ("hello.wasm", "backend:v1")] {
        assert!(cluster.push(&guest(file), name).status.success());
    }
    let secret = |name: &str| json!({"metadata": {"name": "shop"}, "stringData": {"NAME": name}});
    api.call(Method::POST, &format!("{CORE}/secrets"), secret("oat"))
        .await;
    let mut backend = deployment("backend", json!({}), json!([]));
    backend["metadata"]["annotations"] = json!({});
    api.call(Method::POST, DEPLOYMENTS, backend).await;
    node_port(&api.0, "backend", 31_801).await;
    until("the backend responds", || {
        get_once("http://127.0.0.1:31801/")
    })
    .await;
    let container = json!({
        "env": [{"name": "BACKEND_URL", "value": "http://backend/"}],
        "envFrom": [{"secretRef": {"name": "shop"}}],
        "volumeMounts": [{"name": "keys", "mountPath": "/keys"}],
    });
    let volumes = json!([{"name": "keys", "secret": {"secretName": "shop"}}]);
    api.call(
        Method::POST,
        DEPLOYMENTS,
        deployment("shop", container, volumes),
    )
    .await;
    node_port(&api.0, "shop", 31_802).await;
    api.freeze("shop").await;

    let url = |node: u8, path: &str| format!("http://127.0.0.{node}:31802{path}");
    for node in [1, 2] {
        let visit = get_once(&url(node, "/visit")).await.unwrap();
        assert!(visit.starts_with(&format!("oat {node} 200 ")), "{visit}");
    }
    assert_eq!(
        get_once(&url(1, "/file?path=/keys/NAME")).await.unwrap(),
        "oat"
    );
    let token = get_once(&url(1, &format!("/file?path={TOKEN}")))
        .await
        .unwrap();
    assert!(api.accepts(&token).await);

    api.call(
        Method::PATCH,
        &format!("{CORE}/secrets/shop"),
        secret("ginger"),
    )
    .await;
    until("the token is revoked", || async {
        (!api.accepts(&token).await)
            .then_some(())
            .ok_or_else(String::new)
    })
    .await;
    let file = url(1, "/file?path=/keys/NAME");
    until("requests wait for a pod", || async {
        let response = tokio::time::timeout(Duration::from_secs(1), get_once(&file)).await;
        response.map_or(Ok(()), |response| Err(format!("{response:?}")))
    })
    .await;
    api.thaw().await;
    let visit = url(1, "/visit");
    let visit = until("a pod responds", || get_once(&visit)).await;
    assert!(visit.starts_with("ginger "), "{visit}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_spin_application_has_a_standby_whose_files_go_with_it() {
    let cluster = Cluster::start(&[]);
    let api = Api(cluster.client().await);
    let project = cluster.dir.join("spin.toml");
    let manifest = format!(
        r#"spin_manifest_version = 2
application.name = "probe"
variables.flavour.required = true
trigger.http = [{{ route = "/...", component = "main" }}]
[component.main]
source = {:?}
key_value_stores = ["default"]
variables.flavour = "{{{{ flavour }}}}"
"#,
        guest("spin-probe-async.wasm")
    );
    std::fs::write(&project, manifest).unwrap();
    assert!(
        cluster
            .push(project.to_str().unwrap(), "probe:v1")
            .status
            .success()
    );
    let map = json!({"metadata": {"name": "probe"}, "data": {"SPIN_VARIABLE_FLAVOUR": "oat"}});
    api.call(Method::POST, &format!("{CORE}/configmaps"), map)
        .await;
    let container = json!({"envFrom": [{"configMapRef": {"name": "probe"}}]});
    api.call(
        Method::POST,
        DEPLOYMENTS,
        deployment("probe", container, json!([])),
    )
    .await;
    node_port(&api.0, "probe", 31_803).await;
    api.freeze("probe").await;
    for (path, expect) in [
        ("variable?flavour", r#"Ok("oat")"#),
        ("store?default", r#"Ok("Some([7]) false acd")"#),
    ] {
        assert_eq!(
            get_once(&format!("http://127.0.0.1:31803/{path}"))
                .await
                .unwrap(),
            expect
        );
    }

    let pods = cluster.dir.join("nodes/node-1/pods");
    let directories = || std::fs::read_dir(&pods).unwrap().count();
    assert_ne!(directories(), 0);
    api.call(
        Method::DELETE,
        &format!("{CORE}/configmaps/probe"),
        Value::Null,
    )
    .await;
    until("its files are removed", || async {
        (directories() == 0).then_some(()).ok_or_else(String::new)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_request_while_the_last_pod_terminates_wakes_the_deployment() {
    let cluster = Cluster::start(&[]);
    let api = Api(cluster.client().await);
    cluster.push_guests(&["hello"]);
    // The hook keeps the pod serving after the scale-down, however slow the test is.
    let container = json!({"lifecycle": {"preStop": {"sleep": {"seconds": 25}}}});
    let hello = deployment("hello", container, json!([]));
    api.call(Method::POST, DEPLOYMENTS, hello).await;
    node_port(&api.0, "hello", 31_815).await;
    let slices = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices?labelSelector=kubernetes.io/service-name%3Dhello";
    api.until("its pod terminates", slices, |list| {
        list["items"][0]["endpoints"][0]["conditions"]["terminating"] == true
    })
    .await;
    let path = format!("{DEPLOYMENTS}/hello");
    let generation = |object: &Value| object["metadata"]["generation"].as_u64();
    let asleep = generation(&api.call(Method::GET, &path, Value::Null).await);
    get_once("http://127.0.0.1:31815/").await.unwrap();
    api.until("it is scaled up", &path, |now| generation(now) > asleep)
        .await;
}
