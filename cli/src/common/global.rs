//! The options that every command takes.

use std::path::PathBuf;

use clap::Args;

use crate::common::logging::LoggingArgs;
use crate::common::output::Format;

/// Global options.
#[derive(Args, Debug, Clone)]
pub(crate) struct Global {
    /// Output format
    #[arg(short, long, global = true, value_enum, default_value_t = Format::Text)]
    pub(crate) output: Format,
    /// Kubeconfig of the cluster [default: KUBECONFIG, ~/.kube/config, or the running `euston dev`]
    #[arg(long, global = true, value_name = "FILE")]
    pub(crate) kubeconfig: Option<PathBuf>,
    /// Context of the kubeconfig [default: that of euston.toml, or the current one]
    #[arg(long, global = true, value_name = "NAME")]
    pub(crate) context: Option<String>,
    /// Increase logging on stderr: -v for info, -vv for debug, -vvv for trace. RUST_LOG takes precedence
    #[arg(short, long, global = true, action = clap::ArgAction::Count)]
    pub(crate) verbose: u8,
    #[command(flatten)]
    pub(crate) logging: LoggingArgs,
}
