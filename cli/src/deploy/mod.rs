//! `euston deploy`: from a built guest to a URL. See docs/guides/deploy.md.

mod args;
mod artifact;
mod buckets;
mod changes;
mod data;
mod json;
mod logs;
mod manifests;
mod migrate;
mod plan;
mod progress;
mod rollout;
mod target;
pub(crate) mod upload;
mod url;
mod watch;

use serde_json::{Value, json};

pub(crate) use self::args::DeployArgs;
use self::artifact::Artifact;
use self::data::Migrations;
use self::target::Target;
use crate::global::Global;
use crate::output::Format;
use crate::signals::Signals;
use crate::{cluster, output};

/// Runs the command.
///
/// # Errors
/// If the guest cannot run, the cluster rejects the workload, or its pods do not start.
pub(crate) async fn run(args: &DeployArgs, global: &Global) -> anyhow::Result<()> {
    let artifact = Artifact::load(args).await?;
    if args.dry_run {
        artifact.print_warnings();
        let (plan, replicas) = (&artifact.plan, args.replicas.unwrap_or(1));
        let mut objects = manifests::render(plan, args, replicas, &plan.data.annotations);
        let scope = args
            .bucket_scope
            .unwrap_or(euston_spin::BucketScope::Namespace);
        buckets::annotate(&mut objects, plan, scope)?;
        return print(&objects, global.output);
    }
    let (client, server) = cluster::connect(global.kubeconfig.as_deref()).await?;
    let target = Target::new(client, server, args.namespace.as_deref());
    if args.watch {
        let mut signals = Signals::new()?;
        return tokio::select! {
            result = Box::pin(watch::run(&target, args, artifact, global.output)) => result,
            () = signals.next() => Ok(()),
        };
    }
    artifact.print_warnings();
    rollout::run(
        &target,
        args,
        &artifact.source,
        &artifact.plan,
        &mut Migrations::new(),
    )
    .await?
    .print(global.output)
}

fn print(objects: &[Value], format: Format) -> anyhow::Result<()> {
    if format == Format::Json {
        return output::json(&json!({"apiVersion": "v1", "kind": "List", "items": objects}));
    }
    let documents: Result<Vec<_>, _> = objects.iter().map(serde_saphyr::to_string).collect();
    output::text(&documents?.join("---\n"))
}
