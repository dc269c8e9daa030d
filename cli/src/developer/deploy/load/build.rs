//! The build that precedes a deployment.

use euston_builder::run::Build;
use euston_project::Mode;

use super::variables;
use crate::developer::deploy::plan::SINK;
use crate::developer::deploy::plan::process_mode;
use crate::developer::deploy::settings::Settings;

/// `None` if there is nothing to run.
pub(crate) fn of(settings: &Settings) -> anyhow::Result<Option<Build>> {
    if settings.mode == Some(Mode::Process) {
        // Before a long build.
        process_mode::check(settings, true)?;
    }
    match &settings.project {
        Some(project) if settings.builds => Build::of(project, variable_names(settings)),
        _ => Ok(None),
    }
}

/// Errors are reported after the build, which may write the files.
fn variable_names(settings: &Settings) -> Vec<String> {
    let (env, _) = variables::load(settings, None, &mut Vec::new()).unwrap_or_default();
    env.into_keys()
        .chain(settings.events.as_ref().map(|_| SINK.to_owned()))
        .collect()
}
