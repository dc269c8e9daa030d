//! A `euston dev` or `euston server` that the benchmark starts, and a client of it.

use std::net::{IpAddr, SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use euston_tests::process::Process;
use k8s_openapi::api::core::v1::Node;
use kube::api::ListParams;
use kube::config::{Config, KubeConfigOptions, Kubeconfig};
use kube::{Api, Client};
use tokio::process::Command;
use tokio::time::{sleep, timeout};

/// What all measurements share.
pub(crate) struct Setting<'a> {
    pub(crate) euston: &'a Path,
    pub(crate) guest: &'a Path,
    pub(crate) scratch: &'a Path,
}

impl Setting<'_> {
    /// Another example from the guest's folder.
    pub(crate) fn example(&self, name: &str) -> anyhow::Result<PathBuf> {
        let file = self.guest.with_file_name(format!("{name}.wasm"));
        anyhow::ensure!(
            file.is_file(),
            "there is no {}; docs/internals/benchmarks.md says how to build it",
            file.display()
        );
        Ok(file)
    }
}

/// The name under which the guest is pushed.
pub(crate) const IMAGE: &str = "hello:bench";

const READY_MAX: Duration = Duration::from_secs(60);
/// One API call; a server that is busy with a thousand pods still answers much sooner.
const CALL_MAX: Duration = Duration::from_secs(30);
const PUSH_MAX: Duration = Duration::from_secs(120);
/// The resolution of the start's figure.
const START_POLL: Duration = Duration::from_millis(2);

/// A cluster counts as idle if it uses less than 5% of a core for this long.
const CALM: Duration = Duration::from_secs(2);
const CALM_TICKS_MAX: u64 = 10;

/// A running cluster of one node.
pub(crate) struct Cluster {
    process: Process,
    kubeconfig: PathBuf,
    /// From before the process was spawned until the API said that the node is Ready.
    pub(crate) ready_after: Duration,
    pub(crate) client: Client,
}

impl Cluster {
    /// Starts one in a new folder `name`, and waits until its node is Ready.
    pub(crate) async fn start(at: &Setting<'_>, name: &str) -> anyhow::Result<Self> {
        Self::start_with(at, name, &[]).await
    }

    /// The same with more arguments. Of several nodes it waits for the first.
    pub(crate) async fn start_with(
        at: &Setting<'_>,
        name: &str,
        more: &[&str],
    ) -> anyhow::Result<Self> {
        Self::start_as(at, "dev", name, more).await
    }

    /// The same with `euston server`, whose node is a child process.
    pub(crate) async fn start_server(at: &Setting<'_>, name: &str) -> anyhow::Result<Self> {
        let peer_port = free_port()?.to_string();
        let flags = [
            "--name",
            name,
            "--address",
            "127.0.0.1",
            "--peer-port",
            &peer_port,
        ];
        Self::start_as(at, "server", name, &flags).await
    }

    async fn start_as(
        at: &Setting<'_>,
        role: &str,
        name: &str,
        more: &[&str],
    ) -> anyhow::Result<Self> {
        let data = at.scratch.join(name);
        let kubeconfig = data.join("kubeconfig");
        let mut command = Command::new(at.euston);
        command
            .env_clear()
            // Where it records its session; keeps that out of the user's own.
            .env("HOME", at.scratch)
            .env("EUSTON_OPTIMIZED_ONLY", "true")
            .arg(role)
            .args(["--api-port", &free_port()?.to_string()])
            .args(["--agent-port", &free_port()?.to_string()])
            .args(more)
            .arg("--data-dir")
            .arg(&data);
        let log = at.scratch.join(format!("{name}.log"));
        let started = Instant::now();
        let mut process = Process::start(command, &format!("`euston {role}`"), &log)?;
        let client = connected(&kubeconfig, || process.still_runs()).await?;
        node_ready(&client, || process.still_runs()).await?;
        Ok(Self {
            process,
            kubeconfig,
            ready_after: started.elapsed(),
            client,
        })
    }

    /// Pushes the guest as [`IMAGE`], with the command that users run.
    pub(crate) async fn push(&self, at: &Setting<'_>) -> anyhow::Result<()> {
        push(at, &self.kubeconfig, at.guest, IMAGE).await
    }

    pub(crate) fn pid(&self) -> anyhow::Result<u32> {
        self.process.id()
    }

    pub(crate) fn kubeconfig(&self) -> &Path {
        &self.kubeconfig
    }

    /// Resident memory of the process: API server, store, controllers, node and guests together.
    pub(crate) fn resident_bytes(&self) -> anyhow::Result<u64> {
        crate::machine::resident_bytes(self.process.id()?)
    }

    /// Waits until the cluster is nearly idle, for at most `at_most`.
    pub(crate) async fn calm(&self, at_most: Duration) -> anyhow::Result<()> {
        let pid = self.process.id()?;
        let begun = Instant::now();
        let mut before = crate::machine::cpu_ticks(pid)?;
        while begun.elapsed() < at_most {
            sleep(CALM).await;
            let now = crate::machine::cpu_ticks(pid)?;
            if now - before <= CALM_TICKS_MAX {
                break;
            }
            before = now;
        }
        Ok(())
    }

    /// Names and addresses of the nodes that are there.
    pub(crate) async fn nodes(&self) -> anyhow::Result<Vec<(String, IpAddr)>> {
        let nodes: Api<Node> = Api::all(self.client.clone());
        let nodes = call("listing the nodes", nodes.list(&ListParams::default())).await?;
        let address = |node: &Node| {
            let mut addresses = node.status.as_ref()?.addresses.iter().flatten();
            let address = addresses.find(|one| one.type_ == "InternalIP")?;
            Some((node.metadata.name.clone()?, address.address.parse().ok()?))
        };
        Ok(nodes.items.iter().filter_map(address).collect())
    }

    /// An error if the cluster ended by itself.
    pub(crate) fn still_runs(&mut self) -> anyhow::Result<()> {
        self.process.still_runs()
    }

    pub(crate) async fn stop(self) -> anyhow::Result<()> {
        self.process.stop().await
    }
}

/// Waits for the kubeconfig of a server that starts, and makes a client from it.
pub(crate) async fn connected(
    kubeconfig: &Path,
    still_runs: impl FnMut() -> anyhow::Result<()>,
) -> anyhow::Result<Client> {
    written(kubeconfig, still_runs).await?;
    connect(kubeconfig).await
}

/// Waits for a file that a process writes while it starts.
pub(crate) async fn written(
    file: &Path,
    mut still_runs: impl FnMut() -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let begun = Instant::now();
    while !file.is_file() {
        still_runs()?;
        if begun.elapsed() > READY_MAX {
            bail!("no {} within {READY_MAX:?}", file.display());
        }
        sleep(START_POLL).await;
    }
    Ok(())
}

/// Waits until a node is Ready.
pub(crate) async fn node_ready(
    client: &Client,
    mut still_runs: impl FnMut() -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let nodes: Api<Node> = Api::all(client.clone());
    let ready = async {
        loop {
            still_runs()?;
            // Errors are expected until it listens.
            if let Ok(list) = nodes.list(&ListParams::default()).await
                && list.items.iter().any(is_ready)
            {
                return Ok(());
            }
            sleep(START_POLL).await;
        }
    };
    match timeout(READY_MAX, ready).await {
        Ok(ready) => ready,
        Err(_) => bail!("no node became Ready within {READY_MAX:?}"),
    }
}

/// Pushes a guest with the command that users run.
pub(crate) async fn push(
    at: &Setting<'_>,
    kubeconfig: &Path,
    guest: &Path,
    name: &str,
) -> anyhow::Result<()> {
    let mut command = Command::new(at.euston);
    command
        .env_clear()
        .env("HOME", at.scratch)
        .args(["image", "push"])
        .arg(guest)
        .arg(name)
        .arg("--kubeconfig")
        .arg(kubeconfig)
        .stdin(std::process::Stdio::null())
        .kill_on_drop(true);
    let output = timeout(PUSH_MAX, command.output())
        .await
        .with_context(|| format!("`euston image push` did not end within {PUSH_MAX:?}"))?
        .context("cannot start `euston image push`")?;
    if !output.status.success() {
        bail!(
            "`euston image push {} {name}` failed: {}",
            guest.display(),
            String::from_utf8_lossy(&output.stderr).trim()
        );
    }
    Ok(())
}

/// Bounds one API call, and says in an error which one it was.
pub(crate) async fn call<T>(
    what: &str,
    call: impl Future<Output = kube::Result<T>>,
) -> anyhow::Result<T> {
    timeout(CALL_MAX, call)
        .await
        .with_context(|| format!("{what}: no answer within {CALL_MAX:?}"))?
        .with_context(|| format!("{what}: refused"))
}

/// A free loopback port. Another process could take it before it is used; the child then exits with
/// an error that says so.
pub(crate) fn free_port() -> anyhow::Result<u16> {
    let listener = TcpListener::bind("127.0.0.1:0").context("cannot find a free port")?;
    Ok(listener.local_addr()?.port())
}

/// As [`free_port`], in the range of NodePorts.
pub(crate) fn free_node_port() -> anyhow::Result<u16> {
    (30_000..=32_767)
        .find(|port| TcpListener::bind(SocketAddr::from(([127, 0, 0, 1], *port))).is_ok())
        .context("no port from 30000 to 32767 is free on 127.0.0.1")
}

async fn connect(kubeconfig: &Path) -> anyhow::Result<Client> {
    let shown = kubeconfig.display();
    let read = Kubeconfig::read_from(kubeconfig)
        .with_context(|| format!("cannot read the kubeconfig {shown}"))?;
    let config = Config::from_custom_kubeconfig(read, &KubeConfigOptions::default())
        .await
        .with_context(|| format!("cannot use the kubeconfig {shown}"))?;
    Client::try_from(config).with_context(|| format!("cannot make a client from {shown}"))
}

pub(crate) fn is_ready(node: &Node) -> bool {
    let conditions = node.status.as_ref().and_then(|s| s.conditions.as_ref());
    conditions
        .into_iter()
        .flatten()
        .any(|c| c.type_ == "Ready" && c.status == "True")
}
