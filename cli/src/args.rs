//! The command line: the list of commands. Each command's module defines its arguments.

use std::path::PathBuf;

use clap::{Parser, Subcommand};

use crate::common::global::Global;
use crate::developer::app::AppArgs;
use crate::developer::dashboard::DashboardArgs;
use crate::developer::db::DbArgs;
use crate::developer::deploy::DeployArgs;
use crate::developer::event::EventArgs;
use crate::developer::image::ImageCommand;
use crate::developer::init::InitArgs;
use crate::developer::kv::KvArgs;
use crate::developer::new::NewArgs;
use crate::developer::secret::SecretArgs;
use crate::machine::agent::AgentArgs;
use crate::machine::dev::DevArgs;
use crate::machine::reload::ReloadArgs;
use crate::machine::server::ServerArgs;
use crate::machine::store::StoreArgs;
use crate::operator::backup::BackupArgs;
use crate::operator::certificate::CertificateCommand;
use crate::operator::encryption::EncryptionCommand;
use crate::operator::kubeconfig::KubeconfigArgs;
use crate::operator::member::MemberCommand;
use crate::operator::snapshot::SnapshotCommand;
use crate::operator::status::StatusArgs;
use crate::operator::token::TokenCommand;
use crate::operator::version::VersionArgs;
use crate::operator::volume::VolumeArgs;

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

#[derive(Subcommand, Debug)]
pub(crate) enum Command {
    /// Run a development cluster in this process, until Ctrl-C
    Dev(Box<DevArgs>),
    /// Create a project in Rust, Go, TypeScript or Python
    New(NewArgs),
    /// Write the euston.toml of an existing project, and list what it must change
    Init(InitArgs),
    /// Build and push a project, or push a .wasm file; run it and print its URL
    Deploy(Box<DeployArgs>),
    /// List, inspect, scale, roll back and delete applications, and read their logs
    App(AppArgs),
    /// Check the health of the cluster and its applications; exits with 1 if something is broken
    Status(StatusArgs),
    /// Set, list and delete the keys of Secrets
    Secret(SecretArgs),
    /// Serve the dashboard on this machine and open it in a browser, until Ctrl-C
    Dashboard(DashboardArgs),
    /// Run a server: API server, store, controllers, scheduler and a node
    Server(Box<ServerArgs>),
    /// Run a worker node
    Agent(Box<AgentArgs>),
    /// Make a running server or agent use its new binary and configuration, without failing requests
    Reload(ReloadArgs),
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
    Volume(Box<VolumeArgs>),
    /// List, query, export, import and delete replicated databases
    Db(DbArgs),
    /// Send and follow events, and list and replay dead letters
    Event(Box<EventArgs>),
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

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::common::output::Format;
    use crate::machine::dev::args::ImageFile;

    fn parse(line: &str) -> Result<Cli, String> {
        Cli::try_parse_from(line.split_whitespace()).map_err(|e| e.to_string())
    }

    #[test]
    fn the_definition_is_consistent() {
        Cli::command().debug_assert();
    }

    #[test]
    fn the_remedies_of_euston_status_are_valid_commands() {
        let rules = concat!(env!("CARGO_MANIFEST_DIR"), "/../control/health/src/rules");
        let files = std::fs::read_dir(rules).unwrap();
        let source: String = files
            .map(|file| file.unwrap().path())
            .filter(|path| path.is_file())
            .map(|path| std::fs::read_to_string(path).unwrap())
            .collect();
        let commands = Vec::from_iter(source.split('`').filter(|text| text.starts_with("euston ")));
        assert!(commands.len() > 20, "{commands:?}");
        for command in commands {
            let words = command.split(' ').map(|word| match word {
                "{arguments}" => "-n a deployment/a",
                "REPLICAS" => "2",
                _ if word.starts_with('{') => "a",
                _ => word,
            });
            parse(&Vec::from_iter(words).join(" ")).expect(command);
        }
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
