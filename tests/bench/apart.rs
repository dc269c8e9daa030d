//! A server and agents in processes of their own.

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use anyhow::Context;
use euston_tests::process::Process;
use kube::Client;
use tokio::process::Command;

use crate::cluster::{self, Setting, free_port};
use crate::machine::resident_bytes;

/// The name of the first agent.
pub(crate) const NODE: &str = "worker";

pub(crate) struct Apart {
    pub(crate) server: Process,
    pub(crate) agent: Process,
    data: PathBuf,
    server_port: String,
    /// The first agent keeps its port over a restart.
    agent_port: u16,
    pub(crate) client: Client,
    pub(crate) kubeconfig: PathBuf,
}

/// A command of the binary that keeps its data in a folder of its name.
pub(crate) fn command(
    at: &Setting<'_>,
    data: &Path,
    role: &str,
    name: &str,
    address: Ipv4Addr,
) -> Command {
    let mut command = Command::new(at.euston);
    command
        .env_clear()
        .env("HOME", at.scratch)
        .args([
            role,
            "--name",
            name,
            "--address",
            &address.to_string(),
            "--data-dir",
        ])
        .arg(data.join(name));
    command
}

fn agent(
    at: &Setting<'_>,
    data: &Path,
    server_port: &str,
    name: &str,
    port: u16,
) -> anyhow::Result<Process> {
    let mut agent = command(at, data, "agent", name, Ipv4Addr::LOCALHOST);
    agent
        .args(["--agent-port", &port.to_string()])
        .args(["--eviction-hard", "nodefs.available<100Mi"])
        .args(["--server", &format!("https://127.0.0.1:{server_port}")])
        .arg("--token")
        .arg(data.join("server/tokens/agent"));
    Process::start(agent, "`euston agent`", &data.join(format!("{name}.log")))
}

impl Apart {
    /// Starts a server and the agent [`NODE`] in a new folder `name`.
    pub(crate) async fn start(at: &Setting<'_>, name: &str) -> anyhow::Result<Self> {
        let data = at.scratch.join(name);
        std::fs::create_dir_all(&data).context("cannot make a folder")?;
        let (server_port, agent_port) = (free_port()?.to_string(), free_port()?);
        let mut server = command(at, &data, "server", "server", Ipv4Addr::LOCALHOST);
        server.args(["--no-agent", "--api-port", &server_port]);
        let mut server = Process::start(server, "`euston server`", &data.join("server.log"))?;
        let kubeconfig = data.join("server/kubeconfig");
        let client = cluster::connected(&kubeconfig, || server.still_runs()).await?;
        cluster::written(&data.join("server/tokens/agent"), || server.still_runs()).await?;
        let mut agent = agent(at, &data, &server_port, NODE, agent_port)?;
        cluster::node_ready(&client, || agent.still_runs()).await?;
        Ok(Self {
            server,
            agent,
            data,
            server_port,
            agent_port,
            client,
            kubeconfig,
        })
    }

    /// Starts the first agent again.
    pub(crate) fn restart_agent(&mut self, at: &Setting<'_>) -> anyhow::Result<()> {
        self.agent = agent(at, &self.data, &self.server_port, NODE, self.agent_port)?;
        Ok(())
    }

    pub(crate) fn add_agent(&self, at: &Setting<'_>, name: &str) -> anyhow::Result<Process> {
        agent(at, &self.data, &self.server_port, name, free_port()?)
    }

    /// The resident memory of the first agent and of the server.
    pub(crate) fn resident_bytes(&self) -> anyhow::Result<(u64, u64)> {
        Ok((
            resident_bytes(self.agent.id()?)?,
            resident_bytes(self.server.id()?)?,
        ))
    }
}
