//! `euston deploy`: from a project or a built guest to a URL. See docs/guides/deploy.md.
//!
//! - `settings` resolves the flags and `euston.toml`, `build` runs the build, and `artifact` reads its result.
//! - `workload`, `plan` and `manifests` decide what to run, and `reset` how an existing workload changes. `events` has its Triggers and PingSources,
//!   and `gateway` its domains and protections. `exposure` validates the Service and the Ingress that follow from those.
//! - `rollout` runs `apply` (`validate`, `migrate`, `release_command` and the writes) and `wait`, verifies the addresses with
//!   `url` and `domains`, and waits for the `workers`.

mod apply;
mod artifact;
mod buckets;
mod build;
mod changes;
pub(crate) mod command_job;
pub(crate) mod compat;
mod crash;
mod data;
mod declarations;
mod derived;
mod domains;
pub(crate) mod event_warnings;
pub(crate) mod events;
mod exposure;
mod first_scope;
mod flags;
mod gateway;
pub(crate) mod json;
mod limits;
mod listener;
mod logs;
mod manifests;
mod migrate;
mod plan;
mod pod;
mod probe;
mod process_mode;
pub(crate) mod progress;
mod release_command;
mod removals;
mod replace;
mod reset;
mod rollout;
mod settings;
mod site;
mod target;
pub(crate) mod upload;
pub(crate) mod url;
mod validate;
mod variables;
mod wait;
mod watch;
pub(crate) mod workers;
mod workload;

use anyhow::{bail, ensure};
use serde_json::{Value, json};

use self::artifact::Artifact;
use self::data::Migrations;
pub(crate) use self::flags::DeployArgs;
pub(crate) use self::reset::RESTARTS;
use self::settings::Settings;
pub(crate) use self::target::Target;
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
