//! The flags of `euston server`.

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use euston_heartbeat::HeartbeatConfig;

use crate::common::acme::AcmeArgs;
use crate::common::parse::duration;
use crate::machine::api_options::ApiArgs;
use crate::machine::cloud::CloudArgs;
use crate::machine::config_flag::ConfigFile;
use crate::machine::gateway::GatewayArgs;
use crate::machine::node_images::NodeImages;
use crate::machine::node_options::PodArgs;
use crate::machine::scheduling::SchedulingArgs;
use crate::machine::store::StoreOptions;
use crate::operator::backup::{NODE_GRACE, S3Args, ScheduleArgs};
use crate::operator::encryption::EncryptionArgs;

#[derive(Args, Debug, Clone)]
#[command(after_help = "\
Examples:
  The first server prints the tokens and the command lines for all others:
    euston server --name s1 --data-dir /var/lib/euston --address 10.0.0.1
  Two more, on other machines, for a cluster that survives the loss of one:
    euston server --name s2 --data-dir /var/lib/euston --join https://10.0.0.1:6443 --token TOKEN
    euston server --name s3 --data-dir /var/lib/euston --join https://10.0.0.1:6443 --token TOKEN")]
pub(crate) struct ServerArgs {
    #[command(flatten)]
    pub(crate) config: ConfigFile,
    /// Name of this server and its node [default: the name in the data directory, or the host name]
    #[arg(long)]
    pub(crate) name: Option<String>,
    /// Data directory. Once it is initialised, --join and --token are not needed
    #[arg(long, value_name = "DIR", default_value = "euston-data")]
    pub(crate) data_dir: PathBuf,
    /// IP address to advertise [default: source address of the default route]
    #[arg(long, value_name = "IP")]
    pub(crate) address: Option<IpAddr>,
    /// Port of the Kubernetes API
    #[arg(long, default_value_t = 6443, value_parser = clap::value_parser!(u16).range(1..))]
    pub(crate) api_port: u16,
    /// Port for Raft traffic between servers
    #[arg(long, default_value_t = 2380, value_parser = clap::value_parser!(u16).range(1..))]
    pub(crate) peer_port: u16,
    /// Port of the node API (logs, traffic between nodes)
    #[arg(long, default_value_t = 10250, value_parser = clap::value_parser!(u16).range(1..))]
    pub(crate) agent_port: u16,
    /// Join an existing cluster through any of these servers
    #[arg(
        long,
        value_name = "URL[,URL]",
        value_delimiter = ',',
        requires = "token"
    )]
    pub(crate) join: Vec<String>,
    /// Server join token, or the path of a file that contains it; see `euston token create`
    #[arg(long, env = "EUSTON_TOKEN", hide_env_values = true)]
    pub(crate) token: Option<String>,
    /// Additional name or IP address for the API server's certificate; may be repeated
    #[arg(long, value_name = "NAME|IP", value_delimiter = ',')]
    pub(crate) tls_san: Vec<String>,
    /// Run the control plane only, without a node
    #[arg(long)]
    pub(crate) no_agent: bool,
    /// Do not compile large images for the cluster's nodes on this server
    #[arg(long)]
    pub(crate) no_compile: bool,
    #[command(flatten)]
    pub(crate) store: StoreOptions,
    #[command(flatten)]
    pub(crate) liveness: LivenessOptions,
    #[command(flatten)]
    pub(crate) operations: OperationsOptions,
    #[command(flatten)]
    pub(crate) images: NodeImages,
    #[command(flatten)]
    pub(crate) pods: PodArgs,
    #[command(flatten)]
    pub(crate) gateway: GatewayArgs,
    #[command(flatten)]
    pub(crate) scheduling: SchedulingArgs,
    #[command(flatten)]
    pub(crate) acme: AcmeArgs,
    #[command(flatten)]
    pub(crate) api: ApiArgs,
    #[command(flatten)]
    pub(crate) encryption: EncryptionArgs,
    #[command(flatten)]
    pub(crate) cloud: CloudArgs,
}

impl ServerArgs {
    pub(crate) fn name(&self) -> anyhow::Result<String> {
        let stored = || raft_store::Config::new("", self.data_dir.join("store")).stored_name();
        euston_machine::machine::name(self.name.clone().or_else(stored).as_deref())
    }
}

/// Flags for backups.
#[derive(Args, Debug, Clone)]
pub(crate) struct OperationsOptions {
    #[command(flatten)]
    pub(super) schedule: ScheduleArgs,
    /// Restore this backup into the empty data directory before starting: a file, s3://BUCKET/KEY.tar, or the newest
    /// backup in a directory or under an S3 prefix. Later starts with the same value continue with the restored data
    #[arg(long, value_name = "LOCATION", conflicts_with = "join")]
    pub(super) restore_from: Option<String>,
    /// How long the nodes of the restored backup have to reconnect before their pods and volumes go to other nodes
    #[arg(long, value_name = "DURATION", value_parser = duration, default_value = NODE_GRACE, requires = "restore_from")]
    pub(super) restore_node_grace: Duration,
    /// File from `age-keygen` with the private key of the backup to restore. It can be deleted afterwards
    #[arg(long, value_name = "FILE", requires = "restore_from")]
    pub(super) age_identity: Option<PathBuf>,
    #[command(flatten)]
    pub(super) s3: S3Args,
}

/// Flags for the detection of lost nodes.
#[derive(Args, Debug, Clone)]
pub(crate) struct LivenessOptions {
    /// How long a node may be silent before its replicated pods are replaced. From 2s to 1h, the same on every server
    /// [default: 1.25 s, longer on slow links and disks]
    #[arg(long, value_name = "DURATION", value_parser = node_loss_timeout)]
    node_loss_timeout: Option<Duration>,
}

fn node_loss_timeout(text: &str) -> Result<Duration, String> {
    let timeout = duration(text)?;
    match (2..=3600).contains(&timeout.as_secs()) {
        true => Ok(timeout),
        false => Err("expected a duration from 2s to 1h".to_owned()),
    }
}

impl LivenessOptions {
    pub(super) fn terms(&self) -> HeartbeatConfig {
        self.node_loss_timeout.map_or_else(
            HeartbeatConfig::default,
            HeartbeatConfig::with_node_loss_timeout,
        )
    }
}
