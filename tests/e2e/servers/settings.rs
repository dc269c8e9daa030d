//! A server as a systemd service with a configuration file.

use std::os::unix::net::UnixDatagram;
use std::process::Command;

use euston_tests::wait::PATIENCE;
use k8s_openapi::api::core::v1::Node;
use kube::Api;
use rustix::process::{Pid, Signal, kill_process};

use super::{Machine, Site};
use crate::cluster::binary;

#[tokio::test]
async fn a_server_follows_its_configuration_file_and_notifies_systemd() {
    let site = Site::new();
    let (config, socket) = (site.data("config.yaml"), site.data("notify"));
    let text = format!(
        "name: ignored\naddress: {}\ndata-dir: {}\ningress-http: off\n\
         node-label:\n  - disk=ssd\n  - topology.kubernetes.io/zone=a\nnode-taint: dedicated=batch:NoSchedule\n",
        site.address(1),
        site.data("s1").display()
    );
    std::fs::write(&config, text).unwrap();
    let systemd = UnixDatagram::bind(&socket).unwrap();
    systemd.set_read_timeout(Some(PATIENCE)).unwrap();
    let mut command = Command::new(binary());
    command
        .args(["server", "--name", "s1", "--config"])
        .arg(&config);
    let server = Machine::spawn(command.env("NOTIFY_SOCKET", &socket));
    let next_state = || loop {
        let mut buffer = [0; 256];
        let length = systemd.recv(&mut buffer).unwrap();
        let state = String::from_utf8_lossy(&buffer[..length]).trim().to_owned();
        if !state.starts_with("EXTEND_TIMEOUT_USEC=") {
            break state;
        }
    };
    assert_eq!(next_state(), "READY=1");

    let node: Node = Api::all(server.client().await).get("s1").await.unwrap();
    let labels = node.metadata.labels.unwrap();
    assert_eq!(labels["disk"], "ssd");
    assert_eq!(labels["topology.kubernetes.io/zone"], "a");
    let taints = serde_json::to_value(node.spec.unwrap().taints).unwrap();
    let expect =
        serde_json::json!([{"key": "dedicated", "value": "batch", "effect": "NoSchedule"}]);
    assert_eq!(taints, expect);

    kill_process(Pid::from_child(&server.child), Signal::TERM).unwrap();
    assert_eq!(next_state(), "STOPPING=1");
}
