//! `--watch`: rebuilds and redeploys after each change, and streams logs.

pub(crate) mod changes;
pub(crate) mod logs;

use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use euston_builder::project::{self, FILE};
use euston_builder::run::Build;
use euston_project::ReleaseCommand;
use euston_release::commands::COMMAND;
use kube::Api;
use serde_json::Value;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use self::changes::{Snapshot, Watched};
use crate::common::cluster::{self, Connection};
use crate::common::global::Global;
use crate::common::output;
use crate::developer::deploy::cluster::Target;
use crate::developer::deploy::commit::command_job::{RELEASE, RUN};
use crate::developer::deploy::load::artifact::Artifact;
use crate::developer::deploy::plan::data::Migrations;
use crate::developer::deploy::plan::manifests;
use crate::developer::deploy::rollout;
use crate::developer::deploy::settings::Settings;
use crate::developer::deploy::settings::flags::DeployArgs;

/// A project that does not load may be missing a file that is not watched yet.
const RELOAD: Duration = Duration::from_secs(2);
const PING_INTERVAL: Duration = Duration::from_secs(1);
const PING_TIMEOUT: Duration = Duration::from_secs(15);
/// Builds in a row during which the sources changed. After that, the build itself is assumed to change them.
const REBUILDS_MAX: usize = 3;

/// The last build.
struct Built {
    build: Build,
    sources: Snapshot,
    succeeded: bool,
}

struct Watcher<'a> {
    flags: &'a DeployArgs,
    /// The settings at the start, which selected the cluster and namespace.
    first: &'a Settings,
    global: &'a Global,
    connection: Connection,
    target: Target,
    built: Option<Built>,
    /// The files that the last artifact was read from.
    inputs: Vec<PathBuf>,
    /// The workload's name, once it is known, and the task that streams its logs.
    name: String,
    logs: JoinSet<()>,
    /// Empty unless the last deployment succeeded.
    deployed: Vec<Value>,
    migrated: Migrations,
    release_command: Option<ReleaseCommand>,
}

/// Runs until it is dropped, or the cluster stays unreachable. A failed build or rollout is reported, and the next change
/// is awaited.
pub(crate) async fn run(
    flags: &DeployArgs,
    first: &Settings,
    global: &Global,
    connection: Connection,
) -> anyhow::Result<()> {
    let target = Target::new(connection.clone(), first.namespace.as_deref());
    ping(&target).await?;
    let mut watcher = Watcher {
        flags,
        first,
        global,
        connection,
        target,
        built: None,
        inputs: vec![first.path.clone()],
        name: String::new(),
        logs: JoinSet::new(),
        deployed: Vec::new(),
        migrated: Migrations::new(),
        release_command: None,
    };
    let mut last_error = String::new();
    loop {
        let (inputs, error) = Box::pin(watcher.update()).await?;
        let error = error.as_ref().map(output::sentence);
        if let Some(error) = error.as_ref().filter(|error| **error != last_error) {
            eprintln!("error: {error}\nWaiting for a change.");
        }
        let reloads = error.is_some();
        last_error = error.unwrap_or_default();
        let lost = tokio::select! {
            () = watcher.changed(&inputs) => None,
            () = sleep(RELOAD), if reloads => None,
            error = lost(&watcher.target) => Some(error),
        };
        if let Some(error) = lost {
            Box::pin(watcher.reconnect(error)).await?;
        }
    }
}

type Inputs = (Watched, Snapshot);

impl Watcher<'_> {
    /// Taken before the files are read, so that no change is missed.
    fn inputs(&self) -> Inputs {
        let file = project::file_of(&self.flags.path);
        let watched = Watched::paths(self.inputs.iter().cloned().chain(file));
        let snapshot = watched.snapshot();
        (watched, snapshot)
    }

    async fn changed(&self, (inputs, since): &Inputs) {
        let Some(Built { build, sources, .. }) = &self.built else {
            return inputs.changed(since).await;
        };
        let watched = Watched::sources_of(build);
        tokio::select! {
            () = inputs.changed(since) => {}
            () = watched.changed(sources) => {}
        }
    }

    /// Builds and deploys what has changed. Returns why the project does not load, and prints other failures.
    async fn update(&mut self) -> anyhow::Result<(Inputs, Option<anyhow::Error>)> {
        loop {
            let before = self.inputs();
            let settings = match self.settings() {
                Ok((settings, build)) => {
                    if self.build(build).await {
                        // The build wrote the inputs, and the settings may have changed meanwhile.
                        continue;
                    }
                    settings
                }
                Err(error) => {
                    self.built = None;
                    return Ok((before, Some(error)));
                }
            };
            if self.built.as_ref().is_some_and(|built| !built.succeeded) {
                return Ok((before, None));
            }
            let loaded = Artifact::load(&settings)
                .await
                .and_then(|artifact| Ok((manifests::plain(&artifact.plan, &settings)?, artifact)));
            match loaded {
                Ok((_, artifact)) if artifact.inputs != self.inputs => {
                    self.inputs = artifact.inputs
                }
                Ok((objects, artifact)) => {
                    self.deploy(&settings, &artifact, objects, &before).await?;
                    return Ok((before, None));
                }
                Err(error) => return Ok((before, Some(error))),
            }
        }
    }

    fn settings(&self) -> anyhow::Result<(Settings, Option<Build>)> {
        let settings = Settings::read(self.flags)?;
        ensure!(
            (&settings.context, &settings.namespace)
                == (&self.first.context, &self.first.namespace),
            "{FILE} now names another context or namespace; start the command again to deploy there"
        );
        let build = crate::developer::deploy::load::build::of(&settings)?;
        Ok((settings, build))
    }

    /// Returns whether it ran.
    async fn build(&mut self, build: Option<Build>) -> bool {
        let Some(build) = build else {
            self.built = None;
            return false;
        };
        let watched = Watched::sources_of(&build);
        let mut sources = watched.snapshot();
        match &self.built {
            Some(last) if last.build == build && last.sources == sources => return false,
            Some(last) if last.build == build => {}
            _ => output::warnings(&Vec::from_iter(watched.warnings())),
        }
        let mut rebuilds = 0;
        let result = loop {
            let before = sources.fingerprint();
            let result = build.run().await;
            sources = watched.snapshot();
            if sources.fingerprint() == before {
                break result;
            }
            rebuilds += 1;
            if rebuilds == REBUILDS_MAX {
                eprintln!(
                    "warning: the sources changed during every build; if the build writes them, list the others in build.watch"
                );
                break result;
            }
        };
        if let Err(error) = &result {
            eprintln!("error: {}\nWaiting for a change.", output::sentence(error));
        }
        self.built = Some(Built {
            build,
            sources,
            succeeded: result.is_ok(),
        });
        true
    }

    /// Fails only if stdout is closed.
    async fn deploy(
        &mut self,
        settings: &Settings,
        artifact: &Artifact,
        objects: Vec<Value>,
        inputs: &Inputs,
    ) -> anyhow::Result<()> {
        let Artifact { source, plan, .. } = artifact;
        if self.name != plan.name || self.logs.is_empty() {
            self.name.clone_from(&plan.name);
            self.logs.shutdown().await;
            self.logs.spawn(logs::follow(
                Api::namespaced(self.target.client.clone(), &self.target.namespace),
                format!("app={},{COMMAND} notin ({RUN},{RELEASE})", plan.name),
                plan.name.clone(),
                self.global.output,
            ));
        }
        if objects == self.deployed
            && plan.data.migrations == self.migrated
            && plan.release_command == self.release_command
        {
            return Ok(());
        }
        self.deployed.clear();
        artifact.print_warnings();
        let mut migrated = std::mem::take(&mut self.migrated);
        let result = tokio::select! {
            result = Box::pin(rollout::run(&self.target, settings, source, plan, &mut migrated)) => Some(result),
            // The next deployment would have to wait for an abandoned release command.
            () = self.changed(inputs), if plan.release_command.is_none() => None,
        };
        self.migrated = migrated;
        match result {
            Some(Ok(result)) => {
                result.print(&self.target, self.global.output)?;
                self.deployed = objects;
                self.release_command.clone_from(&plan.release_command);
            }
            Some(Err(error)) => eprintln!("error: {}", output::sentence(&error)),
            None => {}
        }
        Ok(())
    }

    /// Reads the kubeconfig again until the cluster responds. A temporary `euston dev` returns with new credentials, and
    /// without the workload.
    async fn reconnect(&mut self, mut error: anyhow::Error) -> anyhow::Result<()> {
        self.logs.shutdown().await;
        eprintln!("warning: {}; reconnecting", output::sentence(&error));
        let started = Instant::now();
        while started.elapsed() < self.first.timeout() {
            match self.connect().await {
                Ok(()) => return Ok(()),
                Err(cause) => error = cause,
            }
            sleep(PING_INTERVAL).await;
        }
        Err(error.context(format!(
            "cannot reconnect within {:?}",
            self.first.timeout()
        )))
    }

    async fn connect(&mut self) -> anyhow::Result<()> {
        let connection = cluster::reopen(self.global, &self.connection).await?;
        let target = Target::new(connection, Some(&self.target.namespace));
        ping(&target).await?;
        if let Some(workload) = self.deployed.last() {
            let kind = workload["kind"].as_str().unwrap_or_default();
            let found = timeout(PING_TIMEOUT, target.get(kind, &self.name)).await??;
            if found.is_null() {
                self.deployed.clear();
            }
        }
        if self.deployed.is_empty() {
            self.migrated.clear();
        }
        eprintln!("Reconnected to {}", target.cluster);
        self.target = target;
        Ok(())
    }
}

async fn ping(target: &Target) -> anyhow::Result<()> {
    let context = || format!("cannot reach {}", target.server);
    let version = timeout(PING_TIMEOUT, target.client.apiserver_version()).await;
    version.with_context(context)?.with_context(context)?;
    Ok(())
}

/// Returns when the cluster stops responding.
async fn lost(target: &Target) -> anyhow::Error {
    loop {
        if let Err(error) = ping(target).await {
            return error;
        }
        sleep(PING_INTERVAL).await;
    }
}
