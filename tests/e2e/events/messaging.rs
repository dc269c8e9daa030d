//! `wasmcloud:messaging` 0.2 and 0.3 between the pods of two nodes.

use euston_tests::wait::until;
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, ListParams, LogParams};
use serde_json::{Value, json};

use crate::cluster::Cluster;
use crate::harness::events::{apply, delete, get, namespace, path, relay_objects, until_object};
use crate::web::get_once;

pub const SUBSCRIPTIONS: &str = "euston.dev/subscriptions";

/// A Deployment of a guest, whose pods have these annotations and are spread over the nodes.
pub fn deployment(
    namespace: &str,
    name: &str,
    guest: &str,
    replicas: u32,
    annotations: Value,
) -> Value {
    let [mut object, _] = relay_objects(namespace, name, None);
    object["spec"]["replicas"] = json!(replicas);
    let template = &mut object["spec"]["template"];
    template["metadata"]["annotations"] = annotations;
    template["spec"]["containers"][0]["image"] = json!(format!("{guest}:v1"));
    template["spec"]["topologySpreadConstraints"] = json!([{
        "maxSkew": 1, "topologyKey": "kubernetes.io/hostname", "whenUnsatisfiable": "DoNotSchedule",
        "labelSelector": {"matchLabels": {"app": name}},
    }]);
    object
}

pub async fn start(client: &kube::Client, deployment: Value) {
    let replicas = deployment["spec"]["replicas"].clone();
    let path = path(&apply(client, deployment).await);
    until_object(client, &path, |found| {
        found["status"]["availableReplicas"] == replicas
    })
    .await;
}

/// A pod that sends messages for the test.
pub struct Sender(String);

impl Sender {
    pub async fn start(client: &kube::Client, namespace: &str, node_ip: &str) -> Self {
        start(
            client,
            deployment(namespace, "sender", "messenger", 1, json!({})),
        )
        .await;
        let [_, mut service] = relay_objects(namespace, "sender", None);
        service["spec"]["type"] = json!("NodePort");
        let port = &apply(client, service).await["spec"]["ports"][0]["nodePort"];
        let url = format!("http://{node_ip}:{port}");
        until("the sender responds", || get_once(&url)).await;
        Self(url)
    }

    /// The reply or the error.
    pub async fn call(&self, target: &str) -> String {
        let response = get_once(&format!("{}/{target}", self.0)).await;
        response.unwrap_or_else(|error| error.replace("502 Bad Gateway", "error"))
    }
}

/// The logs of a Deployment's pods, once they contain `text` so many times in all.
async fn logs(
    client: &kube::Client,
    namespace: &str,
    name: &str,
    text: &str,
    times: usize,
) -> Vec<String> {
    let pods: Api<Pod> = Api::namespaced(client.clone(), namespace);
    until(&format!("{name} logs {text:?} {times} times"), || async {
        let listed = pods
            .list(&ListParams::default().labels(&format!("app={name}")))
            .await;
        let mut logs = Vec::new();
        for pod in listed.map_err(|error| error.to_string())? {
            let log = pods
                .logs(&pod.metadata.name.unwrap(), &LogParams::default())
                .await;
            logs.push(log.map_err(|error| error.to_string())?);
        }
        match logs.concat().matches(text).count() == times {
            true => Ok(logs),
            false => Err(format!("{logs:?}")),
        }
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn pods_exchange_messages_within_their_namespace_and_its_policies() {
    let cluster = Cluster::start(&["--nodes", "2"]);
    cluster.push_guests(&["messenger", "messenger-async"]);
    let client = &cluster.client().await;
    let policy = |mode: &str| {
        let mut object = namespace(mode);
        object["metadata"]["annotations"] = json!({
            "euston.dev/capabilities": "files,outgoing-http", "euston.dev/capabilities-mode": mode,
        });
        object
    };
    for object in [namespace("other"), policy("enforce"), policy("deny-calls")] {
        apply(client, object).await;
    }
    let handler = |namespace, name, annotations| {
        deployment(namespace, name, "messenger-async", 1, annotations)
    };
    let workers = deployment(
        "default",
        "workers",
        "messenger",
        2,
        json!({SUBSCRIPTIONS: "task.*"}),
    );
    let broadcast =
        json!({SUBSCRIPTIONS: "task.counted", "euston.dev/consumer-group": "broadcast"});
    let mut echo = handler("default", "echo", json!({SUBSCRIPTIONS: "echo, ask.>"}));
    echo["metadata"]["annotations"] = json!({"euston.dev/scale-to-zero": "2s"});
    let [_, echo_service] = relay_objects("default", "echo", None);
    let (sender, denied, ..) = tokio::join!(
        Sender::start(client, "default", "127.0.0.1"),
        Sender::start(client, "deny-calls", "127.0.0.1"),
        start(client, workers),
        start(
            client,
            deployment("default", "audit", "messenger-async", 2, broadcast)
        ),
        start(client, echo),
        apply(client, echo_service),
        start(client, handler("other", "spy", json!({SUBSCRIPTIONS: ">"}))),
        start(
            client,
            handler("deny-calls", "deaf", json!({SUBSCRIPTIONS: ">"}))
        ),
        apply(
            client,
            handler("enforce", "forbidden", json!({SUBSCRIPTIONS: ">"}))
        ),
        apply(client, handler("other", "unsubscribed", json!({}))),
    );

    // The pods are Ready, so no message is lost.
    for _ in 0..40 {
        assert_eq!(
            sender.call("publish?subject=task.counted").await,
            "published"
        );
    }
    let shares = logs(client, "default", "workers", "got task.counted", 40).await;
    assert!(shares.iter().all(|log| log.contains("got")), "{shares:?}");
    logs(client, "default", "audit", "got task.counted", 80).await;

    let reply = sender.call("request?subject=ask.task.a&body=hi").await;
    assert!(
        reply.starts_with("workers-") && reply.ends_with(" hi"),
        "{reply}"
    );
    let large = sender
        .call("request?subject=echo&body=ab&times=524288")
        .await;
    assert!(large == "ab".repeat(1 << 19), "{large:.100}");
    for (target, expected) in [
        ("request?subject=echo", ""),
        ("publish?subject=unheard", "published"),
        ("request?subject=task.a.b", "error: no responders"),
        (
            "request?subject=ask.unheard",
            r#"Error::Other("no responders")"#,
        ),
        ("publish?subject=task.*", "error: the subject is not valid"),
        ("request?subject=a..b", "error: the subject is not valid"),
        (
            "publish?subject=echo&body=a&times=1048577",
            "error: the message is larger than 1048576 bytes",
        ),
        ("publish?subject=task.a&body=fail", "published"),
        ("publish?subject=echo&body=fail", "published"),
        (
            "request?subject=task.b&body=fail&ms=300",
            "error: the request timed out",
        ),
    ] {
        assert_eq!(sender.call(target).await, expected, "{target}");
    }
    logs(
        client,
        "default",
        "workers",
        r#""task.a": the handler returned "asked to""#,
        1,
    )
    .await;
    logs(client, "default", "echo", "returned retry", 1).await;

    let refusal = denied.call("publish?subject=a").await;
    assert!(refusal.contains("capability events"), "{refusal}");
    logs(client, "deny-calls", "deaf", "does not allow events", 1).await;
    for (namespace, why) in [("enforce", "needs events"), ("other", "list its subjects")] {
        let pods = format!("/api/v1/namespaces/{namespace}/pods");
        until_object(client, &pods, |pods| pods.to_string().contains(why)).await;
    }

    // Only the workers may reach `echo`.
    let ingress = json!({"from": [{"podSelector": {"matchLabels": {"app": "workers"}}}], "ports": [{"port": 4222}]});
    let mut policy = json!({
        "apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": {"namespace": "default", "name": "echo"},
        "spec": {"podSelector": {"matchLabels": {"app": "echo"}}, "ingress": [ingress]},
    });
    let replies = async |target: &str, expected: &str| {
        until(target, || async {
            let reply = sender.call(target).await;
            (reply == expected).then_some(()).ok_or(reply)
        })
        .await;
    };
    apply(client, policy.clone()).await;
    until("a message is denied", || async {
        sender.call("publish?subject=echo").await;
        let log = logs(client, "default", "echo", "got echo fail", 1)
            .await
            .concat();
        let is_denied = log.contains(r#"dropped a message on "echo""#);
        is_denied.then_some(()).ok_or(log)
    })
    .await;
    let refusal = sender.call("request?subject=echo&ms=300").await;
    assert_eq!(refusal, "error: the request timed out");
    policy["spec"]["ingress"][0]["from"][0]["podSelector"]["matchLabels"]["app"] = json!("sender");
    apply(client, policy).await;
    replies("request?subject=echo&body=again&ms=2000", "again").await;

    // `echo` has had no HTTP request, and the handlers' failures were not repeated.
    let deployments = "/apis/apps/v1/namespaces/default/deployments";
    let echo = get(client, &format!("{deployments}/echo")).await;
    assert_eq!(echo["spec"]["replicas"], 1);
    logs(client, "default", "echo", "got echo fail", 1).await;
    assert_eq!(logs(client, "other", "spy", "got", 0).await.len(), 1);
    delete(client, &format!("{deployments}/workers")).await;
    replies("request?subject=task.a&ms=500", "error: no responders").await;
}
