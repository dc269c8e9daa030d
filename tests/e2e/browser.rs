//! A browser's requests over HTTPS and HTTP/2, through the pod's node and through another.

use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use euston_tests::wait::until;
use http::{Request, response};
use http_body_util::{BodyExt, Empty};
use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use k8s_openapi::api::core::v1::{Pod, Secret, Service};
use k8s_openapi::api::networking::v1::Ingress;
use serde_json::json;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use crate::cluster::Cluster;
use crate::network::create;
use crate::web::gateway;

const HOST: &str = "shop.example";

async fn send(
    (tls, at): (&TlsConnector, SocketAddr),
    method: &str,
    cookies: &[&str],
) -> anyhow::Result<(response::Parts, Bytes)> {
    let stream = TcpStream::connect(at).await?;
    let stream = tls.connect(HOST.try_into()?, stream).await?;
    let (mut sender, connection) =
        http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await?;
    tokio::spawn(connection);
    let mut request = Request::builder()
        .method(method)
        .uri(format!("https://{HOST}/client"));
    for cookie in cookies {
        request = request.header("cookie", *cookie);
    }
    let response = sender
        .send_request(request.body(Empty::<Bytes>::new())?)
        .await?;
    let (head, body) = response.into_parts();
    Ok((head, body.collect().await?.to_bytes()))
}

#[tokio::test]
async fn a_component_sees_the_scheme_and_all_cookies_on_any_node() {
    let cluster = Cluster::start(&["--nodes", "2"]);
    cluster.push_guests(&["hello"]);
    let client = &cluster.client().await;
    let pod = json!({"metadata": {"name": "hello", "labels": {"app": "hello"}},
        "spec": {"nodeName": "node-2", "containers": [{"name": "main", "image": "hello:v1"}]}});
    create::<Pod>(client, pod).await;
    let service = json!({"metadata": {"name": "hello"},
        "spec": {"selector": {"app": "hello"}, "ports": [{"port": 80}]}});
    create::<Service>(client, service).await;
    let dir = tempfile::tempdir().unwrap();
    let authority = euston_tls::Authority::load_or_create(dir.path()).unwrap();
    let issued = authority
        .issue_server("shop", &[], &[HOST.to_owned()])
        .unwrap();
    let secret = json!({"metadata": {"name": "shop"}, "type": "kubernetes.io/tls",
        "stringData": {"tls.crt": issued.cert_pem, "tls.key": issued.key_pem}});
    create::<Secret>(client, secret).await;
    let ingress = json!({"metadata": {"name": "shop"}, "spec": {
        "tls": [{"hosts": [HOST], "secretName": "shop"}],
        "defaultBackend": {"service": {"name": "hello", "port": {"number": 80}}},
    }});
    create::<Ingress>(client, ingress).await;

    let mut tls = euston_tls::client_config(authority.ca_pem(), None).unwrap();
    tls.alpn_protocols = vec![b"h2".to_vec()];
    let tls = TlsConnector::from(Arc::new(tls));
    let large = format!("c={}", "x".repeat(30_000));
    for node in ["node-2", "node-1"] {
        let to = (&tls, gateway(client, node).await.1);
        until("the component responds", || async {
            match send(to, "GET", &[]).await {
                Ok((head, _)) if head.status == 200 => Ok(()),
                other => Err(format!("{other:?}")),
            }
        })
        .await;
        let (_, body) = send(to, "GET", &["a=1", "b=2", &large]).await.unwrap();
        let start = String::from_utf8_lossy(&body[..body.len().min(40)]);
        assert!(
            body == format!("https a=1; b=2; {large}\n"),
            "{node}: {start}"
        );
        let (head, body) = send(to, "HEAD", &["a=1"]).await.unwrap();
        assert_eq!(head.status, 200, "{node}");
        assert_eq!(head.headers["content-length"], "10", "{node}");
        assert!(body.is_empty(), "{node}");
    }
}
