//! What `dev` prints: where the cluster is, what runs, how to reach it.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context;
use euston_client::Api;
use euston_images::Pushed;
use k8s_openapi::api::core::v1::Service;
use serde::Serialize;

use super::args::DevArgs;
use super::boot::Cluster;
use super::manifest::Applied;
use super::nodes;
use super::rollout::{RolledOut, State};

const FIRST_APPLICATION: &str = "
Next, run the export line in another terminal, and then

  euston new greeter --template rust   # or go, typescript, python
  cd greeter && euston deploy
";

/// A description of the cluster; `-o json` prints it unchanged.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Summary {
    api: String,
    kubeconfig: PathBuf,
    data_dir: PathBuf,
    temporary: bool,
    nodes: Vec<Node>,
    /// Where the first node serves Ingresses; the others do on their own addresses.
    ingress: Vec<String>,
    /// From the start to all nodes Ready.
    ready_seconds: f64,
    pub(crate) images: Vec<Pushed>,
    deployments: Vec<State>,
    services: Vec<Reachable>,
    problems: Vec<String>,
}

#[derive(Debug, Serialize)]
struct Node {
    name: String,
    address: String,
}

/// A Service that can be reached from outside.
#[derive(Debug, Serialize)]
struct Reachable {
    name: String,
    namespace: String,
    urls: Vec<String>,
}

impl Summary {
    pub(crate) fn new(cluster: &Cluster, args: &DevArgs, ready: Duration) -> Self {
        let nodes = (1..=args.nodes).map(|n| Node {
            name: nodes::name(n),
            address: DevArgs::node_address(n).to_string(),
        });
        let (http, https) = cluster.ingress_ports();
        let ingress = [("http", http, 80), ("https", https, 443)];
        let ingress = ingress.into_iter().filter_map(|(scheme, port, usual)| {
            let address = DevArgs::node_address(1);
            match port? {
                port if port == usual => Some(format!("{scheme}://{address}")),
                port => Some(format!("{scheme}://{address}:{port}")),
            }
        });
        Self {
            ingress: ingress.collect(),
            api: cluster.url.clone(),
            kubeconfig: cluster.place.kubeconfig(),
            data_dir: cluster.place.path().to_path_buf(),
            temporary: cluster.place.is_temporary(),
            nodes: nodes.collect(),
            ready_seconds: ready.as_secs_f64(),
            images: Vec::new(),
            deployments: Vec::new(),
            services: Vec::new(),
            problems: Vec::new(),
        }
    }

    /// Adds the Deployments and Services of the manifests. Returns a message for each node port that is not open.
    ///
    /// # Errors
    /// When a Service cannot be read.
    pub(crate) async fn add(
        &mut self,
        cluster: &Cluster,
        applied: &[Applied],
        rolled_out: RolledOut,
    ) -> anyhow::Result<Vec<String>> {
        let mut unbound = Vec::new();
        self.deployments = rolled_out.deployments;
        self.problems = rolled_out.problems;
        for service in applied.iter().filter(|a| a.kind == "Service") {
            let namespace = service.namespace.as_deref().unwrap_or("default");
            let api: Api<Service> = Api::namespaced(cluster.admin.clone(), namespace);
            let found = api
                .get_opt(&service.name)
                .await
                .with_context(|| format!("cannot read the Service {}", service.name))?;
            let (name, mut urls) = (service.name.clone(), Vec::new());
            for port in found.iter().flat_map(node_ports) {
                let at = SocketAddr::from((DevArgs::node_address(1), port));
                match cluster.node_port_listening(at).await {
Ok(()) => urls.push(format!("http://{at}")),
Err(error) => unbound.push(format!(
                        "Service {namespace}/{name} is not served on port {port}: {error}; stop the program or cluster \
                         that uses the port, or choose another nodePort"
)),
}
            }
            if !urls.is_empty() {
                let namespace = namespace.to_owned();
                self.services.push(Reachable {
                    name,
                    namespace,
                    urls,
                });
            }
        }
        self.problems.extend_from_slice(&unbound);
        Ok(unbound)
    }

    /// What is known once the nodes are Ready.
    pub(crate) fn cluster_text(&self) -> String {
        let (count, s) = (
            self.nodes.len(),
            if self.nodes.len() == 1 { "" } else { "s" },
        );
        let end = if self.temporary {
            ", removed at the end"
        } else {
            ""
        };
        let shown = match self.nodes.as_slice() {
            [first, .., last] => {
                format!(
                    "{} ({}) to {} ({})",
                    first.name, first.address, last.name, last.address
                )
            }
            [one] => format!("{} ({})", one.name, one.address),
            [] => "none".to_owned(),
        };
        let ingress = match self.ingress.join(", ") {
            none if none.is_empty() => "off".to_owned(),
            some => some,
        };
        format!(
            "Euston {}: {count} node{s} Ready after {:.2} s\n\n  API      {}\n  nodes    {shown}\n  ingress  {ingress}\n  data     {}{end}\n\n  export KUBECONFIG={}\n\n",
            env!("CARGO_PKG_VERSION"),
            self.ready_seconds,
            self.api,
            self.data_dir.display(),
            quoted(&self.kubeconfig),
        )
    }

    /// Instructions for using the cluster.
    pub(crate) fn closing_text(&self) -> String {
        let pki = |name: &str| quoted(&self.data_dir.join("pki").join(name));
        let mut text = String::from("\nReach it with\n\n");
        for service in &self.services {
            for url in &service.urls {
                text.push_str(&format!(
                    "  curl {url}/   # Service {}/{}\n",
                    service.namespace, service.name
                ));
            }
        }
        text.push_str("  euston dashboard   # traffic, logs and health in your browser\n");
        text.push_str("  kubectl get pods --all-namespaces\n");
        text.push_str(&format!(
            "  curl --cacert {} --cert {} --key {} {}/version\n",
            pki("ca.crt"),
            pki("admin.crt"),
            pki("admin.key"),
            self.api
        ));
        if self.images.is_empty() && self.deployments.is_empty() {
            text.push_str(FIRST_APPLICATION);
        }
        text.push_str("\nCtrl-C stops it.\n");
        text
    }
}

/// The TCP node ports of a Service.
fn node_ports(service: &Service) -> Vec<u16> {
    let specs = service.spec.iter();
    specs
        .filter(|spec| matches!(spec.type_.as_deref(), Some("NodePort" | "LoadBalancer")))
        .flat_map(|spec| spec.ports.iter().flatten())
        .filter(|p| p.protocol.as_deref().is_none_or(|p| p == "TCP"))
        .filter_map(|p| p.node_port?.try_into().ok())
        .collect()
}

/// A path for a shell: quoted where it holds anything that a shell might change.
fn quoted(path: &std::path::Path) -> String {
    let text = path.display().to_string();
    let plain = |c: char| c.is_ascii_alphanumeric() || "/._-+:@%".contains(c);
    if !text.is_empty() && text.chars().all(plain) {
        text
    } else {
        format!("'{}'", text.replace('\'', r"'\''"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    #[test]
    fn only_tcp_node_ports_get_urls() {
        let check = |spec: Value, expect: &[u16]| {
            let service: Service =
                serde_json::from_value(json!({"metadata": {"name": "s"}, "spec": spec})).unwrap();
            assert_eq!(node_ports(&service), expect, "{spec}");
        };
        let ports = json!([{"port": 80, "nodePort": 30080}, {"port": 53, "protocol": "UDP", "nodePort": 30053}]);
        check(json!({"type": "NodePort", "ports": ports}), &[30080]);
        check(json!({"type": "LoadBalancer", "ports": ports}), &[30080]);
        check(json!({"type": "ClusterIP", "ports": [{"port": 80}]}), &[]);
        check(json!({"type": "NodePort", "ports": [{"port": 80}]}), &[]);
    }

    #[test]
    fn paths_survive_a_shell() {
        for (path, expect) in [
            ("/tmp/a-b_1.x", "/tmp/a-b_1.x"),
            ("/a b", "'/a b'"),
            ("/a'b", r"'/a'\''b'"),
            ("/$x", "'/$x'"),
        ] {
            assert_eq!(quoted(std::path::Path::new(path)), expect);
        }
    }
}
