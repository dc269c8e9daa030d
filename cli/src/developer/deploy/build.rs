//! The build that precedes a deployment.

use euston_builder::run::Build;

use super::args::DeployArgs;
use super::plan::SINK;
use super::variables;

/// `None` if there is nothing to run.
pub(super) fn of(args: &DeployArgs) -> anyhow::Result<Option<Build>> {
    match &args.project {
        Some(project) if !args.no_build => Build::of(project, variable_names(args)),
        _ => Ok(None),
    }
}

/// Errors are reported after the build, which may write the files.
fn variable_names(args: &DeployArgs) -> Vec<String> {
    let (env, _) = variables::load(args, None, &mut Vec::new()).unwrap_or_default();
    let events = args
        .project
        .as_ref()
        .and_then(|one| one.file.events.as_ref());
    env.into_keys()
        .chain(events.map(|_| SINK.to_owned()))
        .collect()
}
