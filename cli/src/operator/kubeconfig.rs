//! `euston kubeconfig`

use std::path::PathBuf;

use anyhow::{Context, bail, ensure};
use euston_machine::kubeconfig::FILE;
use euston_machine::text_file;

use crate::common::cluster::{ClusterSources, Source, choose};
use crate::common::global::Global;
use crate::common::output::{self, Format};

#[derive(clap::Args, Debug, Clone)]
pub(crate) struct KubeconfigArgs {
    /// Data directory of a server or of `euston dev` [default: that of the running `euston dev`]
    #[arg(long, value_name = "DIR")]
    pub(crate) data_dir: Option<PathBuf>,
}

/// `euston kubeconfig`
///
/// # Errors
/// When there is no such cluster.
pub(crate) fn print(args: &KubeconfigArgs, global: &Global) -> anyhow::Result<()> {
    let path = match &args.data_dir {
        Some(dir) => dir.join(FILE),
        None => {
            // This command prints only the kubeconfig of `euston dev`, so ignore the other sources.
            let around = ClusterSources {
                variable: None,
                home_file: None,
                ..ClusterSources::look(global.kubeconfig.as_deref())
            };
            ensure!(
                around.option.is_some() || !around.sessions.is_empty(),
                "no `euston dev` is running; name the data directory of a server or of `euston dev` with --data-dir \
                 (this command does not read KUBECONFIG)"
            );
            match choose(around)? {
                Source::File(file) => file,
                Source::Environment => bail!("no kubeconfig file found"),
            }
        }
    };
    let text = text_file::read(&path).map_err(|e| e.cause);
    let text = text.with_context(|| {
        format!(
            "cannot read {}; was a cluster started there?",
            path.display()
        )
    })?;
    match global.output {
        Format::Text => output::text(&text),
        Format::Json => {
            let value: serde_json::Value = serde_saphyr::from_str(&text)
                .with_context(|| format!("{} is not YAML", path.display()))?;
            output::json(&value)
        }
    }
}
