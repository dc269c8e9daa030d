//! Which clients a load balancer admits, and when a machine behind it is deleted.

use std::net::SocketAddr;

use euston_tests::wait::until;
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpSocket;

use super::{Kubectl, POOL_IS_SERVED, pool, repository};
use crate::cluster::{Cluster, binary, free_port};

const RANGES: &str = "service.beta.kubernetes.io/load-balancer-source-ranges";
const ALLOWED: &str = "127.34.1.9";
const OTHER: &str = "127.34.2.9";
const ADDRESS: &str = "get service hello -o jsonpath={.status.loadBalancer.ingress[*].ip}";

fn private_service(port: u16, node_port: u16) -> String {
    format!(
        "apiVersion: v1\nkind: Service\nmetadata: {{name: hello, annotations: {{{RANGES}: '192.0.2.0/24, 127.34.1.0/24'}}}}\n\
         spec: {{type: LoadBalancer, selector: {{app: hello}}, ports: [{{port: {port}, targetPort: 80, nodePort: {node_port}}}]}}"
    )
}

/// Waits until a client at the address `from` gets this status, or no response.
async fn responds(to: &str, from: &str, expect: Option<&str>) {
    let get = || async {
        let socket = TcpSocket::new_v4()?;
        socket.bind(SocketAddr::new(from.parse().unwrap(), 0))?;
        let mut stream = socket.connect(to.parse().unwrap()).await?;
        let request = b"GET / HTTP/1.1\r\nhost: hello.test\r\nconnection: close\r\n\r\n";
        stream.write_all(request).await?;
        let mut response = String::new();
        stream.read_to_string(&mut response).await?;
        std::io::Result::Ok(response)
    };
    until(&format!("{from} gets {expect:?} from {to}"), || async {
        let response = get().await.unwrap_or_default();
        let is_expected = response.split(' ').nth(1) == expect;
        if is_expected { Ok(()) } else { Err(response) }
    })
    .await;
}

/// Serves a Service with source ranges, checks them, and then adds a restriction that nothing enforces.
async fn admits_only_its_ranges(cluster: &Cluster, node_port: u16) -> (Kubectl, String) {
    let (kubectl, port) = (Kubectl(cluster.kubeconfig()), free_port());
    cluster.push_guests(&["hello"]);
    let create = "create deployment hello --image hello:v1 --port 80";
    kubectl.run(create, "").unwrap();
    let service = private_service(port, node_port);
    let invalid = kubectl.run("apply -f -", &service.replace("/24,", ","));
    assert!(invalid.unwrap_err().contains("must be a valid CIDR"));
    kubectl
        .run("apply --warnings-as-errors -f -", &service)
        .unwrap();
    let ip = kubectl.until(ADDRESS, |ip| !ip.is_empty()).await;
    let address = format!("{ip}:{port}");
    responds(&address, ALLOWED, Some("200")).await;
    responds(&address, OTHER, None).await;

    let internal = "annotate service hello networking.gke.io/load-balancer-type=Internal";
    let output = kubectl.run(internal, "").unwrap();
    responds(&address, ALLOWED, None).await;
    (kubectl, output)
}

#[tokio::test]
async fn the_nodes_enforce_restrictions_or_serve_no_client() {
    let http = free_port();
    let cluster = Cluster::start(&[&format!("--ingress-http={http}")]);
    let (kubectl, output) = admits_only_its_ranges(&cluster, 30_073).await;
    assert!(output.contains("gets no load balancer"), "{output}");
    kubectl.until(ADDRESS, str::is_empty).await;

    let gateway = format!("127.0.0.1:{http}");
    for line in [
        "expose deployment hello --name web --port 80",
        "create ingress web --rule hello.test/*=web:80",
    ] {
        kubectl.run(line, "").unwrap();
    }
    responds(&gateway, OTHER, Some("200")).await;
    let annotate = "annotate ingress web nginx.ingress.kubernetes.io/auth-type=basic";
    let output = kubectl.run(annotate, "").unwrap();
    assert!(output.contains("responds with 403"), "{output}");
    responds(&gateway, OTHER, Some("403")).await;
}

#[tokio::test]
async fn the_local_provider_enforces_restrictions_or_serves_no_client() {
    let cluster = Cluster::start(&["--cloud-provider=local"]);
    let (kubectl, _) = admits_only_its_ranges(&cluster, 30_074).await;
    kubectl
        .shows("describe service hello", "cannot enforce the annotation")
        .await;
}

#[tokio::test]
async fn a_machine_is_deleted_after_it_has_left_the_load_balancer() {
    let dir = tempfile::tempdir().unwrap();
    // The timeout ends the agent of a failed test.
    let agent = json!([
        "timeout",
        "400",
        binary(),
        "agent",
        "--data-dir=agent",
        "--address=127.34.3.2",
        "--eviction-hard=nodefs.available<1Mi",
        format!("--agent-port={}", free_port()),
    ]);
    let exec = json!({
        "command": "/usr/bin/env", "args": ["python3", repository().join("tests/e2e/cloud/balancer_provider.py")],
        "loadBalancers": true, "deregistrationDelay": "2s", "config": {"dir": dir.path(), "agent": agent, "delay": 2},
    });
    let config = dir.path().join("cloud.yaml");
    std::fs::write(&config, json!({"exec": exec}).to_string()).unwrap();
    let config = format!("--cloud-config={}", config.display());
    let cluster = Cluster::start(&["--cloud-provider=exec", &config]);
    let kubectl = Kubectl(cluster.kubeconfig());
    kubectl.until(POOL_IS_SERVED, |_| true).await;
    kubectl.apply(&pool("web", "minSize: 1, maxSize: 1"));
    kubectl.apply(&private_service(free_port(), 30_075));
    let read = |name: &str| std::fs::read_to_string(dir.path().join(name)).unwrap_or_default();
    let balancer = until("the load balancer has the machine", || async {
        Some(read("balancer"))
            .filter(|text| text.contains("test://"))
            .ok_or_else(|| read("balancer"))
    })
    .await;
    let ranges = r#""sourceRanges": ["192.0.2.0/24", "127.34.1.0/24"]"#;
    assert!(balancer.contains(ranges), "{balancer}");

    std::fs::write(dir.path().join("fail"), "").unwrap();
    kubectl.run("delete nodepool web --wait=false", "").unwrap();
    let kept = "has not left the load balancer of the Service default/hello";
    kubectl.shows("describe nodepool web", kept).await;
    assert_eq!(read("deleted"), "");
    std::fs::remove_file(dir.path().join("fail")).unwrap();
    // A change ends the back-off.
    kubectl.run("label service hello retry=now", "").unwrap();
    kubectl.until(POOL_IS_SERVED, str::is_empty).await;
    assert_eq!(read("deleted"), r#""in time""#);
}
