//! The flags of `euston deploy`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Parser, value_parser};
use euston_api::scaling::SANDBOX_REQUESTS_MAX;
use euston_project::values::{self, SecretReference, Sql, Variable};

#[derive(Args, Clone, Debug)]
pub(crate) struct DeployArgs {
    /// A directory with an euston.toml, a spin.toml or an index.html; one of the first two files; or a .wasm file
    #[arg(default_value = ".")]
    pub(crate) path: PathBuf,
    /// Name of the workload [default: the application's or the file's name]
    #[arg(long, value_parser = values::name)]
    pub(crate) name: Option<String>,
    /// Namespace [default: that of the kubeconfig context]
    #[arg(short, long, value_parser = values::namespace)]
    pub(crate) namespace: Option<String>,
    /// Repository of the image in the cluster's registry, such as team/app [default: NAME, or NAMESPACE/NAME if you may push only there]
    #[arg(long, value_name = "NAME", value_parser = repository)]
    pub(crate) repository: Option<String>,
    /// Set an environment variable; may be repeated
    #[arg(short, long, value_name = "NAME=VALUE", value_parser = env)]
    pub(crate) env: Vec<(String, String)>,
    /// Set the environment variables of a .env file, stored in a Secret; may be repeated
    #[arg(long, value_name = "FILE")]
    pub(crate) env_file: Vec<PathBuf>,
    /// Set a Spin variable; also NAME=@FILE, @FILE.json or @FILE.toml; may be repeated
    #[arg(long, value_name = "NAME=VALUE", value_parser = variable)]
    pub(crate) variable: Vec<Variable>,
    /// Take an environment variable or Spin variable from a Secret; may be repeated
    #[arg(long, value_name = "NAME=SECRET[/KEY]", value_parser = secret)]
    pub(crate) secret: Vec<SecretReference>,
    /// Serve this host name through an Ingress, with HTTPS if the cluster has ACME; may be repeated
    #[arg(long, value_name = "HOST", value_parser = values::domain)]
    pub(crate) domain: Vec<String>,
    /// Remove the application's password or external authentication, which a deployment without a project otherwise keeps
    #[arg(long)]
    pub(crate) public: bool,
    /// Number of pods [default: the current number, or 1]
    #[arg(long, value_parser = value_parser!(i32).range(1..))]
    pub(crate) replicas: Option<i32>,
    /// Remove all pods after this time without requests, from 2s to 1h [default if given: 60s]
    #[arg(long, value_name = "IDLE", num_args = 0..=1, default_missing_value = "60s", value_parser = idle)]
    pub(crate) scale_to_zero: Option<Duration>,
    /// Reuse each sandbox for up to this many requests, which then share its memory [default: 1 for WASI 0.2, 128 for 0.3]
    #[arg(long, value_name = "N", value_parser = value_parser!(u64).range(1..=SANDBOX_REQUESTS_MAX as u64))]
    pub(crate) sandbox_requests: Option<u64>,
    /// TCP port that the guest listens on [default: 80 for HTTP handlers]
    #[arg(long, value_parser = value_parser!(u16).range(1..))]
    pub(crate) port: Option<u16>,
    /// What a server on its own socket speaks: http, grpc or tcp [default: tcp; in edition 2, http for Go and tokio]
    #[arg(long)]
    pub(crate) protocol: Option<euston_project::Protocol>,
    /// Port of the URL, from 30000 to 32767 [default: allocated by the cluster]
    #[arg(long, value_parser = value_parser!(u16).range(1..))]
    pub(crate) node_port: Option<u16>,
    /// Spin runtime configuration, stored in a Secret
    #[arg(long, value_name = "FILE")]
    pub(crate) runtime_config_file: Option<PathBuf>,
    /// Mount an existing PersistentVolumeClaim; may be repeated
    #[arg(long, value_name = "CLAIM:PATH", value_parser = volume)]
    pub(crate) volume: Vec<(String, String)>,
    /// Allow a .wasm file to open this key-value bucket besides `default`; may be repeated
    #[arg(long, value_name = "NAME", value_parser = values::bucket)]
    pub(crate) bucket: Vec<String>,
    /// `application` gives the workload key-value stores of its own; `namespace` shares them by name [default: the current scope, or namespace]
    #[arg(long, value_name = "SCOPE")]
    pub(crate) bucket_scope: Option<euston_spin::BucketScope>,
    /// Run SQL before the rollout: a statement, @FILE, or @FILE:LABEL for another database than `default`; may be repeated
    #[arg(long, value_name = "SQL", value_parser = values::sql, conflicts_with_all = ["dry_run", "local_data"])]
    pub(crate) sqlite: Vec<Sql>,
    /// Use another database of the namespace for a label, as in default=shop.default; may be repeated
    #[arg(long, value_name = "LABEL=NAME", value_parser = database, conflicts_with = "local_data")]
    pub(crate) database: Vec<(String, String)>,
    /// Keep SQLite databases and blobs in each pod instead of replicating them
    #[arg(long)]
    pub(crate) local_data: bool,
    /// Time limit for the push and the rollout [default: 5m]
    #[arg(long, value_parser = values::duration)]
    pub(crate) timeout: Option<Duration>,
    /// Do not run the build commands of a project with an euston.toml
    #[arg(long)]
    pub(crate) no_build: bool,
    /// Print the manifests without contacting a cluster
    #[arg(long, conflicts_with = "watch")]
    pub(crate) dry_run: bool,
    /// Rebuild and redeploy when a file changes, and stream logs, until Ctrl-C
    #[arg(short, long)]
    pub(crate) watch: bool,
    /// Arguments for the guest
    #[arg(last = true)]
    pub(crate) args: Vec<String>,
}

#[derive(Parser)]
#[command(no_binary_name = true)]
struct Flags {
    #[command(flatten)]
    args: DeployArgs,
}

impl DeployArgs {
    /// Parses the arguments after `euston deploy`.
    pub(crate) fn parse_flags(
        flags: impl IntoIterator<Item = impl Into<std::ffi::OsString> + Clone>,
    ) -> Result<Self, clap::Error> {
        Ok(Flags::try_parse_from(flags)?.args)
    }
}

fn database(text: &str) -> Result<(String, String), String> {
    let (label, name) = text.split_once('=').ok_or("expected LABEL=NAME")?;
    values::database(label, name)
}

fn env(text: &str) -> Result<(String, String), String> {
    let (name, value) = text.split_once('=').ok_or("expected NAME=VALUE")?;
    values::env(name, value)
}

fn variable(text: &str) -> Result<Variable, String> {
    match (text.strip_prefix('@'), text.split_once('=')) {
        (Some(path), _) if path.ends_with(".json") || path.ends_with(".toml") => {
            Ok(Variable::Table(path.into()))
        }
        (None, Some((name, value))) => values::variable(name, value),
        _ => Err("expected NAME=VALUE, NAME=@FILE, @FILE.json or @FILE.toml".to_owned()),
    }
}

fn secret(text: &str) -> Result<SecretReference, String> {
    let (name, reference) = text.split_once('=').ok_or("expected NAME=SECRET[/KEY]")?;
    values::secret(name, reference)
}

fn volume(text: &str) -> Result<(String, String), String> {
    let (claim, path) = text.split_once(":/").ok_or("expected CLAIM:/PATH")?;
    values::volume(&format!("/{path}"), claim)
}

pub(crate) fn repository(text: &str) -> Result<String, String> {
    match text.parse::<euston_images::Reference>() {
        Ok(reference) if reference.name == text => Ok(reference.name),
        Ok(_) => Err("expected a name without a host, tag or digest".to_owned()),
        Err(error) => Err(error.to_string()),
    }
}

fn idle(text: &str) -> Result<Duration, String> {
    values::idle(text).map_err(|why| format!("{why}; PATH must come before this flag"))
}
