//! The command line, as clap reads it.

use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Parser, Subcommand, ValueEnum};
use euston_agent::HollowNodes;

use crate::acme::AcmeArgs;
use crate::api_options::ApiArgs;
use crate::backup::BackupArgs;
use crate::certificate::CertificateCommand;
use crate::cloud::CloudArgs;
use crate::config_file::ConfigFile;
use crate::deploy::DeployArgs;
use crate::encryption::{EncryptionArgs, EncryptionCommand};
use crate::gateway::GatewayArgs;
use crate::member::MemberCommand;
use crate::node_images::NodeImages;
use crate::node_options::PodArgs;
use crate::scheduling::SchedulingArgs;
use crate::server::{LivenessOptions, OperationsOptions, StoreOptions};
use crate::snapshot::SnapshotCommand;
use crate::store::StoreArgs;

/// Nodes of a `dev` cluster, at most: one address of 127.0.0.0/24 each, and room for the rest of a
/// laptop.
pub(crate) const NODES_MAX: u8 = 100;

/// Kubernetes for WebAssembly: one binary, stock kubectl.
#[derive(Parser, Debug)]
#[command(
    name = "euston",
    version,
    propagate_version = true,
    arg_required_else_help = true
)]
pub(crate) struct Cli {
    #[command(flatten)]
    pub(crate) global: Global,
    #[command(subcommand)]
    pub(crate) command: Command,
}

/// Global options.
#[derive(Args, Debug, Clone)]
pub(crate) struct Global {
    /// Output format
    #[arg(short, long, global = true, value_enum, default_value_t = Format::Text)]
    pub(crate) output: Format,
    /// Kubeconfig of the cluster [default: KUBECONFIG, ~/.kube/config, or the running `euston dev`]
    #[arg(long, global = true, value_name = "FILE")]
    pub(crate) kubeconfig: Option<PathBuf>,
    /// Increase logging on stderr: -v for info, -vv for debug, -vvv for trace. RUST_LOG takes precedence
    #[arg(short, long, global = true, action = clap::ArgAction::Count)]
    pub(crate) verbose: u8,
    #[command(flatten)]
    pub(crate) logging: crate::logging::LoggingArgs,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Format {
    /// Human-readable text
    Text,
    /// JSON
    Json,
}

#[derive(Subcommand, Debug)]
pub(crate) enum Command {
    /// Run a development cluster in this process, until Ctrl-C
    Dev(Box<DevArgs>),
    /// Push a .wasm file or a built Spin project, run it and print its URL
    Deploy(Box<DeployArgs>),
    /// Serve the dashboard on this machine and open it in a browser, until Ctrl-C
    Dashboard(crate::dashboard::DashboardArgs),
    /// Run a server: API server, store, controllers, scheduler and a node
    Server(Box<ServerArgs>),
    /// Run a worker node
    Agent(Box<AgentArgs>),
    /// Create, list and delete join tokens
    #[command(subcommand)]
    Token(TokenCommand),
    /// List, promote and remove the servers of a cluster
    #[command(subcommand)]
    Member(MemberCommand),
    /// Check and rotate certificates and the certificate authority
    #[command(subcommand)]
    Certificate(CertificateCommand),
    /// Show, enable and rotate the encryption of Secrets at rest
    #[command(subcommand)]
    Encryption(EncryptionCommand),
    /// Save, verify and restore backups: objects, images, volumes and CA in one archive
    Backup(Box<BackupArgs>),
    /// Export, import and move the files of a PersistentVolumeClaim
    Volume(Box<crate::volume::VolumeArgs>),
    /// Save and restore the store alone, and recover from quorum loss
    #[command(subcommand)]
    Snapshot(SnapshotCommand),
    /// Run a member of a standalone key-value store with etcd's API, until Ctrl-C
    Store(Box<StoreArgs>),
    /// Push, list, inspect and delete images in the cluster's registry
    #[command(subcommand)]
    Image(ImageCommand),
    /// Print the kubeconfig of a running or stopped cluster
    Kubeconfig(KubeconfigArgs),
    /// Read and write the buckets that pods use through wasi:keyvalue
    Kv(KvArgs),
    /// Print the client and server versions
    Version(VersionArgs),
    /// Print a completion script, as in: source <(euston completion bash)
    Completion {
        /// Shell to generate completions for
        shell: clap_complete::Shell,
    },
    /// Print the command reference as Markdown, or write man pages
    Manual {
        /// Write man pages into this directory, as in ~/.local/share/man/man1
        #[arg(long, value_name = "DIR")]
        man: Option<PathBuf>,
    },
}

#[derive(Args, Debug, Clone)]
pub(crate) struct DevArgs {
    #[command(flatten)]
    pub(crate) config: ConfigFile,
    /// Apply this manifest and wait until its Deployments are available: a YAML or JSON file, a directory, a URL, or
    /// `-` for standard input; may be repeated
    #[arg(short, long = "filename", value_name = "FILE")]
    pub(crate) filename: Vec<PathBuf>,
    /// Also read the subdirectories of directories given with --filename
    #[arg(short = 'R', long)]
    pub(crate) recursive: bool,
    /// Push this .wasm file or Spin project to the cluster's registry first; may be repeated
    #[arg(long, value_name = "NAME:TAG=FILE", value_parser = image_file)]
    pub(crate) image: Vec<ImageFile>,
    /// Number of nodes: node-1 on 127.0.0.1, node-2 on 127.0.0.2, and so on
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..=i64::from(NODES_MAX)))]
    pub(crate) nodes: u8,
    /// Data directory, which keeps the cluster across restarts [default: a temporary directory, removed on exit]
    #[arg(long, value_name = "DIR")]
    pub(crate) data_dir: Option<PathBuf>,
    /// Port of the Kubernetes API on 127.0.0.1
    #[arg(long, default_value_t = 6443, value_parser = clap::value_parser!(u16).range(1..))]
    pub(crate) api_port: u16,
    /// Port of the node API (logs, traffic between nodes), on each node's address
    #[arg(long, default_value_t = 10250, value_parser = clap::value_parser!(u16).range(1..))]
    pub(crate) agent_port: u16,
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

impl DevArgs {
    /// The address of node 1, 2, ...
    pub(crate) fn node_address(number: u8) -> Ipv4Addr {
        Ipv4Addr::new(127, 0, 0, number)
    }
}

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
    /// Name of this server and its node [default: the host name]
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
    /// Node name [default: the host name]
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

/// What a token lets its holder do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum TokenRole {
    /// Join as a node
    Agent,
    /// Join as a server, with full access to the cluster
    Server,
}

#[derive(Subcommand, Debug, Clone)]
pub(crate) enum TokenCommand {
    /// Create a join token and print it. It cannot be shown again
    Create {
        /// Role of the machines that join with it
        #[arg(long, value_enum, default_value_t = TokenRole::Agent)]
        role: TokenRole,
        /// Time until it expires, as in 1h or 7d [default: no expiry]
        #[arg(long, value_name = "DURATION", value_parser = duration)]
        ttl: Option<Duration>,
        /// Description, shown by `euston token list`
        #[arg(long, default_value = "")]
        description: String,
    },
    /// List tokens, without their secrets
    List,
    /// Delete a join token. Nodes that have already joined are not affected
    Delete {
        /// Token ID, as shown by `euston token list`
        id: String,
    },
}

/// `90s`, `15m`, `1h`, `7d`
pub(crate) fn duration(text: &str) -> Result<Duration, String> {
    let wrong =
        || format!("invalid duration {text:?}: expected a number and s, m, h or d, as in 1h");
    let (number, seconds) = [("s", 1), ("m", 60), ("h", 3600), ("d", 86_400)]
        .into_iter()
        .find_map(|(unit, seconds)| Some((text.strip_suffix(unit)?, seconds)))
        .ok_or_else(wrong)?;
    let number: u64 = number.parse().map_err(|_| wrong())?;
    match number.checked_mul(seconds) {
        Some(seconds) if seconds > 0 => Ok(Duration::from_secs(seconds)),
        _ => Err(wrong()),
    }
}

/// `NAME:TAG=FILE`
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ImageFile {
    pub(crate) name: String,
    pub(crate) file: PathBuf,
}

fn image_file(text: &str) -> Result<ImageFile, String> {
    let (name, file) = text
        .split_once('=')
        .filter(|(_, file)| !file.is_empty())
        .ok_or("NAME:TAG=FILE is expected, for example app:v1=target/app.wasm")?;
    name.parse::<euston_images::Reference>()
        .map_err(|e| e.to_string())?;
    Ok(ImageFile {
        name: name.to_owned(),
        file: file.into(),
    })
}

#[derive(Subcommand, Debug, Clone)]
pub(crate) enum ImageCommand {
    /// Push a .wasm file or a built Spin project, as in: euston image push app.wasm app:v1
    Push {
        /// Wasm binary, spin.toml or its directory
        file: PathBuf,
        /// Image reference to push to
        #[arg(value_name = "NAME:TAG")]
        name: String,
    },
    /// List the images, including untagged ones
    List,
    /// Show an image's type, capabilities, imports, exports, size and digest
    Inspect {
        /// NAME:TAG or NAME@DIGEST, with a host for an external registry (uses the credentials of `docker login`); or a
        /// .wasm file or a Spin project
        #[arg(value_name = "NAME:TAG|FILE")]
        name: String,
    },
    /// Delete a tag, and its blobs if no other image refers to them
    Delete {
        /// NAME:TAG or NAME@DIGEST
        #[arg(value_name = "NAME:TAG")]
        name: String,
    },
    /// Delete the untagged images that no workload, revision or standby uses
    Prune {
        /// Repositories to prune [default: all in which you may delete]
        #[arg(value_name = "NAME")]
        repositories: Vec<String>,
        /// Only print what would be deleted
        #[arg(long)]
        dry_run: bool,
    },
}

#[derive(Args, Debug, Clone)]
pub(crate) struct KubeconfigArgs {
    /// Data directory of a server or of `euston dev` [default: that of the running `euston dev`]
    #[arg(long, value_name = "DIR")]
    pub(crate) data_dir: Option<PathBuf>,
}

#[derive(Args, Debug, Clone)]
pub(crate) struct KvArgs {
    /// The namespace of the bucket, regardless of the kubeconfig's context [default: default]
    #[arg(short, long, global = true)]
    pub(crate) namespace: Option<String>,
    /// The bucket
    #[arg(short, long, global = true, default_value = "default")]
    pub(crate) bucket: String,
    #[command(subcommand)]
    pub(crate) command: KvCommand,
}

#[derive(Subcommand, Debug, Clone)]
pub(crate) enum KvCommand {
    /// Print the raw value of a key
    Get {
        /// The key
        key: String,
    },
    /// Write a value
    Put {
        /// The key
        key: String,
        /// The value [default: read from stdin]
        value: Option<String>,
    },
    /// List keys; `kubectl get buckets` lists buckets
    List {
        /// Key prefix
        #[arg(default_value = "")]
        prefix: String,
    },
    /// Delete keys; `kubectl delete bucket` deletes a whole bucket
    Delete {
        /// The keys
        #[arg(required = true)]
        keys: Vec<String>,
    },
}

#[derive(Args, Debug, Clone)]
pub(crate) struct VersionArgs {
    /// Print only the client version
    #[arg(long)]
    pub(crate) client: bool,
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;

    fn parse(line: &str) -> Result<Cli, String> {
        Cli::try_parse_from(line.split_whitespace()).map_err(|e| e.to_string())
    }

    #[test]
    fn the_definition_is_consistent() {
        Cli::command().debug_assert();
    }

    #[test]
    fn dev_has_the_defaults_of_the_design() {
        let Command::Dev(dev) = parse("euston dev").unwrap().command else {
            panic!("dev was parsed as something else")
        };
        assert_eq!((dev.nodes, dev.api_port, dev.data_dir), (1, 6443, None));
        assert!(dev.filename.is_empty() && dev.image.is_empty());
    }

    #[test]
    fn store_has_the_defaults_of_etcd() {
        let line = "euston store --name a --data-dir d --initial-cluster a=127.0.0.1:2380";
        let Command::Store(store) = parse(line).unwrap().command else {
            panic!("store was parsed as something else")
        };
        assert_eq!(store.listen_client.to_string(), "127.0.0.1:2379");
        assert_eq!(store.listen_peer.to_string(), "127.0.0.1:2380");
        assert_eq!(
            (store.max_request_bytes, store.max_txn_ops),
            (1_572_864, 128)
        );
        assert!(store.cert.is_none() && store.advertise_client.is_empty());
    }

    #[test]
    fn dev_takes_files_and_images_repeatedly() {
        let line = "euston dev -f a.yaml -f b --nodes 3 --image app:v1=x.wasm --image t/b=y=z.wasm -o json -vv";
        let cli = parse(line).unwrap();
        assert_eq!((cli.global.output, cli.global.verbose), (Format::Json, 2));
        let Command::Dev(dev) = cli.command else {
            panic!("dev was parsed as something else")
        };
        assert_eq!(dev.filename, [PathBuf::from("a.yaml"), PathBuf::from("b")]);
        let image = |name: &str, file: &str| ImageFile {
            name: name.into(),
            file: file.into(),
        };
        assert_eq!(
            dev.image,
            [image("app:v1", "x.wasm"), image("t/b", "y=z.wasm")]
        );
    }

    #[test]
    fn wrong_arguments_are_refused_with_what_is_expected() {
        for (line, expect) in [
            ("euston dev --nodes 0", "1..=100"),
            ("euston dev --nodes 101", "1..=100"),
            ("euston dev --api-port 0", "1..=65535"),
            ("euston dev --image app:v1", "NAME:TAG=FILE is expected"),
            ("euston dev --image app:v1=", "NAME:TAG=FILE is expected"),
            ("euston dev --image APP=x.wasm", "is not an image reference"),
            ("euston image push app.wasm", "<NAME:TAG>"),
            ("euston store --name a", "--data-dir <DIR>"),
            ("euston -o yaml version", "possible values: text, json"),
            ("euston fly", "unrecognized subcommand"),
            ("euston server --join https://a:6443", "--token"),
            ("euston server --address a", "invalid IP address"),
            ("euston dev --image-disk 5", "at least 64Mi"),
            ("euston dev --image-disk much", "as in 20Gi"),
            ("euston dev --insecure-registry a/b", "HOST[:PORT]"),
            ("euston agent --name a", "--server"),
            ("euston agent --hollow 0", "1..="),
            (
                "euston agent --hollow 5 --server https://a:6443",
                "--server",
            ),
            (
                "euston dev --eviction-hard pids<1",
                "the signals are memory.available",
            ),
            ("euston dev --shutdown-grace-period 5", "as in 1h"),
            ("euston token create --ttl 5", "as in 1h"),
            (
                "euston token create --role king",
                "possible values: agent, server",
            ),
        ] {
            let error = parse(line).unwrap_err();
            assert!(error.contains(expect), "{line}: {error}");
        }
    }

    #[test]
    fn help_lists_every_command() {
        let help = Cli::command().render_help().to_string();
        for command in [
            "dev",
            "deploy",
            "server",
            "agent",
            "token",
            "member",
            "snapshot",
            "store",
            "image",
            "kubeconfig",
            "version",
            "completion",
        ] {
            assert!(help.contains(&format!("\n  {command}")), "{help}");
        }
    }
}
