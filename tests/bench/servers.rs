//! Three servers and two agents in processes of their own.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use euston_tests::process::Process;
use kube::Client;
use serde_json::Value;
use tokio::time::sleep;

use crate::apart::command;
use crate::cluster::{self, Setting, free_port};

const SERVERS: usize = 3;
/// For servers to vote, and for a database to become idle.
const WAIT_MAX: Duration = Duration::from_secs(180);
const POLL: Duration = Duration::from_millis(200);

#[derive(Clone, Copy)]
pub(crate) enum Agent {
    First,
    Second,
}

impl Agent {
    pub(crate) fn name(self) -> &'static str {
        ["w1", "w2"][self as usize]
    }

    pub(crate) fn address(self) -> Ipv4Addr {
        Ipv4Addr::new(127, 0, 0, self as u8 + 2)
    }
}

/// Dropping it kills the processes.
pub(crate) struct Servers {
    pub(crate) client: Client,
    pub(crate) processes: Vec<Process>,
    /// Of their APIs.
    pub(crate) addresses: Vec<SocketAddr>,
    pub(crate) agents: Vec<Process>,
    /// It holds the data directories `s0` to `s2`, `w1` and `w2`.
    pub(crate) data: PathBuf,
}

impl Servers {
    /// Starts them in a new folder, and pushes each guest as `NAME:bench`.
    pub(crate) async fn start(
        at: &Setting<'_>,
        folder: &str,
        guests: &[&str],
    ) -> anyhow::Result<Self> {
        let data = at.scratch.join(folder);
        std::fs::create_dir_all(&data).context("cannot make a folder")?;
        let (tokens, kubeconfig) = (data.join("s0/tokens"), data.join("s0/kubeconfig"));
        let (mut servers, mut urls) = (Vec::new(), Vec::<String>::new());
        let mut addresses = Vec::new();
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
            addresses.push(SocketAddr::from((Ipv4Addr::LOCALHOST, port)));
            urls.push(format!("https://127.0.0.1:{port}"));
        }
        until("three voters", async || {
            let list = members(at, &kubeconfig).await?;
            let members = list["members"].as_array().into_iter().flatten();
            Ok(members.filter(|member| member["learner"] == false).count() == SERVERS)
        })
        .await?;
        let mut agents = Vec::new();
        for agent in [Agent::First, Agent::Second] {
            let mut command = command(at, &data, "agent", agent.name(), agent.address());
            command.args(["--agent-port", &free_port()?.to_string()]);
            command.args(["--ingress-http=off", "--ingress-https=off"]);
            command.args(["--eviction-hard", "nodefs.available<100Mi"]);
            command
                .args(["--server", &urls.join(","), "--token"])
                .arg(tokens.join("agent"));
            let log = data.join(format!("{}.log", agent.name()));
            agents.push(Process::start(command, "`euston agent`", &log)?);
        }
        let client = cluster::connected(&kubeconfig, || servers[0].still_runs()).await?;
        cluster::node_ready(&client, || agents[0].still_runs()).await?;
        for guest in guests {
            let image = format!("{guest}:bench");
            cluster::push(at, &kubeconfig, &at.example(guest)?, &image).await?;
        }
        Ok(Self {
            client,
            processes: servers,
            addresses,
            agents,
            data,
        })
    }

    /// The address of the leader's API.
    pub(crate) async fn leader(&self, at: &Setting<'_>) -> anyhow::Result<SocketAddr> {
        let list = members(at, &self.data.join("s0/kubeconfig")).await?;
        let mut members = list["members"].as_array().into_iter().flatten();
        let leader = members.find(|member| member["id"] == list["leader"]);
        let name = leader.and_then(|leader| leader["name"].as_str()?.strip_prefix('s'));
        Ok(self.addresses[name.context("there is no leader")?.parse::<usize>()?])
    }
}

/// The output of `euston member list`; null if it fails.
async fn members(at: &Setting<'_>, kubeconfig: &Path) -> anyhow::Result<Value> {
    let mut list = tokio::process::Command::new(at.euston);
    list.args(["member", "list", "-o", "json", "--kubeconfig"]);
    let output = list.arg(kubeconfig).kill_on_drop(true).output().await?;
    Ok(serde_json::from_slice(&output.stdout).unwrap_or_default())
}

pub(crate) async fn until(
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
