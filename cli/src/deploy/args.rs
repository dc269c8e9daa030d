//! The flags of `euston deploy`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, value_parser};
use euston_api::names;
use euston_api::scaling::SANDBOX_REQUESTS_MAX;

use super::data::DEFAULT_LABEL;

#[derive(Args, Debug)]
pub(crate) struct DeployArgs {
    /// A .wasm file, the spin.toml of a built Spin project, or its directory
    #[arg(default_value = ".")]
    pub(super) path: PathBuf,
    /// Name of the workload [default: the application's or the file's name]
    #[arg(long, value_parser = |text: &str| checked(text, names::dns1035_label))]
    pub(super) name: Option<String>,
    /// Namespace [default: that of the kubeconfig context]
    #[arg(short, long, value_parser = |text: &str| checked(text, names::dns1123_label))]
    pub(super) namespace: Option<String>,
    /// Repository of the image in the cluster's registry, such as team/app [default: the workload's name]
    #[arg(long, value_name = "NAME", value_parser = repository)]
    pub(super) repository: Option<String>,
    /// Set an environment variable; may be repeated
    #[arg(short, long, value_name = "NAME=VALUE", value_parser = env)]
    pub(super) env: Vec<(String, String)>,
    /// Set a Spin variable; may be repeated
    #[arg(long, value_name = "NAME=VALUE", value_parser = variable)]
    pub(super) variable: Vec<(String, String)>,
    /// Number of pods [default: the current number, or 1]
    #[arg(long, value_parser = value_parser!(i32).range(1..))]
    pub(super) replicas: Option<i32>,
    /// Remove all pods after this time without requests, from 2s to 1h [default if given: 60s]
    #[arg(long, value_name = "IDLE", num_args = 0..=1, default_missing_value = "60s", value_parser = idle)]
    pub(super) scale_to_zero: Option<Duration>,
    /// Reuse each sandbox for up to this many requests, which then share its memory [default: 1 for WASI 0.2, 128 for 0.3]
    #[arg(long, value_name = "N", value_parser = value_parser!(u64).range(1..=SANDBOX_REQUESTS_MAX as u64))]
    pub(super) sandbox_requests: Option<u64>,
    /// TCP port that the guest listens on [default: 80 for HTTP handlers]
    #[arg(long, value_parser = value_parser!(u16).range(1..))]
    pub(super) port: Option<u16>,
    /// Port of the URL, from 30000 to 32767 [default: allocated by the cluster]
    #[arg(long, value_parser = value_parser!(u16).range(1..))]
    pub(super) node_port: Option<u16>,
    /// Spin runtime configuration, stored in a Secret
    #[arg(long, value_name = "FILE")]
    pub(super) runtime_config_file: Option<PathBuf>,
    /// Mount an existing PersistentVolumeClaim; may be repeated
    #[arg(long, value_name = "CLAIM:PATH", value_parser = volume)]
    pub(super) volume: Vec<(String, String)>,
    /// Allow a .wasm file to open this key-value bucket besides `default`; may be repeated
    #[arg(long, value_name = "NAME", value_parser = bucket)]
    pub(super) bucket: Vec<String>,
    /// `application` gives the workload key-value stores of its own; `namespace` shares them by name [default: the current scope, or namespace]
    #[arg(long, value_name = "SCOPE")]
    pub(super) bucket_scope: Option<euston_spin::BucketScope>,
    /// Run SQL before the rollout: a statement, @FILE, or @FILE:LABEL for another database than `default`; may be repeated
    #[arg(long, value_name = "SQL", value_parser = sql, conflicts_with_all = ["dry_run", "local_data"])]
    pub(super) sqlite: Vec<Sql>,
    /// Use another database of the namespace for a label, as in default=shop.default; may be repeated
    #[arg(long, value_name = "LABEL=NAME", value_parser = database, conflicts_with = "local_data")]
    pub(super) database: Vec<(String, String)>,
    /// Keep SQLite databases and blobs in each pod instead of replicating them
    #[arg(long)]
    pub(super) local_data: bool,
    /// Time limit for the push and the rollout
    #[arg(long, default_value = "5m", value_parser = duration)]
    pub(super) timeout: Duration,
    /// Print the manifests without contacting a cluster
    #[arg(long, conflicts_with = "watch")]
    pub(super) dry_run: bool,
    /// Redeploy when a file changes, and stream logs, until Ctrl-C
    #[arg(short, long)]
    pub(super) watch: bool,
    /// Arguments for the guest
    #[arg(last = true)]
    pub(super) args: Vec<String>,
}

/// The value of `--sqlite`.
#[derive(Clone, Debug)]
pub(super) enum Sql {
    Statement(String),
    File { path: PathBuf, label: String },
}

/// As in `spin up`, the first colon ends the file's name, and spaces around the parts do not count.
fn sql(text: &str) -> Result<Sql, String> {
    let Some(file) = text.strip_prefix('@') else {
        return Ok(Sql::Statement(text.to_owned()));
    };
    let (path, label) = file.split_once(':').unwrap_or((file, DEFAULT_LABEL));
    match (path.trim(), label.trim()) {
        ("", _) | (_, "") => Err("expected a statement, @FILE or @FILE:LABEL".to_owned()),
        (path, label) => Ok(Sql::File {
            path: path.into(),
            label: label.to_owned(),
        }),
    }
}

fn database(text: &str) -> Result<(String, String), String> {
    let (label, name) = text.split_once('=').ok_or("expected LABEL=NAME")?;
    Ok((label.to_owned(), checked(name, names::dns1123_subdomain)?))
}

fn checked(text: &str, check: fn(&str) -> names::Problems) -> Result<String, String> {
    check(text)
        .into_iter()
        .next()
        .map_or(Ok(text.to_owned()), Err)
}

fn env(text: &str) -> Result<(String, String), String> {
    let (name, value) = text.split_once('=').ok_or("expected NAME=VALUE")?;
    Ok((checked(name, names::env_var_name)?, value.to_owned()))
}

fn variable(text: &str) -> Result<(String, String), String> {
    let (name, value) = env(text)?;
    euston_spin::check_variable_name(&name).map_err(|error| error.to_string())?;
    Ok((name, value))
}

/// Converts a name such as `user_data` as the node does.
fn bucket(text: &str) -> Result<String, String> {
    let is_label = !text.is_empty()
        && text
            .bytes()
            .all(|b| b.is_ascii_alphanumeric() || b"-_".contains(&b));
    match checked(text, names::dns1123_subdomain) {
        Err(_) if is_label => Ok(euston_spin::bucket_name(text)),
        name => name,
    }
}

fn volume(text: &str) -> Result<(String, String), String> {
    let (claim, path) = text.split_once(":/").ok_or("expected CLAIM:/PATH")?;
    Ok((
        checked(claim, names::dns1123_subdomain)?,
        format!("/{path}"),
    ))
}

fn duration(text: &str) -> Result<Duration, String> {
    match euston_api::cron::duration(text).map(u64::try_from) {
        Ok(Ok(nanos @ 1..)) => Ok(Duration::from_nanos(nanos)),
        _ => Err("expected a duration such as 30s or 5m".into()),
    }
}

fn repository(text: &str) -> Result<String, String> {
    match text.parse::<euston_images::Reference>() {
        Ok(reference) if reference.name == text => Ok(reference.name),
        Ok(_) => Err("expected a name without a host, tag or digest".to_owned()),
        Err(error) => Err(error.to_string()),
    }
}

fn idle(text: &str) -> Result<Duration, String> {
    let idle = duration(text)
        .ok()
        .filter(|idle| (2..=3600).contains(&idle.as_secs()));
    idle.ok_or("expected a duration from 2s to 1h; PATH must come before this flag".into())
}
