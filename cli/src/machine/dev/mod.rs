//! `euston dev`: a whole cluster in this process.

pub(crate) mod args;
mod boot;
mod cloud;
mod example;
mod manifest;
mod nodes;
mod rollout;
mod summary;

use std::io::IsTerminal;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use euston_images::ImageClient;
use euston_machine::machine;
use euston_plane::server::missing_store;

use crate::common::output::Format;
use crate::common::signals::Signals;
use crate::common::{output, sessions};
use crate::developer::image;
pub(crate) use args::DevArgs;
use boot::Cluster;
use summary::Summary;

/// The time limit from process start until all nodes are Ready. That normally takes well under a
/// second; the limit allows for busy or slow machines.
const READY_TIMEOUT: Duration = Duration::from_secs(60);

/// Runs the cluster until a signal, or until a part of it fails.
///
/// # Errors
/// When it cannot start, a manifest cannot be applied, or a part fails.
pub(crate) async fn run(mut args: DevArgs, format: Format) -> anyhow::Result<()> {
    if let Some(example) = args.example {
        // First, so that the user's images and manifests can replace the example's.
        let files = example.installed()?;
        args.filename.insert(0, files.manifest);
        args.image.splice(..0, files.images);
    }
    // Before signals are handled, so that Ctrl-C ends a read from standard input.
    let manifests = manifest::read_all(&args.filename, args.recursive).await?;
    args.images.providers()?;
    let started = Instant::now();
    // Before anything exists that would have to be cleaned up.
    let mut signals = Signals::new()?;
    machine::raise_file_limit();
    let (cluster, mut parts) = tokio::select! {
        started = Box::pin(boot::start(&args)) => started?,
        () = signals.next() => return Ok(()),
    };
    let outcome = tokio::select! {
        outcome = Box::pin(serve(&cluster, &args, &manifests, started, format)) => outcome,
        failure = parts.failure() => Err(failure),
        () = signals.next() => Ok(()),
    };
    let outcome = match cluster.place.is_temporary() {
        true => outcome,
        false => missing_store::rescue(&cluster.plane.store)
            .await
            .and(outcome),
    };
    if format == Format::Text && outcome.is_ok() {
        output::text("\nStopping.\n")?;
    }
    tokio::select! {
        () = Box::pin(cluster.stop(parts)) => {}
        () = signals.next() => bail!("forced exit on a second signal; unfinished requests are lost, stored data is intact"),
    }
    outcome
}

/// Waits for the nodes, applies the manifests, prints the summary, and then waits forever.
async fn serve(
    cluster: &Cluster,
    args: &DevArgs,
    manifests: &[manifest::Object],
    started: Instant,
    format: Format,
) -> anyhow::Result<()> {
    let quiet = format == Format::Json;
    tokio::time::timeout(READY_TIMEOUT, nodes::all_ready(&cluster.admin, args.nodes))
        .await
        .with_context(|| {
            format!(
                "not every node became Ready within {READY_TIMEOUT:?}; run again with -v to see why"
            )
        })??;
    let ready = started.elapsed();
    cluster.plane.kinds_served().await;
    let _recorded = record(cluster);
    euston_machine::systemd::ready();
    let mut summary = Summary::new(cluster, args, ready);
    if !quiet {
        output::text(&summary.cluster_text())?;
    }
    let images = ImageClient::new(cluster.admin.clone());
    for wanted in &args.image {
        let pushed = image::push(&images, &wanted.file, &wanted.name).await?;
        if !quiet {
            output::text(&format!(
                "Pushed {} ({})\n",
                pushed.reference,
                output::size(pushed.size)
            ))?;
        }
        summary.images.push(pushed);
    }
    if !manifests.is_empty() {
        let applied = manifest::apply(&cluster.admin, manifests).await?;
        let begun = Instant::now();
        if !quiet {
            let word = if applied.len() == 1 {
                "object"
            } else {
                "objects"
            };
            output::text(&format!("Applied {} {word}\n", applied.len()))?;
        }
        let show = !quiet && std::io::stderr().is_terminal();
        let rolled_out = rollout::wait(&cluster.admin, &applied, show).await?;
        if !quiet {
            output::text(&rolled_out.text(begun.elapsed()))?;
        }
        let unbound = summary.add(cluster, &applied, rolled_out).await?;
        if !quiet {
            output::warnings(&unbound);
        }
    }
    match format {
        // One line, so that a reader knows when it has all of it.
        Format::Json => output::text(&format!("{}\n", serde_json::to_string(&summary)?))?,
        Format::Text => output::text(&summary.closing_text())?,
    }
    std::future::pending().await
}

fn record(cluster: &Cluster) -> Option<sessions::Recorded> {
    let session = sessions::Session {
        pid: std::process::id(),
        kubeconfig: cluster.place.kubeconfig(),
        api: cluster.url.clone(),
    };
    let folder = sessions::folder()?;
    match sessions::record(&folder, &session) {
        Ok(recorded) => Some(recorded),
        Err(e) => {
            tracing::warn!(
                "other commands cannot discover this cluster; set KUBECONFIG: {}",
                output::sentence(&e)
            );
            None
        }
    }
}
