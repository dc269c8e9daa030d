//! Two nodes, seen from outside: Ingresses on both, policies on every path, and a Deployment that
//! scales to zero.

mod gateway_api;
mod protections;
mod teams;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use euston_tests::wait::{PATIENCE, until};
use futures::future::join_all;
use http::Request;
use http_body_util::{BodyExt, Empty};
use hyper_util::client::legacy::Client as HttpClient;
use hyper_util::rt::TokioExecutor;
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::{Pod, Secret, Service};
use k8s_openapi::api::networking::v1::{Ingress, NetworkPolicy};
use kube::api::{Api, DeleteParams, Patch, PatchParams, PostParams};
use kube::{Client, Resource};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use crate::cluster::Cluster;
use crate::web::gateway;

/// The name that clients ask for.
const SHOP: &str = "shop.example";

pub async fn create<K>(client: &Client, object: Value)
where
    K: Resource<DynamicType = (), Scope = k8s_openapi::NamespaceResourceScope>
        + Clone
        + DeserializeOwned
        + serde::Serialize
        + std::fmt::Debug,
{
    let api: Api<K> = Api::namespaced(client.clone(), "default");
    let object = serde_json::from_value(object).unwrap();
    api.create(&PostParams::default(), &object).await.unwrap();
}

/// Sends a request, and returns the status and body.
async fn ask(
    mut io: impl AsyncRead + AsyncWrite + Unpin,
    host: &str,
    path: &str,
) -> Result<String, String> {
    let request = format!("GET {path} HTTP/1.1\r\nhost: {host}\r\nconnection: close\r\n\r\n");
    let exchange = async {
        io.write_all(request.as_bytes()).await?;
        let mut answer = String::new();
        io.read_to_string(&mut answer).await?;
        Ok::<_, std::io::Error>(answer)
    };
    let answer = exchange.await.map_err(|error| error.to_string())?;
    match answer.strip_prefix("HTTP/1.1 200 ") {
        Some(_) => Ok(answer),
        None => Err(answer),
    }
}

async fn get(at: SocketAddr, host: &str, path: &str) -> Result<String, String> {
    let stream = TcpStream::connect(at)
        .await
        .map_err(|error| error.to_string())?;
    ask(stream, host, path).await
}

/// Waits until a request fails with this text.
async fn fails(at: SocketAddr, why: &str) {
    until(why, || async move {
        match get(at, SHOP, "/").await {
            Err(answer) if answer.contains(why) => Ok(()),
            other => Err(format!("{other:?}")),
        }
    })
    .await;
}

async fn succeeds(at: SocketAddr) {
    until("the shop answers", || get(at, SHOP, "/")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_node_is_a_gateway_and_policies_hold_on_every_way() {
    let cluster = Cluster::start(&["--nodes", "2"]);
    cluster.push_guests(&["frontend", "backend", "hello"]);
    let client = cluster.client().await;
    let client = &client;
    for (name, node) in [("frontend", "node-1"), ("backend", "node-2")] {
        let pod = json!({
            "metadata": {"name": name, "labels": {"app": name}},
            "spec": {"nodeSelector": {"kubernetes.io/hostname": node},
                "containers": [{"name": "main", "image": format!("{name}:v1"), "ports": [{"name": "http", "containerPort": 80}]}]},
        });
        create::<Pod>(client, pod).await;
        let service = json!({"metadata": {"name": name},
            "spec": {"selector": {"app": name}, "ports": [{"port": 80}]}});
        create::<Service>(client, service).await;
    }
    let dir = tempfile::tempdir().unwrap();
    let authority = euston_tls::Authority::load_or_create(dir.path()).unwrap();
    let shown = authority
        .issue_server("shop", &[], &[SHOP.to_owned()])
        .unwrap();
    let secret = json!({"metadata": {"name": "shop"}, "type": "kubernetes.io/tls",
        "stringData": {"tls.crt": shown.cert_pem, "tls.key": shown.key_pem}});
    create::<Secret>(client, secret).await;
    let backend = |name: &str| json!({"service": {"name": name, "port": {"number": 80}}});
    let ingress = json!({"metadata": {"name": "shop"}, "spec": {
        "tls": [{"hosts": [SHOP], "secretName": "shop"}],
        "rules": [{"host": SHOP, "http": {"paths": [{"path": "/", "pathType": "Prefix", "backend": backend("frontend")}]}}],
    }});
    create::<Ingress>(client, ingress).await;

    let (first, second) = (
        gateway(client, "node-1").await,
        gateway(client, "node-2").await,
    );
    let tls = euston_tls::client_config(authority.ca_pem(), None).unwrap();
    let tls = TlsConnector::from(Arc::new(tls));
    for (http, https) in [first, second] {
        succeeds(http).await;
        let other = get(http, "other.example", "/").await.unwrap_err();
        assert!(other.starts_with("HTTP/1.1 404 "), "{other}");
        until("the certificate is there", || async {
            let stream = TcpStream::connect(https).await.map_err(|e| e.to_string())?;
            let name = SHOP.try_into().unwrap();
            let stream = tls.connect(name, stream).await.map_err(|e| e.to_string())?;
            ask(stream, SHOP, "/").await
        })
        .await;
    }
    let api: Api<Ingress> = Api::namespaced(client.clone(), "default");
    until("the Ingress has both addresses", || async {
        let status = api.get("shop").await.unwrap().status;
        let text = serde_json::to_string(&status).unwrap();
        let both = text.contains("\"127.0.0.1\"") && text.contains("\"127.0.0.2\"");
        if both { Ok(()) } else { Err(text) }
    })
    .await;

    policies(client, first.0, second.0).await;
    sleeper(client, [first.0, second.0]).await;
}

/// The front end and the back end are on different nodes. Policies apply at both ends of a call,
/// and at the gateway.
async fn policies(client: &Client, first: SocketAddr, second: SocketAddr) {
    let api: Api<NetworkPolicy> = Api::namespaced(client.clone(), "default");
    let apply = |name: &'static str, spec: Value| {
        let api = api.clone();
        async move {
            let policy = json!({"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy",
                "metadata": {"name": name}, "spec": spec});
            let params = PatchParams::apply("test").force();
            api.patch(name, &params, &Patch::Apply(policy))
                .await
                .unwrap();
        }
    };
    let app = |name: &str| json!({"matchLabels": {"app": name}});
    apply("backend", json!({"podSelector": app("backend")})).await;
    fails(first, "the bakery does not answer").await;
    let from = json!([{"from": [{"podSelector": app("frontend")}], "ports": [{"port": "http"}]}]);
    apply(
        "backend",
        json!({"podSelector": app("backend"), "ingress": from}),
    )
    .await;
    succeeds(second).await;
    apply(
        "frontend",
        json!({"podSelector": app("frontend"), "policyTypes": ["Egress"]}),
    )
    .await;
    fails(second, "the bakery does not answer").await;
    let to = json!([{"to": [{"podSelector": app("backend")}]}]);
    apply(
        "frontend",
        json!({"podSelector": app("frontend"), "policyTypes": ["Egress"], "egress": to}),
    )
    .await;
    succeeds(first).await;
    apply(
        "gate",
        json!({"podSelector": app("frontend"), "policyTypes": ["Ingress"]}),
    )
    .await;
    fails(first, "HTTP/1.1 403 ").await;
    fails(second, "HTTP/1.1 403 ").await;
    for name in ["backend", "frontend", "gate"] {
        api.delete(name, &DeleteParams::default()).await.unwrap();
    }
    succeeds(first).await;
}

/// An idle Deployment has no pods, and a thousand concurrent clients all get their responses.
async fn sleeper(client: &Client, gateways: [SocketAddr; 2]) {
    let labels = json!({"app": "sleeper"});
    let deployment = json!({
        "metadata": {"name": "sleeper", "annotations": {"euston.dev/scale-to-zero": "2s"}},
        "spec": {"replicas": 2, "selector": {"matchLabels": labels}, "template": {
            // A hard limit: a request that finds all pods busy waits instead of being rejected.
            "metadata": {"labels": labels, "annotations": {"euston.dev/requests-at-once": "16"}},
            "spec": {"containers": [{"name": "main", "image": "hello:v1", "ports": [{"containerPort": 80}]}]},
        }},
    });
    create::<Deployment>(client, deployment).await;
    let service = json!({"metadata": {"name": "sleeper"}, "spec": {"selector": labels, "ports": [{"port": 80}]}});
    create::<Service>(client, service).await;
    let ingress = json!({"metadata": {"name": "sleeper"}, "spec": {
        "defaultBackend": {"service": {"name": "sleeper", "port": {"number": 80}}}}});
    create::<Ingress>(client, ingress).await;
    let api: Api<Deployment> = Api::namespaced(client.clone(), "default");
    until("the Deployment sleeps", || async {
        let now = api.get("sleeper").await.unwrap();
        let (wanted, there) = (now.spec.replicas, now.status.unwrap_or_default().replicas);
        match (wanted, there.unwrap_or(0)) {
            (Some(0), 0) => Ok(()),
            other => Err(format!("{other:?}")),
        }
    })
    .await;
    let asleep = api.get("sleeper").await.unwrap().metadata.generation;
    let burst = (0..4).map(|number| async move {
        let http: HttpClient<_, Empty<Bytes>> = HttpClient::builder(TokioExecutor::new())
            .http2_only(true)
            .build_http();
        let asked = (0..250).map(|_| async {
            for _ in 0..PATIENCE.as_secs() {
                let request = Request::get(format!("http://{}/", gateways[number % 2]));
                let request = request.body(Empty::new()).unwrap();
                let (head, body) = http.request(request).await.unwrap().into_parts();
                let body = body.collect().await.unwrap().to_bytes();
                // On a slow machine the burst arrives over seconds, which is overload for a running pod.
                let shed = ["the container is busy", "too many requests are waiting"];
                if !shed.iter().any(|text| body.starts_with(text.as_bytes())) {
                    return assert_eq!(head.status, 200, "{body:?}");
                }
                let seconds = head.headers["retry-after"]
                    .to_str()
                    .unwrap()
                    .parse()
                    .unwrap();
                tokio::time::sleep(Duration::from_secs(seconds)).await;
            }
            panic!("the request was shed each time");
        });
        join_all(asked).await.len()
    });
    assert_eq!(join_all(burst).await.iter().sum::<usize>(), 1000);
    // Whatever served the first requests, pods are created for the following ones.
    until("the Deployment wakes", || async {
        let now = api.get("sleeper").await.unwrap().metadata.generation;
        if now > asleep {
            Ok(())
        } else {
            Err(format!("its generation is {now:?}"))
        }
    })
    .await;
    // It has its previous replicas, or on a slow machine has scaled to zero again.
    let now = api.get("sleeper").await.unwrap();
    let noted = now.metadata.annotations.unwrap_or_default();
    let noted = noted.get("euston.dev/replicas-awake").cloned();
    let replicas = now.spec.replicas;
    assert!(
        matches!(
            (replicas, noted.as_deref()),
            (Some(2), None) | (Some(0), Some("2"))
        ),
        "{replicas:?} {noted:?}"
    );
}
