//! Socket semantics and outgoing TLS, as the `netcheck` guest sees them in a pod.

use crate::cluster::Cluster;
use euston_tests::wait::until;
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, LogParams};
use serde_json::{Value, json};
use std::sync::Arc;
use test_support::Identity;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::rustls::pki_types::pem::PemObject;

async fn create(client: &kube::Client, group: &str, resource: &str, object: Value) {
    let request = http::Request::post(format!("/{group}/v1/namespaces/default/{resource}"))
        .header("content-type", "application/json");
    client
        .request_text(request.body(object.to_string().into()).unwrap())
        .await
        .unwrap();
}

/// Runs `netcheck` to its end and returns its log.
async fn run(client: &kube::Client, name: &str, mut container: Value) -> String {
    container["name"] = json!("main");
    container["image"] = json!("netcheck:v1");
    let volume = json!({ "name": "ca", "configMap": { "name": "ca", "optional": true } });
    let spec = json!({ "restartPolicy": "Never", "containers": [container], "volumes": [volume] });
    create(
        client,
        "api",
        "pods",
        json!({ "metadata": { "name": name }, "spec": spec }),
    )
    .await;
    let pods: Api<Pod> = Api::namespaced(client.clone(), "default");
    until(&format!("{name} prints its last line"), || async {
        match pods.logs(name, &LogParams::default()).await {
            Ok(log) if log.contains("\n0.3: ") => Ok(log),
            other => Err(format!("{other:?}")),
        }
    })
    .await
}

pub fn server_config(identity: &Identity) -> ServerConfig {
    let chain = vec![PemObject::from_pem_slice(identity.certificate.as_bytes()).unwrap()];
    let key = PemObject::from_pem_slice(identity.key.as_bytes()).unwrap();
    let config = ServerConfig::builder().with_no_client_auth();
    config.with_single_cert(chain, key).unwrap()
}

/// Starts an HTTPS server with a certificate for `subject` behind the Service `name`, and returns its CA.
async fn serve(client: &kube::Client, name: &str, subject: &str) -> String {
    let identity = Identity::new(&[subject]);
    let acceptor = TlsAcceptor::from(Arc::new(server_config(&identity)));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let handshake = acceptor.accept(stream);
            // HTTP/1.1 connections stay open, so that a pool could hand one to the wrong pod.
            tokio::spawn(async move {
                let (mut lines, mut close) = (BufReader::new(handshake.await?).lines(), false);
                while let Some(line) = lines.next_line().await? {
                    close |= line.ends_with("HTTP/1.0");
                    if line.is_empty() {
                        lines
                            .get_mut()
                            .write_all(b"HTTP/1.1 204 No Content\r\n\r\n")
                            .await?;
                        if close {
                            break;
                        }
                    }
                }
                lines.get_mut().shutdown().await
            });
        }
    });
    let service = json!({ "metadata": { "name": name }, "spec": { "ports": [{ "port": 443 }] } });
    create(client, "api", "services", service).await;
    let slice = json!({
        "metadata": { "name": name, "labels": { "kubernetes.io/service-name": name } },
        "addressType": "IPv4",
        "endpoints": [{ "addresses": ["127.0.0.1"] }],
        "ports": [{ "port": port }],
    });
    create(client, "apis/discovery.k8s.io", "endpointslices", slice).await;
    identity.ca
}

#[tokio::test]
async fn sockets_have_the_specified_addresses_and_error_codes() {
    let cluster = Cluster::start(&[]);
    cluster.push_guests(&["netcheck"]);
    let ip = json!({ "name": "IP", "valueFrom": { "fieldRef": { "fieldPath": "status.podIP" } } });
    let container = json!({ "args": ["sockets", "$(IP)"], "env": [ip] });
    let log = run(&cluster.client().await, "sockets", container).await;
    // The guest connects to a closed port of the pod.
    let (hint, results) = log.split_once('\n').unwrap();
    assert!(hint.contains("localhost is this pod"), "{log}");
    assert_eq!(results, "std: Ok(())\n0.2: Ok(())\n0.3: Ok(())\n");
}

#[tokio::test]
async fn a_private_ca_is_trusted_only_by_the_pods_that_mount_it() {
    let cluster = Cluster::start(&[]);
    let client = &cluster.client().await;
    let bundle = serve(client, "api", "api").await
        + &serve(client, "by-ip", "127.0.0.1").await
        + &serve(client, "misnamed", "other").await;
    create(
        client,
        "api",
        "configmaps",
        json!({ "metadata": { "name": "ca" }, "data": { "ca.pem": bundle } }),
    )
    .await;
    cluster.push_guests(&["netcheck"]);
    let path = "/etc/ssl/certs/ca-certificates.crt";
    let mounted = |host: &str| {
        json!({
            "args": ["tls", host],
            "volumeMounts": [{ "name": "ca", "mountPath": path, "subPath": "ca.pem" }],
        })
    };
    let configured = |file: &str| {
        json!({
            "args": ["tls", "api"],
            "env": [{ "name": "SSL_CERT_FILE", "value": file }],
            "volumeMounts": [{ "name": "ca", "mountPath": "/ca" }],
        })
    };
    let trusted = [
        "https: Ok(204)",
        "0.2: Ok(\"HTTP/1.1 204",
        "0.3: Ok(\"HTTP/1.1 204",
    ];
    let rejected = [
        "TlsCertificateError",
        "0.2: Err",
        "0.3: Err",
        "WARN tls: TLS handshake",
        "WARN wasi:tls: TLS handshake",
    ];
    for (name, container, expected) in [
        ("mounted", mounted("api"), &trusted[..]),
        ("configured", configured("/ca/ca.pem"), &trusted),
        ("ip-certificate", mounted("by-ip"), &trusted[..1]),
        ("without", json!({ "args": ["tls", "api"] }), &rejected),
        ("wrong-name", mounted("misnamed"), &rejected),
        (
            "typo",
            configured("/ca/typo"),
            &["cannot read the CA bundle \"/ca/typo\""],
        ),
    ] {
        let log = run(client, name, container).await;
        assert!(
            expected.iter().all(|text| log.contains(text)),
            "{name}: {log}"
        );
    }
}
