//! The flag `--config`. `config_file` reads its file before the arguments are parsed.

use std::path::PathBuf;

use clap::Args;

pub(crate) const FLAG: &str = "config";

#[derive(Args, Debug, Clone)]
pub(crate) struct ConfigFile {
    /// YAML file of flags by their long names, as in `data-dir: /var/lib/euston`. Command-line flags take precedence
    #[arg(id = FLAG, long = FLAG, value_name = "FILE")]
    _path: Option<PathBuf>,
}
