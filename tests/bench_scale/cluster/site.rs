//! The servers and hollow nodes that the benchmark starts and stops.

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use euston_tests::process::Process;
use kube::Client;
use serde::Deserialize;
use tempfile::TempDir;
use tokio::process::Command;
use tokio::time::sleep;

use super::{connect, hollow_nodes};

/// The time limit for a server to respond, and for all to become voters.
const SERVER_MAX: Duration = Duration::from_secs(60);
/// The time limit for nodes to register: this base, plus an amount per node.
const NODES_MAX: Duration = Duration::from_secs(60);
const NODE_MAX: Duration = Duration::from_millis(50);
const POLL: Duration = Duration::from_millis(100);

/// Where to start what.
#[derive(Clone, Copy)]
pub struct Plan<'a> {
    pub euston: &'a Path,
    /// The first server's address; the others take the following ones.
    pub address: Ipv4Addr,
    pub servers: u32,
    pub nodes: u32,
}

/// Processes that run; dropping it kills them and removes their data.
pub struct Site {
    servers: Vec<Process>,
    nodes: Process,
    pub client: Client,
    _data: TempDir,
}

impl Site {
    /// Ready when all servers vote and all nodes are registered.
    pub async fn start(plan: Plan<'_>) -> anyhow::Result<Self> {
        let data = tempfile::Builder::new()
            .prefix("euston-bench-scale-")
            .tempdir()
            .context("cannot make a temporary folder; TMPDIR chooses where")?;
        let mut servers = Vec::new();
        for number in 0..plan.servers {
            servers.push(server(plan, data.path(), number).await?);
        }
        let kubeconfig = kubeconfig(data.path(), 0);
        let client = connect(&kubeconfig).await?;
        all_vote(plan, data.path(), &kubeconfig).await?;
        let mut command = euston(plan.euston, data.path());
        command
            .args(["agent", "--hollow", &plan.nodes.to_string()])
            .arg("--kubeconfig")
            .arg(&kubeconfig);
        let log = data.path().join("nodes.log");
        let mut nodes = Process::start(command, "`euston agent --hollow`", &log)?;
        registered(&client, plan.nodes, || nodes.still_runs()).await?;
        Ok(Self {
            servers,
            nodes,
            client,
            _data: data,
        })
    }

    /// Process ids of the servers.
    pub fn pids(&self) -> anyhow::Result<Vec<u32>> {
        self.servers.iter().map(Process::id).collect()
    }

    /// Fails with the end of its log if a process has exited.
    pub fn still_runs(&mut self) -> anyhow::Result<()> {
        let mut all = self.servers.iter_mut().chain([&mut self.nodes]);
        all.try_for_each(Process::still_runs)
    }

    /// Kills all processes; their data is no longer needed.
    pub async fn end(mut self) -> anyhow::Result<()> {
        self.nodes.kill().await?;
        for server in &mut self.servers {
            server.kill().await?;
        }
        Ok(())
    }
}

fn euston(binary: &Path, home: &Path) -> Command {
    let mut command = Command::new(binary);
    // Keeps its session record out of the user's home directory.
    command.env_clear().env("HOME", home);
    command
}

fn kubeconfig(data: &Path, server: u32) -> PathBuf {
    data.join(format!("s{server}")).join("kubeconfig")
}

/// Starts a server and waits until it answers.
async fn server(plan: Plan<'_>, data: &Path, number: u32) -> anyhow::Result<Process> {
    let name = format!("s{number}");
    let address = Ipv4Addr::from(u32::from(plan.address) + number);
    let mut command = euston(plan.euston, data);
    command
        .args(["server", "--no-agent", "--name", &name])
        .args(["--address", &address.to_string()])
        .arg("--data-dir")
        .arg(data.join(&name));
    if number > 0 {
        command
            .args(["--join", &format!("https://{}:6443", plan.address)])
            .arg("--token")
            .arg(data.join("s0/tokens/server"));
    }
    let log = data.join(format!("{name}.log"));
    let mut process = Process::start(command, &format!("the server {name}"), &log)?;
    let kubeconfig = kubeconfig(data, number);
    let begun = Instant::now();
    loop {
        process.still_runs()?;
        if kubeconfig.is_file()
            && let Ok(client) = connect(&kubeconfig).await
            && client.apiserver_version().await.is_ok()
        {
            return Ok(process);
        }
        if begun.elapsed() > SERVER_MAX {
            bail!("the server {name} does not answer within {SERVER_MAX:?}");
        }
        sleep(POLL).await;
    }
}

#[derive(Deserialize)]
struct Members {
    members: Vec<Member>,
}

#[derive(Deserialize)]
struct Member {
    learner: bool,
}

/// Waits until each server has a vote: before that, writes wait for fewer disks.
async fn all_vote(plan: Plan<'_>, home: &Path, kubeconfig: &Path) -> anyhow::Result<()> {
    let begun = Instant::now();
    loop {
        let mut command = euston(plan.euston, home);
        command
            .args(["member", "list", "-o", "json", "--kubeconfig"])
            .arg(kubeconfig)
            .kill_on_drop(true);
        let said = command.output().await?;
        let members = serde_json::from_slice::<Members>(&said.stdout);
        let voters = members.map_or(0, |all| all.members.iter().filter(|m| !m.learner).count());
        if voters == plan.servers as usize {
            return Ok(());
        }
        if begun.elapsed() > SERVER_MAX {
            let error = String::from_utf8_lossy(&said.stderr);
            bail!("after {SERVER_MAX:?}, {voters} servers have a vote: {error}");
        }
        sleep(POLL).await;
    }
}

/// Waits for the hollow nodes.
async fn registered(
    client: &Client,
    count: u32,
    mut still_run: impl FnMut() -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let begun = Instant::now();
    let limit = NODES_MAX + NODE_MAX * count;
    loop {
        still_run()?;
        let there = hollow_nodes(client).await?;
        if there == count as usize {
            return Ok(());
        }
        if begun.elapsed() > limit {
            bail!("{there} of {count} hollow nodes are registered after {limit:?}");
        }
        sleep(POLL + POLL * count / 1_000).await;
    }
}
