//! The pools behind a server's routes, filled by one namespace with requests whose bodies never arrive.

use std::sync::Arc;

use euston_tests::wait::PATIENCE;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::client::ConfigExt;
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::cluster::Cluster;
use crate::network::create;

/// Returns the status of the response, and the open connection.
async fn send(config: &kube::Config, line: String, chunks: &str) -> (u16, TlsStream<TcpStream>) {
    let tls = TlsConnector::from(Arc::new(config.rustls_client_config().unwrap()));
    let port = config.cluster_url.port_u16().unwrap();
    let stream = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
    let mut stream = tls
        .connect("127.0.0.1".try_into().unwrap(), stream)
        .await
        .unwrap();
    let request =
        format!("{line} HTTP/1.1\r\nhost: test\r\ntransfer-encoding: chunked\r\n\r\n{chunks}");
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut start = [0; 12];
    stream.read_exact(&mut start).await.unwrap();
    (
        String::from_utf8_lossy(&start[9..]).parse().unwrap(),
        stream,
    )
}

#[tokio::test]
async fn stalled_uploads_of_a_namespace_leave_room_for_another() {
    let cluster = Cluster::start(&[]);
    let (config, client) = (cluster.config().await, cluster.client().await);
    for number in 0..20 {
        let spec = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}});
        let claim = json!({"metadata": {"name": format!("n{number}")}, "spec": spec});
        create::<PersistentVolumeClaim>(&client, claim).await;
    }
    // The status is that of an empty body. An import reports its error after the head of its response.
    for (route, count, expect) in [
        (
            "POST /euston/v1/databases/NAME/execute?create=true",
            40,
            400,
        ),
        ("POST /euston/v1/brokers/NAME/events", 120, 400),
        ("PUT /v2/NAME/manifests/v1", 70, 400),
        ("PUT /euston/v1/volumes/NAME/files", 20, 200),
    ] {
        let stall = |number| {
            send(
                &config,
                route.replace("NAME", &format!("default/n{number}")),
                "",
            )
        };
        let mut stalled: FuturesUnordered<_> = (0..count).map(stall).collect();
        let mut open = Vec::new();
        while !matches!(open.last(), Some((429, _))) {
            let next = timeout(PATIENCE, stalled.next()).await.expect(route);
            open.push(next.expect(route));
        }
        let other = send(
            &config,
            route.replace("NAME", "kube-public/quiet"),
            "0\r\n\r\n",
        );
        assert_eq!(
            timeout(PATIENCE, other).await.expect(route).0,
            expect,
            "{route}"
        );
    }
}
