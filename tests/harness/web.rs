//! Requests from outside to node ports and gateways.

use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Empty};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use k8s_openapi::api::core::v1::{Node, Service};
use kube::api::{Api, PostParams};
use serde_json::json;

pub type Http = Client<HttpConnector, Empty<Bytes>>;

/// A client with connections of its own.
pub fn client() -> Http {
    Client::builder(TokioExecutor::new()).build_http()
}

/// The body of a successful response; otherwise an error that describes the response.
pub async fn get(http: &Http, url: &str) -> Result<String, String> {
    let answer = tokio::time::timeout(Duration::from_secs(30), http.get(url.parse().unwrap()))
        .await
        .map_err(|_| "no answer within 30 s".to_owned())?
        .map_err(|e| format!("{e:?}"))?;
    let status = answer.status();
    let body = answer
        .into_body()
        .collect()
        .await
        .map_err(|e| e.to_string())?
        .to_bytes();
    let text = String::from_utf8_lossy(&body).into_owned();
    if status.is_success() {
        Ok(text)
    } else {
        Err(format!("{status}: {text}"))
    }
}

/// The same with a connection of its own.
pub async fn get_once(url: &str) -> Result<String, String> {
    get(&client(), url).await
}

/// Opens a node port for the pods labelled `app=NAME`.
pub async fn node_port(client: &kube::Client, name: &str, port: u16) {
    let services: Api<Service> = Api::namespaced(client.clone(), "default");
    let service = json!({
        "metadata": { "name": name },
        "spec": { "type": "NodePort", "selector": { "app": name }, "ports": [{ "port": 80, "nodePort": port }] },
    });
    let service = serde_json::from_value(service).unwrap();
    services
        .create(&PostParams::default(), &service)
        .await
        .unwrap();
}

/// Where the gateway of a node listens: without TLS, and with it.
pub async fn gateway(client: &kube::Client, node: &str) -> (SocketAddr, SocketAddr) {
    let api: Api<Node> = Api::all(client.clone());
    let node = api.get(node).await.unwrap();
    let addresses = node.status.unwrap().addresses.unwrap();
    let address = addresses
        .iter()
        .find(|one| one.type_ == "InternalIP")
        .unwrap();
    let ports = &node.metadata.annotations.unwrap()["euston.dev/gateway"];
    let port = |name: &str| {
        let mut pairs = ports.split(',').filter_map(|pair| pair.split_once('='));
        let (_, port) = pairs.find(|(one, _)| *one == name).unwrap();
        format!("{}:{port}", address.address).parse().unwrap()
    };
    (port("http"), port("https"))
}
