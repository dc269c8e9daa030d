//! Applications without a control plane. [`restart`] has restarts while it is available.

mod capabilities;
mod restart;

use std::fs::File;
use std::os::unix::fs::PermissionsExt;

use http_body_util::BodyExt;
use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::api::networking::v1::{Ingress, NetworkPolicy};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::failure::is_ready;
use super::*;
use crate::web::{get_once, node_port};

async fn create<K>(client: &kube::Client, object: Value)
where
    K: kube::Resource<DynamicType = (), Scope = NamespaceResourceScope>,
    K: Clone + std::fmt::Debug + Serialize + DeserializeOwned,
{
    let object: K = serde_json::from_value(object).unwrap();
    let api = Api::default_namespaced(client.clone());
    api.create(&PostParams::default(), &object).await.unwrap();
}

/// A Deployment or StatefulSet whose pods have the label `app=NAME`.
fn workload(name: &str, replicas: i32, pod: Value) -> Value {
    let labels = json!({"app": name});
    json!({"metadata": {"name": name}, "spec": {
        "replicas": replicas, "selector": {"matchLabels": labels},
        "template": {"metadata": {"labels": labels}, "spec": pod},
    }})
}

/// The spec of a pod that serves `hello` on a node.
fn hello_on(node: &str) -> Value {
    json!({"nodeName": node, "containers": [{"name": "main", "image": "hello:v1"}]})
}

/// Waits until there are `count` pods, all ready. Returns their names and uids.
async fn ready_pods(client: &kube::Client, count: usize) -> Vec<(String, String)> {
    let pods: Api<Pod> = Api::default_namespaced(client.clone());
    until(&format!("{count} pods are ready"), || async {
        let list = pods.list(&ListParams::default()).await;
        let list = list.map_err(|error| error.to_string())?.items;
        let id = |pod: &Pod| {
            (
                pod.metadata.name.clone().unwrap(),
                pod.metadata.uid.clone().unwrap(),
            )
        };
        match list.len() == count && list.iter().all(is_ready) {
            true => Ok(list.iter().map(id).collect()),
            false => Err(format!(
                "{:?}",
                list.iter()
                    .map(|pod| (id(pod), is_ready(pod)))
                    .collect::<Vec<_>>()
            )),
        }
    })
    .await
}

/// Starts a machine that has joined before, without waiting for it. Returns it with the file of its log.
fn start_offline(site: &Site, role: &str, name: &str, number: u8) -> (Machine, PathBuf) {
    let log = site.data(&format!("{name}.log"));
    let mut command = site.command(role, name, number);
    if role == "agent" {
        command.args(["--server", &site.url(1)]);
    }
    command.args(["--eviction-hard", EVICTION]);
    command
        .stdout(Stdio::null())
        .stderr(File::create(&log).unwrap());
    let machine = Machine {
        child: command.spawn().unwrap(),
        said: Value::Null,
    };
    (machine, log)
}

async fn responds(url: &str, text: &str) {
    until(&format!("{url} responds with {text:?}"), || async {
        let response = get_once(url).await.unwrap_or_else(|error| error);
        assert!(!response.starts_with("404"), "{url}: {response}");
        response.contains(text).then_some(()).ok_or(response)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn applications_serve_without_quorum_and_come_back_from_the_checkpoint() {
    let site = Site::new();
    let mut first = site.server(1, None, &[]);
    let mut second = site.server(2, Some(1), &["--no-agent"]);
    let mut agent = site.agent(1);
    site.voters("s1", 2).await;
    let client = &first.client().await;
    site.ask("s1", &["image", "push", &guest("hello.wasm"), "hello:v1"]);

    let named = json!({"name": "web"});
    create::<Secret>(
        client,
        json!({"metadata": named, "stringData": {"NAME": "cardamom"}}),
    )
    .await;
    create::<ConfigMap>(
        client,
        json!({"metadata": named, "data": {"menu": "ginger"}}),
    )
    .await;
    let web = json!({"nodeName": "w1", "volumes": [{"name": "etc", "configMap": named}], "containers": [{
        "name": "main", "image": "hello:v1", "imagePullPolicy": "Always", "envFrom": [{"secretRef": named}],
        "volumeMounts": [{"name": "etc", "mountPath": "/config"}],
    }]});
    create::<Deployment>(client, workload("web", 1, web)).await;
    let backend = json!({"service": {"name": "web", "port": {"number": 80}}});
    create::<Ingress>(
        client,
        json!({"metadata": named, "spec": {"defaultBackend": backend}}),
    )
    .await;
    let listeners = json!([{"name": "http", "protocol": "HTTP", "port": 80}]);
    let redirect =
        json!({"type": "RequestRedirect", "requestRedirect": {"hostname": "moved.example"}});
    let rules = json!([{"matches": [{"path": {"value": "/moved"}}], "filters": [redirect]}]);
    for (kind, spec) in [
        (
            "Gateway",
            json!({"gatewayClassName": "euston", "listeners": listeners}),
        ),
        ("HTTPRoute", json!({"parentRefs": [named], "rules": rules})),
    ] {
        const API: &str = "gateway.networking.k8s.io/v1";
        let object = json!({"apiVersion": API, "kind": kind, "metadata": named, "spec": spec});
        until("the Gateway API is served", || async {
            let request = http::Request::post(format!(
                "/apis/{API}/namespaces/default/{}s",
                kind.to_lowercase()
            ));
            let request = request
                .header("content-type", "application/json")
                .body(object.to_string().into_bytes());
            client
                .request_text(request.unwrap())
                .await
                .map_err(|error| error.to_string())
        })
        .await;
    }
    let closed = json!({"app": "closed"});
    create::<Pod>(
        client,
        json!({"metadata": {"name": "closed", "labels": closed}, "spec": hello_on("s1")}),
    )
    .await;
    create::<NetworkPolicy>(
        client,
        json!({"metadata": named, "spec": {"podSelector": {"matchLabels": closed}}}),
    )
    .await;
    create::<StatefulSet>(client, workload("fenced", 1, hello_on("w1"))).await;
    let mut pinned = hello_on("w1");
    pinned["tolerations"] =
        json!([{"key": "node.kubernetes.io/unreachable", "operator": "Exists"}]);
    create::<StatefulSet>(client, workload("pinned", 1, pinned)).await;
    let mut idle = workload("idle", 1, hello_on("w1"));
    idle["metadata"]["annotations"] = json!({"euston.dev/scale-to-zero": "2s"});
    idle["spec"]["template"]["spec"]["automountServiceAccountToken"] = json!(false);
    create::<Deployment>(client, idle).await;
    for (name, port) in ["web", "closed", "fenced", "pinned", "idle"]
        .into_iter()
        .zip(30_620..)
    {
        node_port(client, name, port).await;
    }
    // Through the server's node, so that most requests cross to the agent.
    let [web, closed, fenced, pinned, idle] =
        [0, 1, 2, 3, 4].map(|index| format!("http://{}:{}/", site.address(1), 30_620 + index));
    let gateway = format!("http://{}/", crate::web::gateway(client, "w1").await.0);
    let all_serve = async || {
        responds(&web, "cardamom").await;
        responds(&format!("{web}file?path=/config/menu"), "ginger").await;
        responds(&closed, "403").await;
        responds(&format!("{pinned}env"), "pinned-0").await;
    };
    all_serve().await;
    responds(&format!("{idle}env"), "idle-").await;
    responds(&format!("{fenced}env"), "fenced-0").await;
    // `idle` is scaled to zero.
    let before = ready_pods(client, 4).await;

    let dripping =
        crate::web::client().get(format!("{fenced}drip?n=1000&ms=1000").parse().unwrap());
    let dripping = dripping.await.unwrap().into_body();
    second.kill();
    responds(&fenced, "503").await;
    // A response in flight fails too, long before the request's timeout.
    let rest = tokio::time::timeout(PATIENCE, dripping.collect()).await;
    assert!(rest.unwrap().is_err());
    get_once(&pinned).await.unwrap();
    get_once(&idle).await.unwrap();

    first.kill();
    agent.kill();
    let (_first, _) = start_offline(&site, "server", "s1", 1);
    (agent, _) = start_offline(&site, "agent", "w1", 101);
    responds(&gateway, "cardamom").await;
    responds(&format!("{gateway}moved"), "302").await;
    all_serve().await;
    responds(&format!("{idle}env"), "idle-").await;
    let refused = get_once(&fenced).await.unwrap_err();
    assert!(refused.starts_with("503"), "{refused}");

    agent.kill();
    let checkpoint = site.data("w1").join("nodes/w1/checkpoint");
    assert_eq!(
        checkpoint.metadata().unwrap().permissions().mode() & 0o777,
        0o600
    );
    let text = std::fs::read_to_string(&checkpoint).unwrap();
    std::fs::write(&checkpoint, text.replace("hello:v1", "hello:v2")).unwrap();
    let (_agent, log) = start_offline(&site, "agent", "w1", 101);
    until("the damage is reported", || async {
        let log = std::fs::read_to_string(&log).unwrap();
        log.contains("it is damaged").then_some(()).ok_or(log)
    })
    .await;
    responds(&gateway, "503").await;

    let _second = site.server(2, None, &["--no-agent"]);
    all_serve().await;
    responds(&format!("{fenced}env"), "fenced-0").await;
    assert_eq!(ready_pods(client, 4).await, before);
    // The node that ran from its checkpoint follows the API again.
    let pods: Api<Pod> = Api::default_namespaced(client.clone());
    pods.delete("closed", &DeleteParams::default())
        .await
        .unwrap();
    ready_pods(client, 3).await;
    responds(&closed, "503").await;
}
