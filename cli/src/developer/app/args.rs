//! The arguments of `euston app`.

use std::time::Duration;

use clap::{Args, Subcommand, value_parser};

use super::session::Scope;
use crate::common::parse;

#[derive(Args, Debug)]
pub(crate) struct AppArgs {
    #[command(flatten)]
    pub(super) scope: Scope,
    #[command(subcommand)]
    pub(super) command: AppCommand,
}

#[derive(Subcommand, Debug)]
pub(super) enum AppCommand {
    /// List the applications of a namespace
    List,
    /// Show an application's health, URLs, releases and last traps
    Status(Name),
    /// Print the recent output of all pods and workers, also after scaling to zero
    Logs(LogsArgs),
    /// Run a command in a new pod, with the application's image, settings and data
    Run(RunArgs),
    /// Set the number of pods
    #[command(allow_missing_positional = true)]
    Scale(ScaleArgs),
    /// Return to the last working release, with its image, variables, domains and protections
    Rollback(RollbackArgs),
    /// Delete an application and its undelivered events, and keep its other data
    Delete(DeleteArgs),
}

#[derive(Args, Debug)]
pub(super) struct Name {
    /// NAME or KIND/NAME [default: the project in this directory]
    pub(super) name: Option<String>,
}

#[derive(Args, Debug)]
pub(super) struct LogsArgs {
    #[command(flatten)]
    pub(super) app: Name,
    /// Keep printing new lines, until Ctrl-C
    #[arg(short, long)]
    pub(super) follow: bool,
    /// Print only the last lines
    #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(..=10_000))]
    pub(super) tail: Option<u32>,
    /// Print only lines that are newer than this, as in 10m
    #[arg(long, value_name = "AGE", value_parser = parse::duration)]
    pub(super) since: Option<Duration>,
    /// Print each line's time
    #[arg(long)]
    pub(super) timestamps: bool,
    /// Print the gateway's access log instead, as lines of JSON; `gateway.access-log` turns it on
    #[arg(long, conflicts_with = "timestamps")]
    pub(super) access: bool,
}

#[derive(Args, Debug)]
pub(super) struct ScaleArgs {
    #[command(flatten)]
    pub(super) app: Name,
    /// Number of pods
    #[arg(value_parser = value_parser!(i32).range(0..))]
    pub(super) replicas: i32,
    /// Time limit for the pods to become ready
    #[arg(long, default_value = "5m", value_parser = parse::duration)]
    pub(super) timeout: Duration,
}

#[derive(Args, Debug)]
pub(super) struct RollbackArgs {
    #[command(flatten)]
    pub(super) app: Name,
    /// A revision from `euston app status`
    #[arg(long, value_name = "REVISION")]
    pub(super) to: Option<u64>,
    /// Time limit for the rollout
    #[arg(long, default_value = "5m", value_parser = parse::duration)]
    pub(super) timeout: Duration,
}

#[derive(Args, Debug)]
pub(super) struct DeleteArgs {
    #[command(flatten)]
    pub(super) app: Name,
    /// Do not ask for confirmation
    #[arg(short, long)]
    pub(super) yes: bool,
}

#[derive(Args, Debug)]
pub(super) struct RunArgs {
    #[command(flatten)]
    pub(super) app: Name,
    /// Time limit for the command to start
    #[arg(long, default_value = "5m", value_parser = parse::duration)]
    pub(super) timeout: Duration,
    /// Arguments for the guest, such as `manage.py createsuperuser`; there is no shell
    #[arg(last = true, required = true)]
    pub(super) args: Vec<String>,
}
