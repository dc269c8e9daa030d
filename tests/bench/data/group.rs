//! Three servers and two agents in processes of their own, and pods with a SQLite database.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use euston_tests::process::Process;
use http::Request;
use kube::Client;
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::apart::command;
use crate::cluster::{self, Setting, call, free_port};
use crate::load::Connection;
use crate::throughput::responds;

/// The application that is measured.
pub(super) const BANK: &str = "spin-bank";
/// A guest that runs the statements in a request.
pub(super) const SQL: &str = "spin-databases-async";

const CORE: &str = "/api/v1/namespaces/default";
const SERVERS: usize = 3;
/// For servers to vote, and for a database to become idle.
const WAIT_MAX: Duration = Duration::from_secs(180);
const POLL: Duration = Duration::from_millis(200);

#[derive(Clone, Copy)]
pub(super) enum Agent {
    First,
    Second,
}

impl Agent {
    pub(super) fn name(self) -> &'static str {
        ["w1", "w2"][self as usize]
    }

    fn address(self) -> Ipv4Addr {
        Ipv4Addr::new(127, 0, 0, self as u8 + 2)
    }
}

#[derive(Clone, Copy)]
pub(super) enum Storage<'a> {
    Claim,
    /// The database of this application.
    Replicated(&'a str),
}

/// Dropping it kills the processes.
pub(super) struct Group {
    pub(super) client: Client,
    _servers: Vec<Process>,
    agents: Vec<Process>,
    pods: usize,
}

impl Group {
    pub(super) async fn start(at: &Setting<'_>) -> anyhow::Result<Self> {
        let data = at.scratch.join("data");
        std::fs::create_dir_all(&data).context("cannot make a folder")?;
        let (tokens, kubeconfig) = (data.join("s0/tokens"), data.join("s0/kubeconfig"));
        let (mut servers, mut urls) = (Vec::new(), Vec::<String>::new());
        for number in 0..SERVERS {
            let (name, port) = (format!("s{number}"), free_port()?);
            let mut server = command(at, &data, "server", &name, Ipv4Addr::LOCALHOST);
            server.args(["--no-agent", "--api-port", &port.to_string()]);
            server.args(["--peer-port", &free_port()?.to_string()]);
            if let Some(first) = urls.first() {
                server
                    .args(["--join", first, "--token"])
                    .arg(tokens.join("server"));
            }
            let log = data.join(format!("{name}.log"));
            let mut server = Process::start(server, "`euston server`", &log)?;
            for file in [
                data.join(&name).join("kubeconfig"),
                tokens.join("server"),
                tokens.join("agent"),
            ] {
                cluster::written(&file, || server.still_runs()).await?;
            }
            servers.push(server);
            urls.push(format!("https://127.0.0.1:{port}"));
        }
        until("three voters", async || {
            let mut list = tokio::process::Command::new(at.euston);
            list.args(["member", "list", "-o", "json", "--kubeconfig"]);
            let output = list.arg(&kubeconfig).kill_on_drop(true).output().await?;
            let list: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
            let members = list["members"].as_array().into_iter().flatten();
            Ok(members.filter(|member| member["learner"] == false).count() == SERVERS)
        })
        .await?;
        let mut agents = Vec::new();
        for agent in [Agent::First, Agent::Second] {
            let mut command = command(at, &data, "agent", agent.name(), agent.address());
            command.args(["--agent-port", &free_port()?.to_string()]);
            command.args(["--ingress-http=off", "--ingress-https=off"]);
            command
                .args(["--server", &urls.join(","), "--token"])
                .arg(tokens.join("agent"));
            let log = data.join(format!("{}.log", agent.name()));
            agents.push(Process::start(command, "`euston agent`", &log)?);
        }
        let client = cluster::connected(&kubeconfig, || servers[0].still_runs()).await?;
        cluster::node_ready(&client, || agents[0].still_runs()).await?;
        for guest in [BANK, SQL] {
            cluster::push(
                at,
                &kubeconfig,
                &at.example(guest)?,
                &format!("{guest}:bench"),
            )
            .await?;
        }
        Ok(Self {
            client,
            _servers: servers,
            agents,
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
            self.agents[agent as usize].still_runs()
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
        self.agents[agent as usize].kill().await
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

pub(super) async fn until(
    what: &str,
    mut holds: impl AsyncFnMut() -> anyhow::Result<bool>,
) -> anyhow::Result<()> {
    let deadline = Instant::now() + WAIT_MAX;
    while !holds().await? {
        ensure!(Instant::now() < deadline, "waited {WAIT_MAX:?} for {what}");
        sleep(POLL).await;
    }
    Ok(())
}
