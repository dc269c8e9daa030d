//! Reads and checks everything that a deployment needs from this machine.

use std::path::PathBuf;

use anyhow::{Context, ensure};

use super::args::DeployArgs;
use super::plan::{Guest, Plan};
use crate::image::Source;

pub(super) struct Artifact {
    pub(super) source: Source,
    pub(super) plan: Plan,
    /// The files and directories that were read.
    pub(super) inputs: Vec<PathBuf>,
}

impl Artifact {
    pub(super) async fn load(args: &DeployArgs) -> anyhow::Result<Self> {
        let source = Source::load(&args.path).await.map_err(|error| {
            // A project's errors already start with the path.
            if error.is::<euston_spin::Error>() {
                return error;
            }
            error.context(format!("cannot deploy {}", args.path.display()))
        })?;
        let problems = source.problems();
        ensure!(
            problems.is_empty(),
            "cannot deploy {}: {}",
            args.path.display(),
            problems.join("\n")
        );
        let config = args.runtime_config_file.as_ref().map(|file| {
            std::fs::read_to_string(file).with_context(|| format!("cannot read {}", file.display()))
        });
        let mut exports = source.info.iter().flat_map(|info| &info.exports);
        let (guest, mut inputs) = match &source.project {
            Some(project) => (Guest::Spin(&project.app), project.inputs.clone()),
            None if exports.any(|name| name.starts_with("wasi:http/")) => {
                (Guest::HttpHandler, vec![args.path.clone()])
            }
            None => (Guest::Command, vec![args.path.clone()]),
        };
        inputs.extend(args.runtime_config_file.clone());
        let plan = Plan::new(
            args,
            guest,
            &source.digest().to_string(),
            config.transpose()?,
        )?;
        Ok(Self {
            source,
            plan,
            inputs,
        })
    }

    pub(super) fn print_warnings(&self) {
        for warning in self.source.warnings().iter().chain(&self.plan.warnings) {
            eprintln!("warning: {warning}");
        }
    }
}
