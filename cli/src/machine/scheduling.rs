//! `--scheduler-config`: which schedulers pods can ask for.

use std::path::{Path, PathBuf};

use anyhow::Context;
use clap::Args;
use euston_machine::text_file;
use euston_scheduler::Profile;

/// How pods are placed.
#[derive(Args, Debug, Clone, Default)]
pub(crate) struct SchedulingArgs {
    /// KubeSchedulerConfiguration (YAML) with the profiles that spec.schedulerName selects. Use the same file on every
    /// server
    #[arg(long, value_name = "FILE")]
    pub(crate) scheduler_config: Option<PathBuf>,
}

impl SchedulingArgs {
    /// The profiles; one with the defaults if none are given.
    ///
    /// # Errors
    /// When the file cannot be read or used.
    pub(crate) fn profiles(&self) -> anyhow::Result<Vec<Profile>> {
        match &self.scheduler_config {
            Some(file) => read(file).with_context(|| {
                format!("cannot use the scheduler configuration {}", file.display())
            }),
            None => Ok(vec![Profile::default()]),
        }
    }
}

fn read(file: &Path) -> anyhow::Result<Vec<Profile>> {
    let text = text_file::read(file).map_err(|e| e.cause)?;
    let configuration: serde_json::Value = serde_saphyr::from_str(&text)?;
    Ok(Profile::read(configuration)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_read_or_named_in_the_error() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("schedulers.yaml");
        let args = SchedulingArgs {
            scheduler_config: Some(file.clone()),
        };
        for (text, expect) in [
            (None, "schedulers.yaml"),
            (Some("a: ["), "schedulers.yaml"),
            (Some("kind: Pod"), "schedulers.yaml"),
            (
                Some(
                    "apiVersion: kubescheduler.config.k8s.io/v1\nkind: KubeSchedulerConfiguration\nprofiles:\n- schedulerName: a\n- schedulerName: b\n",
                ),
                "a b",
            ),
        ] {
            if let Some(text) = text {
                std::fs::write(&file, text).unwrap();
            }
            let got = match args.profiles() {
                Ok(profiles) => profiles
                    .iter()
                    .map(Profile::name)
                    .collect::<Vec<_>>()
                    .join(" "),
                Err(error) => format!("{error:#}"),
            };
            assert!(got.contains(expect), "{text:?}: {got}");
        }
    }
}
