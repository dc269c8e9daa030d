//! Applies those defaults of the project's edition that suit its guest.

use euston_builder::project::File;
use euston_project::{Events, Mode};

use super::args::DeployArgs;
use super::artifact::Artifact;
use super::plan::Plan;
use super::process_mode;
use super::workload::Workload;

/// Loads the artifact, and completes `args`. Only the built guest shows which defaults apply.
pub(super) async fn load(args: &mut DeployArgs) -> anyhow::Result<Artifact> {
    if let Some(project) = &args.project
        && process_mode::of(args) == Some(Mode::Handler)
    {
        args.sandbox_requests = (args.sandbox_requests).or(project.file.defaults.sandbox_requests);
    }
    let mut artifact = Artifact::load(args).await?;
    if let Some(project) = &mut args.project {
        // During a check, most requests would still get the previous edit.
        project.file.defaults.rollout_check &= !args.watch;
        let warning = complete(&mut project.file, artifact.plan.workload);
        artifact.plan.warnings.extend(warning);
    }
    Ok(artifact)
}

/// Returns a warning if a default protection cannot apply.
fn complete(file: &mut File, workload: Workload) -> Option<String> {
    let (defaults, is_http) = (file.defaults, matches!(workload, Workload::Http(_)));
    file.base.rollout_check |= defaults.rollout_check && workload.can_be_checked();
    file.protect_event_paths |= defaults.protect_event_paths && is_http;
    file.gateway.https_only |= defaults.https_only;
    let has_paths = |all: &Events| !all.subscriptions.is_empty() || !all.schedules.is_empty();
    (defaults.protect_event_paths && !is_http && file.events.as_ref().is_some_and(has_paths)).then(|| {
        "any client can call the paths in [events], because the guest listens on its own socket; \
         set `protect-event-paths = false` to accept that"
            .to_owned()
    })
}

/// Printed manifests may be applied over a deployed application, so the edition does not change their bucket scope.
pub(super) fn dry_run_warning(args: &DeployArgs, plan: &Plan) -> Option<&'static str> {
    let has_default = args.project.as_ref()?.file.defaults.bucket_scope.is_some();
    (has_default && args.bucket_scope.is_none() && plan.uses_buckets).then_some(
        "the manifests use the namespace's shared buckets, because the edition's choice depends on the cluster; \
         set `bucket-scope` under [stores] to \"application\" or \"namespace\" before you apply them",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_default_applies_only_to_the_workloads_that_support_it() {
        let events = "[[events.subscriptions]]\nname = 'a'";
        let accepted = format!("protect-event-paths = false\n{events}");
        for (workload, keys, expected) in [
            (Workload::Http(80), events, (true, true, false)),
            (Workload::Http(80), &accepted, (true, false, false)),
            (Workload::Worker, "", (true, false, false)),
            (Workload::Daemon, "", (false, false, false)),
            (
                Workload::Server(80, euston_release::HttpProtocol::Http),
                events,
                (true, false, true),
            ),
            (Workload::Job, "[events]", (false, false, false)),
            (Workload::Tcp(80), events, (false, false, true)),
            (Workload::Tcp(80), &accepted, (false, false, false)),
        ] {
            let mut file = File::parse(&format!("edition = 2\n{keys}")).unwrap();
            let warns = complete(&mut file, workload).is_some();
            let found = (file.rollout_check, file.protect_event_paths, warns);
            assert_eq!(found, expected, "{workload:?} {keys}");
        }
    }
}
