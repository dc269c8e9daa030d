//! A server that imports `euston:process`: its readiness, its stop, and the files that it finds.

use std::time::Duration;

use euston_tests::wait::until;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

use crate::harness::cluster::guest;
use crate::harness::events::{delete, path, until_object};
use crate::harness::installation::Installation;
use crate::harness::site::Machine;
use crate::harness::web;

const LINE_MAX: Duration = Duration::from_secs(60);
const CA_BUNDLE: &str = "/etc/ssl/certs/ca-certificates.crt";

/// A connection to the guest `daemon`.
struct Client(BufReader<TcpStream>);

impl Client {
    /// Empty at the end of the connection.
    async fn line(&mut self) -> String {
        let mut line = String::new();
        let read = tokio::time::timeout(LINE_MAX, self.0.read_line(&mut line));
        let _ = read.await.expect("no line");
        line.trim_end().replace("\\n", "\n")
    }

    async fn request(&mut self, line: &str) -> String {
        let _ = self.0.write_all(format!("{line}\n").as_bytes()).await;
        self.line().await
    }

    async fn read(&mut self, path: &str) -> String {
        self.request(&format!("read {path}")).await
    }
}

struct Node {
    server: Machine,
    api: kube::Client,
    host: Installation,
}

impl Node {
    async fn start() -> Self {
        let host = Installation::new();
        let server = host.server(&json!({}));
        (host.site).ask("s1", &["image", "push", &guest("daemon.wasm"), "daemon:v1"]);
        let api = server.client().await;
        Self { server, api, host }
    }

    /// Creates a pod behind a node port, and returns its path. A finalizer keeps its last status.
    async fn pod(&self, name: &str, port: u16, mut spec: Value, more: Value) -> String {
        let mut container = json!({"name": "main", "image": "daemon:v1", "args": ["serve"], "ports": [{"containerPort": 80}]});
        for (field, value) in more.as_object().unwrap() {
            container[field] = value.clone();
        }
        spec["containers"] = json!([container]);
        let metadata = json!({"name": name, "namespace": "default", "labels": {"app": name}, "finalizers": ["example.com/keep"]});
        let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec});
        self.host.apply(pod.clone()).await;
        web::node_port(&self.api, name, port).await;
        path(&pod)
    }

    async fn config_map(&self, data: Value) {
        let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "own"}, "data": data});
        self.host.apply(map).await;
    }

    /// Connects through the node port of a machine.
    async fn connect(&self, machine: u8, port: u16) -> Client {
        until("the server responds", || async {
            let stream = TcpStream::connect((self.host.site.address(machine), port)).await;
            let mut client = Client(BufReader::new(stream.map_err(|error| error.to_string())?));
            let echo = client.request("hi").await;
            (echo == "hi").then_some(client).ok_or(echo)
        })
        .await
    }

    /// Waits for a field of a pod's status.
    async fn status(&self, pod: &str, field: &str) -> Value {
        let find = |pod: &Value| pod["status"].pointer(field).cloned();
        find(&until_object(&self.api, pod, |pod| find(pod).is_some()).await).unwrap()
    }

    async fn exit_code(&self, pod: &str) -> Value {
        self.status(pod, "/containerStatuses/0/state/terminated/exitCode")
            .await
    }
}

fn on_stop(value: &str) -> Value {
    json!([{"name": "ON_STOP", "value": value}])
}

fn own_volume() -> Value {
    json!({"volumes": [{"name": "own", "configMap": {"name": "own"}}]})
}

#[tokio::test]
async fn a_server_is_told_to_stop_and_its_exit_code_is_reported() {
    let node = Node::start().await;
    let sidecar = json!({"name": "side", "image": "daemon:v1", "args": ["idle"], "restartPolicy": "Always", "env": on_stop("8")});
    let spec = json!({"initContainers": [sidecar], "terminationGracePeriodSeconds": 600});
    let hook = json!({"preStop": {"exec": {"command": ["daemon", "hook"]}}});
    let pod = node
        .pod(
            "busy",
            30_001,
            spec,
            json!({"env": on_stop("7"), "lifecycle": hook}),
        )
        .await;
    let (mut idle, mut busy) = (node.connect(1, 30_001).await, node.connect(1, 30_001).await);
    tokio::spawn(async move { while busy.request("work 1").await == "work 1" {} });
    delete(&node.api, &pod).await;
    assert_eq!(idle.line().await, "bye after hook");
    assert_eq!(node.exit_code(&pod).await, 7);
    let of_sidecar = "/initContainerStatuses/0/state/terminated/exitCode";
    assert_eq!(node.status(&pod, of_sidecar).await, 8);

    let spec = json!({"terminationGracePeriodSeconds": 1});
    let pod = node
        .pod("slow", 30_002, spec, json!({"env": on_stop("ignore")}))
        .await;
    node.connect(1, 30_002).await;
    delete(&node.api, &pod).await;
    assert_eq!(node.exit_code(&pod).await, 137);

    // It restarts after a failed probe although it exits with 0.
    let probe = json!({"tcpSocket": {"port": 81}, "failureThreshold": 1, "timeoutSeconds": 2});
    let spec = json!({"restartPolicy": "OnFailure"});
    let pod = node
        .pod("unhealthy", 30_003, spec, json!({"livenessProbe": probe}))
        .await;
    until_object(&node.api, &pod, |pod| {
        let status = &pod["status"]["containerStatuses"][0];
        status["lastState"]["terminated"]["exitCode"] == 0 && status["restartCount"] != 0
    })
    .await;
}

#[tokio::test]
async fn a_servers_last_bytes_reach_its_clients_at_a_reload_and_a_shutdown() {
    let node = Node::start().await;
    let agent = node.host.agent();
    node.pod("web", 30_001, json!({"nodeName": "w1"}), json!({}))
        .await;
    for reloads in [true, false] {
        let (mut local, mut remote) = (
            node.connect(101, 30_001).await,
            node.connect(1, 30_001).await,
        );
        match reloads {
            true => node.host.reload("w1").await.unwrap(),
            false => kill_process(Pid::from_child(&agent.child), Signal::TERM).unwrap(),
        }
        let last = [local.line().await, remote.line().await];
        assert_eq!(last, ["bye"; 2], "reloads: {reloads}");
    }
}

#[tokio::test]
async fn a_server_is_ready_when_it_listens_and_can_watch_thousands_of_sockets() {
    let node = Node::start().await;
    node.config_map(json!({"gate": ""})).await;
    let mut container = json!({"args": ["serve", "/own/gate"], "volumeMounts": [{"name": "own", "mountPath": "/own"}]});
    let plain = node
        .pod("plain", 30_001, own_volume(), container.clone())
        .await;
    container["readinessProbe"] = json!({"tcpSocket": {"port": 80}, "periodSeconds": 3600});
    node.pod("probed", 30_002, own_volume(), container).await;
    let events = "/api/v1/namespaces/default/events?fieldSelector=reason%3DUnhealthy";
    until_object(&node.api, events, |list| list["items"][0].is_object()).await;
    node.status(&plain, "/containerStatuses/0/state/running")
        .await;
    assert_eq!(
        node.status(&plain, "/containerStatuses/0/ready").await,
        false
    );
    node.config_map(json!({"gate": "open"})).await;
    node.connect(1, 30_001).await;
    node.connect(1, 30_002).await;

    let (spec, container) = (
        json!({"restartPolicy": "Never"}),
        json!({"args": ["sources", "4000"], "terminationMessagePolicy": "FallbackToLogsOnError"}),
    );
    let pod = node.pod("sources", 30_003, spec, container).await;
    let ended = node
        .status(&pod, "/containerStatuses/0/state/terminated")
        .await;
    assert_eq!(ended["exitCode"], 0, "{ended}");
}

#[tokio::test]
async fn a_container_finds_cas_time_zones_and_its_host_name_unless_it_has_its_own() {
    let node = Node::start().await;
    node.config_map(json!({"ca-certificates.crt": "own"})).await;
    let root_ca = "/api/v1/namespaces/default/configmaps/kube-root-ca.crt";
    let root_ca = until_object(&node.server.client().await, root_ca, |_| true).await;
    let cluster_ca = root_ca["data"]["ca.crt"].as_str().unwrap().trim();
    let mut ports = 30_001..;
    for is_read_only in [false, true] {
        // The mount, whether it is one file, and whether it replaces the bundle.
        for (mount, is_file, replaces) in [
            ("/own", false, false),
            ("/etc/app.conf", true, false),
            ("/etc/ssl/certs/more.pem", true, false),
            ("/etc/ssl/certs", false, true),
            (CA_BUNDLE, true, true),
        ] {
            let port = ports.next().unwrap();
            let container = json!({
                "securityContext": {"readOnlyRootFilesystem": is_read_only},
                "volumeMounts": [{"name": "own", "mountPath": mount, "subPath": is_file.then_some("ca-certificates.crt")}],
            });
            node.pod(&format!("p{port}"), port, own_volume(), container)
                .await;
            let mut client = node.connect(1, port).await;
            let bundle = client.read(CA_BUNDLE).await;
            let found = (bundle == "own", bundle.contains(cluster_ca));
            assert_eq!(
                found,
                (replaces, !replaces),
                "{mount} {is_read_only}: {bundle:.200}"
            );
            assert!(!is_file || client.read(mount).await == "own", "{mount}");
            assert_eq!(client.read("/etc/hostname").await, format!("p{port}\n"));
            let berlin = "/usr/share/zoneinfo/Europe/Berlin";
            let zone = client.read(berlin).await;
            assert!(
                zone.starts_with("TZif") && zone.contains("CET-1CEST"),
                "{zone}"
            );
            // The next container would notice a change.
            for file in [CA_BUNDLE, berlin] {
                client.request(&format!("write {file}")).await;
            }
        }
    }
}

mod nightly {
    use super::*;

    #[tokio::test]
    async fn a_command_that_never_listens_on_its_port_becomes_ready_after_a_minute_unless_it_was_deployed()
     {
        let node = Node::start().await;
        node.config_map(json!({"gate": ""})).await;
        let container = json!({"args": ["serve", "/own/gate"], "volumeMounts": [{"name": "own", "mountPath": "/own"}]});
        let mut spec = own_volume();
        spec["containers"] = json!([container]);
        spec["containers"][0]["name"] = json!("main");
        spec["containers"][0]["image"] = json!("daemon:v1");
        spec["containers"][0]["ports"] = json!([{"containerPort": 80}]);
        let metadata = json!({"name": "slow", "namespace": "default", "labels": {"euston.dev/deploy": "slow"}});
        let deployed =
            json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec});
        node.host.apply(deployed.clone()).await;
        let deployed = path(&deployed);
        // Its minute ends before that of the other pod.
        until_object(&node.api, &deployed, |pod| {
            pod["status"]["phase"] == "Running"
        })
        .await;
        let pod = node.pod("quiet", 30_001, own_volume(), container).await;
        let events = "/api/v1/namespaces/default/events?fieldSelector=reason%3DNotListening";
        until_object(&node.api, events, |list| list["items"][0].is_object()).await;
        let ready = "/containerStatuses/0/ready";
        assert_eq!(node.status(&pod, ready).await, false);
        tokio::time::sleep(Duration::from_secs(45)).await;
        until_object(&node.api, &pod, |pod| {
            pod["status"].pointer(ready) == Some(&json!(true))
        })
        .await;
        assert_eq!(node.status(&deployed, ready).await, false);
    }
}
