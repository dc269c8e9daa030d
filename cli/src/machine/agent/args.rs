//! The flags of `euston agent`.

use std::net::IpAddr;
use std::path::PathBuf;

use clap::Args;
use euston_agent::HollowNodes;
use euston_tls::Identity;

use crate::machine::config_flag::ConfigFile;
use crate::machine::gateway::GatewayArgs;
use crate::machine::node_images::NodeImages;
use crate::machine::node_options::PodArgs;

#[derive(Args, Debug, Clone)]
#[command(after_help = "\
Examples:
  A node:
    euston agent --name w1 --data-dir /var/lib/euston --server https://10.0.0.1:6443 --token TOKEN
  A thousand simulated nodes, with an administrator's KUBECONFIG:
    euston agent --hollow 1000")]
pub(crate) struct AgentArgs {
    #[command(flatten)]
    pub(crate) config: ConfigFile,
    /// Node name [default: the name in the data directory, or the host name]
    #[arg(long)]
    pub(crate) name: Option<String>,
    /// Data directory. Once it is initialised, --token is not needed
    #[arg(long, value_name = "DIR", default_value = "euston-data")]
    pub(crate) data_dir: PathBuf,
    /// Server URLs. One is enough to join; the others are used for failover
    #[arg(
        long,
        value_name = "URL[,URL]",
        value_delimiter = ',',
        required_unless_present = "hollow"
    )]
    pub(crate) server: Vec<String>,
    /// Join token, or the path of a file that contains it; see `euston token create`
    #[arg(long, env = "EUSTON_TOKEN", hide_env_values = true)]
    pub(crate) token: Option<String>,
    /// Simulate N nodes that report pods as running without running them, to load-test the control plane. Requires an
    /// administrator's kubeconfig instead of a token
    #[arg(long, value_name = "N", conflicts_with = "server",
        value_parser = clap::value_parser!(u32).range(1..=i64::from(HollowNodes::MAX)))]
    pub(crate) hollow: Option<u32>,
    /// Exit when this process is no longer the parent. `euston dev` sets it for the agents of the local cloud provider
    #[arg(long, value_name = "PID", hide = true)]
    pub(crate) parent_pid: Option<u32>,
    /// IP address to advertise [default: source address of the default route]
    #[arg(long, value_name = "IP")]
    pub(crate) address: Option<IpAddr>,
    /// Port of the node API (logs, traffic between nodes)
    #[arg(long, default_value_t = 10250, value_parser = clap::value_parser!(u16).range(1..))]
    pub(crate) agent_port: u16,
    #[command(flatten)]
    pub(crate) images: NodeImages,
    #[command(flatten)]
    pub(crate) pods: PodArgs,
    #[command(flatten)]
    pub(crate) gateway: GatewayArgs,
}

impl AgentArgs {
    pub(crate) fn name(&self) -> anyhow::Result<String> {
        let stored = || {
            let identity = Identity::load(&self.data_dir.join("pki"), "node").ok()??;
            let subject = identity.subject().ok()?.common_name;
            subject.strip_prefix("system:node:").map(str::to_owned)
        };
        euston_machine::machine::name(self.name.clone().or_else(stored).as_deref())
    }
}
