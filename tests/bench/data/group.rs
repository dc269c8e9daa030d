//! Pods with a SQLite database.

use std::net::SocketAddr;

use anyhow::{Context, ensure};
use http::Request;
use kube::Client;
use serde_json::{Value, json};

use crate::cluster::{Setting, call};
use crate::load::Connection;
use crate::servers::{Agent, Servers, until};
use crate::throughput::responds;

/// The application that is measured.
pub(super) const BANK: &str = "spin-bank";
/// A guest that runs the statements in a request.
pub(super) const SQL: &str = "spin-databases-async";

const CORE: &str = "/api/v1/namespaces/default";

#[derive(Clone, Copy)]
pub(super) enum Storage<'a> {
    Claim,
    /// The database of this application.
    Replicated(&'a str),
}

/// Dropping it kills the processes.
pub(super) struct Group {
    pub(super) client: Client,
    pub(super) servers: Servers,
    pods: usize,
}

impl Group {
    pub(super) async fn start(at: &Setting<'_>) -> anyhow::Result<Self> {
        let servers = Box::pin(Servers::start(at, "data", &[BANK, SQL])).await?;
        Ok(Self {
            client: servers.client.clone(),
            servers,
            pods: 0,
        })
    }

    async fn post(&self, resource: &str, object: Value) -> anyhow::Result<Value> {
        let request = Request::post(format!("{CORE}/{resource}"))
            .header("content-type", "application/json")
            .body(object.to_string().into_bytes())?;
        call(&format!("POST {resource}"), self.client.request(request)).await
    }

    /// Creates a database with a script from the first agent, which thereby becomes its owner.
    pub(super) async fn create(
        &mut self,
        storage: Storage<'_>,
        script: &str,
    ) -> anyhow::Result<()> {
        if matches!(storage, Storage::Claim) {
            let spec = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}});
            let claim = json!({"metadata": {"name": "data"}, "spec": spec});
            self.post("persistentvolumeclaims", claim).await?;
        }
        execute(self.serve(SQL, Agent::First, storage).await?, script).await
    }

    /// Starts a pod, and returns its port on its node once it responds.
    pub(super) async fn serve(
        &mut self,
        guest: &str,
        agent: Agent,
        storage: Storage<'_>,
    ) -> anyhow::Result<SocketAddr> {
        self.pods += 1;
        let name = format!("pod-{}", self.pods);
        let mut pod = json!({
            "metadata": {"name": name, "labels": {"app": name}},
            "spec": {
                "nodeSelector": {"kubernetes.io/hostname": agent.name()},
                "containers": [{"name": "main", "image": format!("{guest}:bench"), "resources": {"requests": {"memory": "64Mi"}, "limits": {"memory": "1Gi"}}}],
            },
        });
        match storage {
            Storage::Claim => {
                pod["spec"]["volumes"] =
                    json!([{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]);
                pod["spec"]["containers"][0]["volumeMounts"] =
                    json!([{"name": "data", "mountPath": "/.spin"}]);
            }
            Storage::Replicated(application) => {
                pod["metadata"]["annotations"] = json!({"euston.dev/replicated-data": application});
            }
        }
        self.post("pods", pod).await?;
        let spec = json!({"type": "NodePort", "selector": {"app": name}, "ports": [{"port": 80}]});
        let service = self.post(
            "services",
            json!({"metadata": {"name": name}, "spec": spec}),
        );
        let port = service.await?["spec"]["ports"][0]["nodePort"].as_u64();
        let port = u16::try_from(port.context("the Service has no node port")?)?;
        let address = SocketAddr::from((agent.address(), port));
        // At this path, the guest `SQL` opens no database.
        responds(address, "/balance", || {
            self.servers.agents[agent as usize].still_runs()
        })
        .await?;
        Ok(address)
    }

    /// The owner in the status of an application's Database.
    pub(super) async fn owner(&self, application: &str) -> anyhow::Result<Option<String>> {
        let path =
            format!("/apis/data.euston.dev/v1/namespaces/default/databases/{application}.default");
        let request = Request::get(path).body(Vec::new())?;
        let database: Value = call("reading a Database", self.client.request(request)).await?;
        ensure!(
            database["status"]["size"].is_u64(),
            "the Database {application}.default has no status yet"
        );
        Ok(database["status"]["owner"].as_str().map(str::to_owned))
    }

    pub(super) async fn wait_for_owner(
        &self,
        application: &str,
        agent: Option<Agent>,
    ) -> anyhow::Result<()> {
        let name = agent.map(Agent::name);
        until(
            &format!("the owner {name:?} of {application}"),
            async || {
                Ok(self
                    .owner(application)
                    .await
                    .is_ok_and(|owner| owner.as_deref() == name))
            },
        )
        .await
    }

    pub(super) async fn kill(&mut self, agent: Agent) -> anyhow::Result<()> {
        self.servers.agents[agent as usize].kill().await
    }
}

/// Runs a script through the guest [`SQL`], which takes one statement per line.
pub(super) async fn execute(address: SocketAddr, script: &str) -> anyhow::Result<()> {
    let lines: Vec<_> = script
        .lines()
        .filter(|line| !line.starts_with("--"))
        .collect();
    let statements = lines.join(" ").trim_end_matches(';').replace(';', "\n");
    let body = format!("default\n{statements}").into();
    let mut connection = Connection::open(address).await?;
    let results = connection
        .send(&address.to_string(), "/sqlite", body)
        .await?;
    let results = String::from_utf8_lossy(&results);
    // A result starts with its list of columns.
    ensure!(
        results.lines().all(|line| line.starts_with('[')),
        "a statement failed: {results}"
    );
    Ok(())
}
