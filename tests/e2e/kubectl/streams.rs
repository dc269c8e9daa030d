//! exec, attach, cp, port-forward and proxy, as users of kubectl know them.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::Stdio;

use euston_tests::wait::PATIENCE;

use super::{Kubectl, Watching};
use crate::cluster::Cluster;
use crate::web;

/// `tool` reads its standard input and repeats it; `web` is an HTTP component.
const PODS: &str = r#"
apiVersion: v1
kind: ConfigMap
metadata: { name: conf }
data: { flour: rye }
---
apiVersion: v1
kind: Pod
metadata: { name: tool }
spec:
  containers:
    - name: main
      image: toolbox:v1
      stdin: true
      env: [{ name: WHO, value: kate }]
      volumeMounts: [{ name: data, mountPath: /data }, { name: conf, mountPath: /conf }]
  volumes: [{ name: data, emptyDir: {} }, { name: conf, configMap: { name: conf } }]
---
apiVersion: v1
kind: Pod
metadata: { name: web, labels: { app: web } }
spec:
  containers:
    - { name: main, image: "hello:v1", env: [{ name: NAME, value: tom }], ports: [{ containerPort: 8080 }, { containerPort: 9090 }] }
---
apiVersion: v1
kind: Service
metadata: { name: web }
spec: { selector: { app: web }, ports: [{ port: 80, targetPort: 8080, name: http }] }
"#;

/// A command, its standard input, whether it succeeds, and what it prints. Nothing here has a blank
/// within a word.
const STEPS: &[super::steps::Step] = &[
    ("apply -f -", PODS, true, "pod/tool created"),
    (
        "wait pod/tool pod/web --for=condition=Ready --timeout=50s",
        "",
        true,
        "pod/web condition met",
    ),
    // A command of its own, in the same environment.
    ("exec tool -- echo flour butter", "", true, "flour butter"),
    ("exec tool -- env WHO", "", true, "kate"),
    ("exec tool -- cat /conf/flour", "", true, "rye"),
    ("exec tool -- warn careful", "", true, "careful"),
    ("exec -i tool -- cat", "sugar", true, "sugar"),
    ("exec -i tool -- put /data/a", "eggs", true, ""),
    ("exec tool -- cat /data/a", "", true, "eggs"),
    (
        "exec tool -- exit 7",
        "",
        false,
        "command terminated with exit code 7",
    ),
    ("exec tool -c none -- echo", "", false, "container none"),
    ("exec nobody -- echo", "", false, "NotFound"),
    (
        "exec web -- echo",
        "",
        false,
        "cannot be run as a command: it is an HTTP server",
    ),
    // Attaches to a running container.
    (
        "run talk -i --rm --restart=Never --image=toolbox:v1",
        "hello\nbye\n",
        true,
        "you said \"bye\"",
    ),
    // It prints all its output before kubectl can attach.
    (
        "run short -i --rm --restart=Never --image=toolbox:v1 -- echo flour",
        "",
        true,
        "flour",
    ),
    // Through the API server.
    (
        "get --raw /api/v1/namespaces/NS/pods/web/proxy/?x=1",
        "",
        true,
        "tom",
    ),
    // It listens on every port that it names.
    (
        "get --raw /api/v1/namespaces/NS/pods/web:9090/proxy/",
        "",
        true,
        "tom",
    ),
    (
        "get --raw /api/v1/namespaces/NS/services/http:web:http/proxy/status/200",
        "",
        true,
        "",
    ),
    (
        "get --raw /api/v1/namespaces/NS/services/web:80/proxy/env",
        "",
        true,
        "NAME=tom",
    ),
    (
        "get --raw /api/v1/namespaces/NS/services/web:81/proxy/",
        "",
        false,
        "no service port 81 found for service",
    ),
    (
        "get --raw /api/v1/namespaces/NS/pods/web:81/proxy/",
        "",
        false,
        "no container of a pod listens there",
    ),
    (
        "get --raw /api/v1/nodes/node-1/proxy/healthz",
        "",
        true,
        "ok",
    ),
];

/// With these kubectl speaks SPDY at once, as clients did before version 1.31 and as it does itself
/// where a proxy does not let WebSockets through.
const SPDY: &[(&str, &str)] = &[
    ("KUBECTL_REMOTE_COMMAND_WEBSOCKETS", "false"),
    ("KUBECTL_PORT_FORWARD_WEBSOCKETS", "false"),
];

fn streams_reach_into_pods_over_websockets(kubectl: &Kubectl) {
    reach(kubectl, &[]);
}
test_with_each_kubectl!(streams_reach_into_pods_over_websockets);

fn streams_reach_into_pods_over_spdy(kubectl: &Kubectl) {
    reach(kubectl, SPDY);
}
test_with_each_kubectl!(streams_reach_into_pods_over_spdy);

fn reach(kubectl: &Kubectl, envs: &'static [(&'static str, &'static str)]) {
    let cluster = Cluster::start(&[]);
    cluster.push_guests(&["toolbox", "hello"]);
    let kubectl = &Kubectl {
        envs,
        ..kubectl.clone()
    };
    let namespace = "test";
    let create = format!("create namespace {namespace}");
    kubectl.expect(&cluster, "default", &create, "", (true, "created"));
    for (line, input, succeeds, prints) in STEPS {
        let line = line.replace("NS", namespace);
        kubectl.expect(&cluster, namespace, &line, input, (*succeeds, prints));
    }
    much(kubectl, &cluster, namespace);
    copies(kubectl, &cluster, namespace);
    for target in ["pod/web", "service/web"] {
        forwards(kubectl, &cluster, namespace, target);
    }
    let delete = format!("delete namespace {namespace} --timeout=50s");
    kubectl.expect(&cluster, "default", &delete, "", (true, "deleted"));
}

/// Megabytes both ways, without a loss.
fn much(kubectl: &Kubectl, cluster: &Cluster, namespace: &str) {
    let version = &kubectl.version;
    let input = "0123456789abcdef".repeat(200_000);
    let (success, text) = kubectl.run(cluster, namespace, "exec -i tool -- put /data/much", &input);
    assert!(success, "{version}: {text}");
    let (success, text) = kubectl.run(cluster, namespace, "exec tool -- cat /data/much", "");
    assert!(success, "{version}");
    assert!(
        text == input,
        "{version}: {} of {}",
        text.len(),
        input.len()
    );
}

fn copies(kubectl: &Kubectl, cluster: &Cluster, namespace: &str) {
    let here = tempfile::tempdir().unwrap();
    let (from, to) = (here.path().join("from"), here.path().join("to"));
    std::fs::create_dir_all(from.join("sub")).unwrap();
    std::fs::write(from.join("sub/a"), "flour").unwrap();
    std::fs::write(from.join("b"), vec![7; 300_000]).unwrap();
    let (from, to) = (from.display(), to.display());
    for (line, succeeds, prints) in [
        (format!("cp {from} tool:/data/in"), true, ""),
        ("exec tool -- cat /data/in/sub/a".into(), true, "flour"),
        (format!("cp tool:/data/in {to}"), true, ""),
        (format!("cp --retries=2 tool:/data/in/b {to}/c"), true, ""),
        (format!("cp {from}/b tool:/conf/b"), false, "read-only"),
        (format!("cp {from}/b tool:/tmp/b"), true, ""),
        // It may end before it prints what tar said.
        (format!("cp tool:/none {to}"), false, "exit code 2"),
    ] {
        kubectl.expect(cluster, namespace, &line, "", (succeeds, prints));
    }
    let copied = |name: &str| std::fs::read(here.path().join("to").join(name)).unwrap();
    assert_eq!(copied("sub/a"), b"flour");
    assert_eq!(copied("b"), vec![7; 300_000]);
    assert_eq!(copied("c"), vec![7; 300_000]);
}

fn forwards(kubectl: &Kubectl, cluster: &Cluster, namespace: &str, target: &str) {
    let port = if target.starts_with("pod") { 8080 } else { 80 };
    let line = format!("port-forward {target} :{port} :81 --address 127.0.0.1");
    let line = match target.starts_with("pod") {
        true => line,
        // A Service has no such port to name.
        false => line.replace(" :81", ""),
    };
    let mut command = kubectl.command(cluster, namespace, &line);
    command.stderr(Stdio::null());
    let forwarding = Watching::start(command);
    // What else it prints is shown if this never comes.
    let local = || {
        let mut others = Vec::new();
        loop {
            let next = forwarding.next(&format!("{line}: {others:?}"));
            if let Some((_, rest)) = next.split_once("127.0.0.1:") {
                return rest.split(' ').next().unwrap().to_owned();
            }
            others.push(next);
        }
    };
    let first = local();
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()
        .unwrap();
    let get = |port: &str, path: &str| {
        let url = format!("http://127.0.0.1:{port}{path}");
        runtime.block_on(async { web::get(&web::client(), &url).await })
    };
    let version = &kubectl.version;
    for path in ["/", "/env", "/bytes?n=3000000"] {
        let answer = get(&first, path).unwrap_or_else(|error| panic!("{version}: {path}: {error}"));
        match path {
            "/bytes?n=3000000" => assert_eq!(answer.len(), 3_000_000, "{version}"),
            _ => assert!(answer.contains("tom"), "{version}: {answer}"),
        }
    }
    if target.starts_with("pod") {
        at_once(&first, version);
        let second = local();
        assert!(
            get(&second, "/").is_err(),
            "{version}: nothing listens on 81"
        );
    }
    forwarding.interrupt();
}

/// Opens all connections before the first request, as a load generator does.
fn at_once(port: &str, version: &str) {
    let open = || TcpStream::connect(("127.0.0.1", port.parse().unwrap())).unwrap();
    let connections: Vec<_> = (0..200).map(|_| open()).collect();
    for mut connection in &connections {
        connection.set_read_timeout(Some(PATIENCE)).unwrap();
        connection.write_all(b"GET / HTTP/1.0\r\n\r\n").unwrap();
    }
    for (i, mut connection) in connections.iter().enumerate() {
        let mut answer = String::new();
        let read = connection.read_to_string(&mut answer);
        // A busy machine delivers the burst slowly enough for the pod to shed a part of it.
        let is_shed = answer.starts_with("HTTP/1.0 503 ") && answer.ends_with("try again in 1 s\n");
        assert!(
            read.is_ok() && (answer.contains("tom") || is_shed),
            "{version}: connection {i}: {read:?} {answer:?}"
        );
    }
}
