//! `--watch`: redeploys after each change and streams logs.

use std::time::Duration;

use kube::Api;
use tokio::task::JoinSet;

use super::args::DeployArgs;
use super::artifact::Artifact;
use super::changes::Snapshot;
use super::data::Migrations;
use super::target::Target;
use super::{logs, manifests, rollout};
use crate::output::{self, Format};

/// A project that does not load may be missing a file that is not watched yet.
const RELOAD: Duration = Duration::from_secs(2);

/// Runs until it is dropped. A failed build or rollout is reported, and the next change is awaited.
pub(super) async fn run(
    target: &Target,
    args: &DeployArgs,
    first: Artifact,
    format: Format,
) -> anyhow::Result<()> {
    let mut inputs = first.inputs;
    drop(first.source);
    // An unreachable cluster ends the command; later failures do not.
    tokio::time::timeout(args.timeout, target.get("Deployment", &first.plan.name)).await??;
    let (mut logs, mut logs_of) = (JoinSet::new(), String::new());
    let (mut deployed, mut last_error) = (Vec::new(), String::new());
    let mut migrated = Migrations::new();
    loop {
        // Taken before the files are read, so that no change is missed.
        let snapshot = Snapshot::take(&inputs);
        let artifact = match Artifact::load(args).await {
            Ok(artifact) if artifact.inputs != inputs => {
                inputs = artifact.inputs;
                continue;
            }
            Ok(artifact) => artifact,
            Err(error) => {
                let error = output::sentence(&error);
                if error != last_error {
                    eprintln!("error: {error}");
                }
                last_error = error;
                let _ = tokio::time::timeout(RELOAD, snapshot.changed()).await;
                continue;
            }
        };
        last_error.clear();
        let Artifact { source, plan, .. } = &artifact;
        if logs_of != plan.name {
            logs_of.clone_from(&plan.name);
            logs.shutdown().await;
            let pods = Api::namespaced(target.client.clone(), &target.namespace);
            logs.spawn(logs::follow(
                pods,
                manifests::selector(&plan.name),
                plan.name.clone(),
                format,
            ));
        }
        let objects = manifests::render(plan, args, 1, &plan.data.annotations);
        if objects != deployed || plan.data.migrations != migrated {
            deployed.clear();
            artifact.print_warnings();
            let result = tokio::select! {
                result = rollout::run(target, args, source, plan, &mut migrated) => result,
                () = snapshot.changed() => continue,
            };
            match result {
                Ok(result) => {
                    result.print(format)?;
                    deployed = objects;
                }
                Err(error) => eprintln!("error: {}", output::sentence(&error)),
            }
        }
        snapshot.changed().await;
    }
}
