//! A cluster of two nodes with single pods behind node ports, and an optional neighbour on the first node.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::ensure;
use k8s_openapi::api::core::v1::{Pod, Service};
use kube::Api;
use kube::api::{DeleteParams, PostParams};
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::cluster::{self, Cluster, Setting, call, free_node_port};
use crate::throughput::responds;

/// The requests per sandbox that count as reuse: the default of `wasmtime serve` for WASI 0.3.
pub(crate) const REUSED: u32 = 128;
const NEIGHBOUR: &str = "neighbour";
const NEIGHBOUR_GUEST: &str = "hello";
/// For a pod to become Ready, which includes compiling its guest.
const READY_MAX: Duration = Duration::from_secs(180);
const POLL: Duration = Duration::from_millis(50);

#[derive(Clone, Copy)]
pub(crate) enum Node {
    First = 1,
    Second = 2,
}

/// A pod and its NodePort Service.
pub(crate) struct App<'a> {
    pub(crate) name: &'a str,
    /// The name of an example that has been [pushed](TwoNodes::push).
    pub(crate) guest: &'a str,
    pub(crate) node: Node,
    pub(crate) sandbox_requests: u32,
    /// A path that returns 200.
    pub(crate) path: &'a str,
}

/// A port that both nodes listen on.
#[derive(Clone, Copy)]
pub(crate) struct NodePort(u16);

impl NodePort {
    pub(crate) fn on(self, node: Node) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, node as u8], self.0))
    }
}

pub(crate) struct TwoNodes<'a> {
    at: &'a Setting<'a>,
    cluster: Cluster,
    pods: Api<Pod>,
    has_neighbour: bool,
}

impl<'a> TwoNodes<'a> {
    pub(crate) async fn start(at: &'a Setting<'a>, name: &str) -> anyhow::Result<Self> {
        let cluster = Box::pin(Cluster::start_with(at, name, &["--nodes", "2"])).await?;
        let nodes = Self {
            at,
            pods: Api::default_namespaced(cluster.client.clone()),
            cluster,
            has_neighbour: false,
        };
        nodes.push(NEIGHBOUR_GUEST).await?;
        Ok(nodes)
    }

    pub(crate) fn pid(&self) -> anyhow::Result<u32> {
        self.cluster.pid()
    }

    pub(crate) async fn push(&self, guest: &str) -> anyhow::Result<()> {
        let file = self.at.example(guest)?;
        cluster::push(self.at, self.cluster.kubeconfig(), &file, &image(guest)).await
    }

    /// Returns when the pod responds through both nodes.
    pub(crate) async fn serve(&mut self, app: &App<'_>) -> anyhow::Result<NodePort> {
        let port = NodePort(free_node_port()?);
        self.create(pod(app)).await?;
        let service: Service = serde_json::from_value(json!({
            "metadata": {"name": app.name},
            "spec": {"type": "NodePort", "selector": {"app": app.name}, "ports": [{"port": 80, "nodePort": port.0}]},
        }))?;
        let services = Api::default_namespaced(self.cluster.client.clone());
        let params = PostParams::default();
        Box::pin(call(
            "creating a Service",
            services.create(&params, &service),
        ))
        .await?;
        for node in [Node::First, Node::Second] {
            responds(port.on(node), app.path, || self.cluster.still_runs()).await?;
        }
        Ok(port)
    }

    /// Starts or deletes the neighbour: an idle pod with a liveness probe each second, as any real node has.
    pub(crate) async fn set_neighbour(&mut self, wanted: bool) -> anyhow::Result<()> {
        match (self.has_neighbour, wanted) {
            (false, true) => {
                let mut pod = pod(&App {
                    name: NEIGHBOUR,
                    guest: NEIGHBOUR_GUEST,
                    node: Node::First,
                    sandbox_requests: 1,
                    path: "/healthz",
                });
                pod["spec"]["containers"][0]["livenessProbe"] = json!({
                    "httpGet": {"path": "/healthz", "port": 80}, "periodSeconds": 1, "timeoutSeconds": 10,
                });
                self.create(pod).await?;
                let deadline = Instant::now() + READY_MAX;
                while !self.neighbour_runs().await? {
                    ensure!(
                        Instant::now() < deadline,
                        "the neighbour did not start within {READY_MAX:?}"
                    );
                    sleep(POLL).await;
                }
            }
            (true, false) => {
                ensure!(
                    self.neighbour_runs().await?,
                    "the neighbour failed its probe"
                );
                self.delete(NEIGHBOUR).await?;
            }
            _ => {}
        }
        self.has_neighbour = wanted;
        Ok(())
    }

    /// Whether it is ready and has never been restarted.
    async fn neighbour_runs(&self) -> anyhow::Result<bool> {
        let pod = Box::pin(call("reading the neighbour", self.pods.get(NEIGHBOUR))).await?;
        let statuses = pod.status.and_then(|status| status.container_statuses);
        let mut statuses = statuses.iter().flatten();
        Ok(statuses.any(|status| status.ready && status.restart_count == 0))
    }

    async fn create(&self, pod: Value) -> anyhow::Result<()> {
        let (pod, params) = (serde_json::from_value(pod)?, PostParams::default());
        Box::pin(call("creating a pod", self.pods.create(&params, &pod))).await?;
        Ok(())
    }

    /// Deletes a pod. Its Service stays, so that its node port is not chosen again.
    pub(crate) async fn delete(&self, name: &str) -> anyhow::Result<()> {
        let now = DeleteParams::default().grace_period(0);
        Box::pin(call("deleting a pod", self.pods.delete(name, &now))).await?;
        Ok(())
    }

    pub(crate) async fn stop(mut self) -> anyhow::Result<()> {
        self.set_neighbour(false).await?;
        self.cluster.stop().await
    }
}

fn image(guest: &str) -> String {
    format!("{guest}:bench")
}

fn pod(app: &App<'_>) -> Value {
    json!({
        "metadata": {
            "name": app.name,
            "labels": {"app": app.name},
            "annotations": {"euston.dev/sandbox-requests": app.sandbox_requests.to_string()},
        },
        "spec": {
            "nodeName": format!("node-{}", app.node as u8),
            "containers": [{"name": "main", "image": image(app.guest), "resources": {"limits": {"memory": "1Gi"}}}],
            // `wasmtime serve` gives a guest neither.
            "enableServiceLinks": false,
            "automountServiceAccountToken": false,
        },
    })
}
