//! A cluster with a Broker, and a subscriber in this process.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use futures::{StreamExt, TryStreamExt, stream};
use http::{HeaderMap, Request, StatusCode};
use serde_json::{Value, json};
use tokio_rustls::TlsConnector;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::producer::{HttpProducer, connect};
use crate::cluster::{Setting, call};
use crate::servers::{Agent, Servers, until};
use crate::throughput::responds;

pub(super) const CORE: &str = "/api/v1/namespaces/default";
pub(super) const TRIGGERS: &str = "/apis/eventing.knative.dev/v1/namespaces/default/triggers";
const BROKERS: &str = "/apis/eventing.knative.dev/v1/namespaces/default/brokers";
pub(super) const BROKER_URL: &str =
    "http://broker-ingress.knative-eventing.svc.cluster.local/default/default";
/// Objects that are created at a time.
const CREATES: usize = 32;

pub(super) struct Broker {
    pub(super) servers: Servers,
    tls: TlsConnector,
    /// Of an account with the role `edit`.
    token: String,
}

impl Broker {
    pub(super) async fn start(at: &Setting<'_>, folder: &str) -> anyhow::Result<Self> {
        let servers = Box::pin(Servers::start(at, folder, &["relay"])).await?;
        let ca = std::fs::read_to_string(servers.data.join("s0/pki/ca.crt"))?;
        let mut tls = euston_tls::client_config(&ca, None)?;
        tls.alpn_protocols.clear();
        let mut broker = Self {
            servers,
            tls: Arc::new(tls).into(),
            token: String::new(),
        };
        let account = json!({"metadata": {"name": "producer"}});
        let accounts = format!("{CORE}/serviceaccounts");
        broker.create(&accounts, account).await?;
        let binding = json!({
            "metadata": {"name": "producer"}, "subjects": [{"kind": "ServiceAccount", "name": "producer", "namespace": "default"}],
            "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "edit"},
        });
        let bindings = "/apis/rbac.authorization.k8s.io/v1/namespaces/default/rolebindings";
        broker.create(bindings, binding).await?;
        let tokens = format!("{accounts}/producer/token");
        let issued = broker.create(&tokens, json!({"spec": {}})).await?;
        let token = issued["status"]["token"].as_str();
        broker.token = token.context("no token was issued")?.to_owned();
        let object = json!({
            "apiVersion": "eventing.knative.dev/v1", "kind": "Broker",
            "metadata": {"name": "default", "annotations": {"euston.dev/max-backlog-size": "4Gi"}},
        });
        broker.create(BROKERS, object).await?;
        broker.until_ready(BROKERS).await?;
        Ok(broker)
    }

    pub(super) async fn create(&self, path: &str, object: Value) -> anyhow::Result<Value> {
        let request = Request::post(path).header("content-type", "application/json");
        let request = request.body(object.to_string().into_bytes())?;
        call(path, self.servers.client.request(request)).await
    }

    pub(super) async fn list(&self, path: &str) -> anyhow::Result<Vec<Value>> {
        let request = Request::get(path).body(Vec::new())?;
        let mut list: Value = call(path, self.servers.client.request(request)).await?;
        Ok(serde_json::from_value(list["items"].take())?)
    }

    async fn until_ready(&self, path: &str) -> anyhow::Result<()> {
        let is_ready = |object: &Value| {
            let mut conditions = object["status"]["conditions"]
                .as_array()
                .into_iter()
                .flatten();
            conditions.any(|one| one["type"] == "Ready" && one["status"] == "True")
        };
        until(&format!("{path} to be Ready"), async || {
            // Long lists slow the controller down.
            tokio::time::sleep(Duration::from_secs(1)).await;
            Ok(self.list(path).await?.iter().all(is_ready))
        })
        .await
    }

    /// Creates a Trigger for each pair of an event type and a Service, and waits until all are Ready.
    pub(super) async fn subscribe(
        &self,
        pairs: impl IntoIterator<Item = (String, String)>,
    ) -> anyhow::Result<()> {
        let creates = stream::iter(pairs).map(|(type_, service)| {
            let subscriber = json!({"ref": {"apiVersion": "v1", "kind": "Service", "name": service}});
            let spec = json!({"broker": "default", "filter": {"attributes": {"type": type_}}, "subscriber": subscriber});
            let trigger = json!({
                "apiVersion": "eventing.knative.dev/v1", "kind": "Trigger", "metadata": {"name": type_}, "spec": spec,
            });
            async { self.create(TRIGGERS, trigger).await.map(drop) }
        });
        Box::pin(creates.buffer_unordered(CREATES).try_collect::<()>()).await?;
        self.until_ready(TRIGGERS).await
    }

    /// Creates a Trigger for the type `bench` whose events wait, because its Service no longer exists.
    pub(super) async fn subscribe_absent(&self) -> anyhow::Result<()> {
        let (services, name) = (format!("{CORE}/services"), "sink".to_owned());
        self.create(&services, sink_service()).await?;
        self.subscribe([("bench".to_owned(), name)]).await?;
        let request = Request::delete(format!("{services}/sink")).body(Vec::new())?;
        call(&services, self.servers.client.request_text(request)).await?;
        until("the Trigger to lose its subscriber", async || {
            let triggers = self.list(TRIGGERS).await?;
            let uri = |one: &Value| one["status"]["subscriberUri"].as_str().map(str::len);
            Ok(triggers.iter().all(|one| uri(one).unwrap_or(0) == 0))
        })
        .await
    }

    /// Serves the Service `sink` until the result is dropped.
    pub(super) async fn serve_sink(
        &self,
        receive: impl Fn(&HeaderMap) + Clone + Send + Sync + 'static,
    ) -> anyhow::Result<DropGuard> {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
        let slice = json!({
            "metadata": {"name": "sink", "labels": {"kubernetes.io/service-name": "sink"}}, "addressType": "IPv4",
            "endpoints": [{"addresses": ["127.0.0.1"]}], "ports": [{"port": listener.local_addr()?.port()}],
        });
        let handle = move |headers: HeaderMap, _body: bytes::Bytes| {
            receive(&headers);
            std::future::ready(StatusCode::ACCEPTED)
        };
        let (server, stop) = (
            axum::Router::new().fallback(handle),
            CancellationToken::new(),
        );
        let server = axum::serve(listener, server).into_future();
        tokio::spawn(stop.clone().run_until_cancelled_owned(server));
        let slices = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices";
        self.create(slices, slice).await?;
        let services = format!("{CORE}/services");
        self.create(&services, sink_service()).await?;
        Ok(stop.drop_guard())
    }

    /// Deploys the guest `relay` with a Service of that type, and returns the Service.
    pub(super) async fn deploy(
        &self,
        metadata: Value,
        service_type: &str,
        node: Option<Agent>,
    ) -> anyhow::Result<Value> {
        let (name, env) = (
            &metadata["name"],
            [json!({"name": "TARGET", "value": "http://sink"})],
        );
        let labels = json!({"app": name});
        let container = json!({"name": "main", "image": "relay:bench", "ports": [{"containerPort": 80}], "env": env});
        let pod = json!({"containers": [container], "nodeName": node.map(Agent::name)});
        let spec = json!({"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": pod}});
        let deployment = json!({"metadata": metadata, "spec": spec});
        let deployments = "/apis/apps/v1/namespaces/default/deployments";
        self.create(deployments, deployment).await?;
        let spec = json!({"type": service_type, "selector": labels, "ports": [{"port": 80}]});
        let service = json!({"metadata": {"name": name}, "spec": spec});
        self.create(&format!("{CORE}/services"), service).await
    }

    /// Producers that use the route of `euston event send`, spread over these servers.
    pub(super) async fn producers(
        &self,
        servers: &[SocketAddr],
        count: usize,
    ) -> anyhow::Result<Vec<HttpProducer>> {
        let mut producers = Vec::new();
        for server in servers.iter().cycle().take(count) {
            let stream = connect(*server).await?;
            let stream = self.tls.connect(server.ip().into(), stream).await?;
            let path = "/euston/v1/brokers/default/default/events";
            producers.push(HttpProducer::new(Box::new(stream), path, &self.token));
        }
        Ok(producers)
    }

    /// Producers whose events a pod publishes.
    pub(super) async fn pod_producers(&self, count: usize) -> anyhow::Result<Vec<HttpProducer>> {
        let node = Agent::First;
        let service = self.deploy(json!({"name": "producer"}), "NodePort", Some(node));
        let port = service.await?["spec"]["ports"][0]["nodePort"].as_u64();
        let port = u16::try_from(port.context("the Service has no node port")?)?;
        let address = SocketAddr::from((node.address(), port));
        responds(address, "/healthz", || Ok(())).await?;
        let (target, mut producers) = (format!("/send?to={BROKER_URL}"), Vec::new());
        for _ in 0..count {
            let stream = Box::new(connect(address).await?);
            producers.push(HttpProducer::new(stream, &target, "none"));
        }
        Ok(producers)
    }
}

fn sink_service() -> Value {
    json!({"metadata": {"name": "sink"}, "spec": {"ports": [{"port": 80}]}})
}
