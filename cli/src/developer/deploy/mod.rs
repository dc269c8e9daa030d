//! `euston deploy`: from a project or a built guest to a URL. See docs/guides/deploy.md.
//!
//! The steps, each of which uses only earlier ones:
//!
//! 1. `settings` resolves the flags and `euston.toml`.
//! 2. `plan` decides what to run and builds the objects, without I/O. `load` runs the build, and gives `plan` its result.
//! 3. `site` and `validate` complete the release from the cluster's state, and have the server check it and its `objects`.
//! 4. `commit` writes it.
//!
//! `rollout` runs the last two steps, and then uses `wait` and `objects` until the URL works. `compat` has everything for older clusters.

pub(crate) mod cluster;
pub(crate) mod commit;
pub(crate) mod compat;
mod load;
pub(crate) mod objects;
pub(crate) mod plan;
mod rollout;
mod settings;
mod site;
pub(crate) mod upload;
mod validate;
pub(crate) mod wait;
mod watch;

use anyhow::{bail, ensure};
use serde_json::{Value, json};

pub(crate) use self::cluster::Target;
use self::load::artifact::Artifact;
use self::load::build;
use self::plan::data::Migrations;
pub(crate) use self::plan::reset::RESTARTS;
use self::plan::{buckets, manifests};
use self::settings::Settings;
pub(crate) use self::settings::flags::DeployArgs;
use crate::common::cluster::Connection;
use crate::common::destination::{self, Access, FirstEdition};
use crate::common::global::Global;
use crate::common::output::{self, Format};
use crate::common::signals::Signals;

/// Runs the command.
///
/// # Errors
/// If the build fails, the guest cannot run, the cluster rejects the workload, or its pods do not start.
pub(crate) async fn run(flags: &DeployArgs, global: &Global) -> anyhow::Result<()> {
    let mut settings = Settings::read(flags)?;
    let access = Access::namespaced(flags.namespace.as_deref(), FirstEdition::Project)
        .for_path(&flags.path)
        .destructive(!flags.sqlite.is_empty());
    if flags.watch {
        let connection = connect(access, global).await?;
        let mut signals = Signals::new()?;
        return tokio::select! {
            result = Box::pin(watch::run(flags, &settings, global, connection)) => result,
            () = signals.next() => Ok(()),
        };
    }
    let Some(build) = build::of(&settings)? else {
        return Box::pin(once(&mut settings, flags.dry_run, access, global)).await;
    };
    if !flags.dry_run {
        // A missing cluster is reported before a long build.
        destination::open(global, access.destructive(false)).await?;
    }
    // Dropping the build ends its processes.
    let mut signals = Signals::new()?;
    let work = async {
        build.run().await?;
        once(&mut settings, flags.dry_run, access, global).await
    };
    tokio::select! {
        result = Box::pin(work) => result,
        () = signals.next() => bail!("interrupted"),
    }
}

async fn once(
    settings: &mut Settings,
    is_dry_run: bool,
    access: Access<'_>,
    global: &Global,
) -> anyhow::Result<()> {
    if is_dry_run {
        settings.namespace = destination::namespace(global, access)?;
    }
    let artifact = Artifact::load(settings).await?;
    let Artifact { source, plan, .. } = &artifact;
    artifact.print_warnings();
    if is_dry_run {
        if !plan.data.migrations.is_empty() {
            eprintln!(
                "warning: the manifests do not include the SQL of stores.migrations and stores.sqlite"
            );
        }
        if plan.release_command.is_some() {
            eprintln!("warning: the manifests do not include the release command");
        }
        if plan.events.is_some() && settings.namespace.is_none() {
            eprintln!("warning: K_SINK assumes the namespace default; use --namespace");
        }
        if let Some(warning) = buckets::dry_run_warning(settings, plan) {
            eprintln!("warning: {warning}");
        }
        return print(&manifests::plain(plan, settings)?, global.output);
    }
    let connection = connect(access, global).await?;
    let context = global.context.as_deref().or(settings.context.as_deref());
    ensure!(
        settings.project.is_none() || connection.named_context() == context,
        "the project's context changed during the build; deploy again"
    );
    let target = Target::new(connection, settings.namespace.as_deref());
    let migrated = &mut Migrations::new();
    let deployed = Box::pin(rollout::run(&target, settings, source, plan, migrated)).await?;
    deployed.print(&target, global.output)
}

/// Names the cluster before anything is changed in it.
async fn connect(access: Access<'_>, global: &Global) -> anyhow::Result<Connection> {
    let connection = destination::open(global, access).await?;
    if global.output == Format::Text {
        eprintln!("Deploying to {connection}");
    }
    if let Some(note) = &connection.passed_over {
        eprintln!("warning: {note}");
    }
    Ok(connection)
}

fn print(objects: &[Value], format: Format) -> anyhow::Result<()> {
    if format == Format::Json {
        return output::json(&json!({"apiVersion": "v1", "kind": "List", "items": objects}));
    }
    let documents: Result<Vec<_>, _> = objects.iter().map(serde_saphyr::to_string).collect();
    output::text(&documents?.join("---\n"))
}
