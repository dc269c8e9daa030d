//! What Kubernetes' conformance tests of Services and DNS check, with Wasm guests on two nodes. One
//! pod acts as the client: it fetches the URLs that it receives through the API server's proxy.

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Instant;

use euston_tests::wait::PATIENCE;

use super::at_hand;
use crate::cluster::Cluster;

const PODS: &str = r#"
apiVersion: v1
kind: Pod
metadata: { name: web-1, labels: { app: web } }
spec:
  nodeName: node-1
  containers:
    - name: main
      image: "hello:v1"
      ports: [{ containerPort: 80, hostPort: 21080, hostIP: 127.0.0.1 }]
      env: [{ name: POD_NAME, value: web-1 }]
---
apiVersion: v1
kind: Pod
metadata: { name: web-2, labels: { app: web } }
spec:
  nodeName: node-2
  hostname: second
  subdomain: named
  containers: [{ name: main, image: "hello:v1", ports: [{ containerPort: 80 }], env: [{ name: POD_NAME, value: web-2 }] }]
---
apiVersion: v1
kind: Pod
metadata: { name: client }
spec:
  nodeName: node-1
  containers:
    - { name: main, image: "streams:v1", ports: [{ containerPort: 80 }] }
    - { name: caps, image: "capitals:v1", args: [serve, "7003"] }
---
apiVersion: v1
kind: Pod
metadata: { name: both, labels: { app: both } }
spec:
  nodeName: node-2
  containers: [{ name: main, image: "capitals:v1", args: [serve, "7003"] }]
---
apiVersion: v1
kind: Service
metadata: { name: both }
spec:
  selector: { app: both }
  ports: [{ name: tcp, port: 80, targetPort: 7003 }, { name: udp, port: 80, targetPort: 7003, protocol: UDP }]
---
apiVersion: v1
kind: Service
metadata: { name: named }
spec: { clusterIP: None, selector: { app: web }, ports: [{ port: 80 }] }
---
apiVersion: v1
kind: Service
metadata: { name: changes }
spec: { selector: { app: web }, ports: [{ port: 80 }] }
---
apiVersion: v1
kind: Service
metadata: { name: faithful }
spec:
  type: NodePort
  externalIPs: [198.51.100.7]
  selector: { app: web }
  sessionAffinity: ClientIP
  ports: [{ port: 21081, targetPort: 80, nodePort: 31081 }]
---
apiVersion: v1
kind: Service
metadata: { name: by-hand }
spec: { ports: [{ name: first, port: 80 }, { name: second, port: 81 }] }
"#;

/// A request for this path through the API server's proxy makes `client` fetch the appended URL.
const FETCH: &str = "get --raw /api/v1/namespaces/default/pods/client/proxy/fetch?url=http://";

/// Names as pods know them, and which pod answers.
const NAMES: &[(&str, &str)] = &[
    ("changes/", "web-"),
    ("changes.default/", "web-"),
    ("changes.default.svc/", "web-"),
    ("changes.default.svc.cluster.local/", "web-"),
    ("second.named/", "web-2"),
    ("second.named.default.svc.cluster.local/", "web-2"),
    // Two ports of a Service that lead to two manually created slices.
    ("by-hand/", "web-1"),
    ("by-hand:81/", "web-2"),
    // No node has that address, and pods find the Service there all the same.
    ("198.51.100.7:21081/", "web-"),
];

const ALIAS: &str = r#"patch service changes -p {"spec":{"type":"ExternalName","externalName":"second.named.default.svc.cluster.local","clusterIP":"","clusterIPs":null}}"#;

const NO_ALIAS: &str =
    r#"patch service changes -p {"spec":{"type":"NodePort","externalName":null}}"#;

#[test]
fn services_lead_to_their_pods_by_every_name_and_kind() {
    let Some(kubectl) = at_hand().pop() else {
        return;
    };
    let cluster = Cluster::start(&["--nodes", "2"]);
    cluster.push_guests(&["hello", "streams", "capitals"]);
    let expect = |line: &str, input: &str, prints: &str| {
        kubectl.expect(&cluster, "default", line, input, (true, prints));
    };
    let comes = |line: &str, prints: &str| kubectl.comes(&cluster, "default", line, (true, prints));
    expect("apply -f -", PODS, "created");
    let ready = "wait pod --all --for=condition=Ready --timeout=50s";
    expect(ready, "", "condition met");
    for (name, pod) in [("first", "web-1"), ("second", "web-2")] {
        let line = format!("get pod {pod} -o jsonpath={{.status.podIP}}");
        let (_, ip) = kubectl.run(&cluster, "default", &line, "");
        let slice = serde_json::json!({
            "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice",
            "metadata": {"name": name, "labels": {"kubernetes.io/service-name": "by-hand"}},
            "addressType": "IPv4", "endpoints": [{"addresses": [ip.trim()]}], "ports": [{"name": name, "port": 80}],
        });
        expect("apply -f -", &slice.to_string(), "created");
    }
    for (url, pod) in NAMES {
        comes(&format!("{FETCH}{url}"), pod);
    }
    // One port, two protocols.
    comes("exec client -c caps -- capitals tell both 80 oven", "OVEN");
    comes(
        "exec client -c caps -- capitals send both 80 dough",
        "DOUGH",
    );
    // A Service that becomes another kind, and back.
    expect(ALIAS, "", "patched");
    let kind = "get service changes -o jsonpath={.spec.type}{.spec.clusterIP}.";
    expect(kind, "", "ExternalName.");
    comes(&format!("{FETCH}changes/"), "web-2");
    expect(NO_ALIAS, "", "patched");
    comes(&format!("{FETCH}changes/"), "web-1");

    // With session affinity, an external client stays with one pod through either node.
    let ways = ["127.0.0.1:31081", "127.0.0.2:31081"];
    answer_from(&ways, 1);
    let line = r#"patch service faithful -p {"spec":{"sessionAffinity":"None"}}"#;
    expect(line, "", "patched");
    answer_from(&ways, 2);
    assert!(get("127.0.0.1:21080").contains("web-1"), "a hostPort");
    assert_eq!(get("127.0.0.2:21080"), "", "a hostPort at another hostIP");
}

/// Waits until requests to these addresses are answered by `pods` distinct pods in total.
fn answer_from(ways: &[&str], pods: usize) {
    let end = Instant::now() + PATIENCE;
    loop {
        let answers = ways.iter().flat_map(|way| (0..8).map(move |_| get(way)));
        let found: BTreeSet<String> = answers
            .map(|text| {
                let mut lines = text.lines();
                let said = lines.find(|line| line.contains("web-"));
                said.unwrap_or_default().to_owned()
            })
            .collect();
        if found.len() == pods && !found.contains("") {
            return;
        }
        assert!(Instant::now() < end, "{pods} pods should answer: {found:?}");
    }
}

/// The complete response; empty if nothing listens.
fn get(address: &str) -> String {
    let address: SocketAddr = address.parse().unwrap();
    let Ok(mut stream) = TcpStream::connect_timeout(&address, PATIENCE) else {
        return String::new();
    };
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    let ask = "GET / HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n";
    stream.write_all(ask.as_bytes()).unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    answer
}
