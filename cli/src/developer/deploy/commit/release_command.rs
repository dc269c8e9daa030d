//! Runs `[release]` of `euston.toml`. Its Job has one name for each application, so concurrent deployments take turns.

use std::collections::BTreeSet;
use std::time::Instant;

use anyhow::{Context, anyhow, ensure};
use euston_data::Name;
use euston_images::Digest;
use euston_project::ReleaseCommand;
use euston_release::commands::{self, STARTED, Started};
use futures::future::try_join;
use futures::{AsyncBufReadExt, AsyncReadExt};
use indicatif::ProgressBar;
use k8s_openapi::api::core::v1::Pod;
use kube::Api;
use kube::api::LogParams;
use serde_json::{Value, json};
use tokio::time::timeout;

use super::command_job::LINE_BYTES_MAX;
use super::command_job::{self, CommandJob, Exit, RELEASE};
use crate::common::output;
use crate::developer::db::history;
use crate::developer::deploy::cluster::Target;
use crate::developer::deploy::cluster::json::text;
use crate::developer::deploy::plan::Plan;
use crate::developer::deploy::settings::Settings;
use crate::developer::deploy::validate::{self, Validated};
use crate::developer::deploy::wait::{poll_interval, reconnecting};

/// Runs the command unless the release is deployed already. That can take minutes, so `validated` is renewed. The caller
/// deletes the Job after it has written the workload, and sets the time limit for the turn.
pub(crate) async fn run<'a>(
    target: &'a Target,
    settings: &Settings,
    plan: &Plan,
    validated: &mut Validated,
    spinner: &ProgressBar,
) -> anyhow::Result<Option<CommandJob<'a>>> {
    let Some(command) = &plan.release_command else {
        return Ok(None);
    };
    let name = format!(
        "{:.40}-release-{:.6}",
        plan.name,
        Digest::of(plan.name.as_bytes()).hex()
    );
    let runner = Runner {
        name,
        application: &plan.name,
        databases: &plan.data.databases,
        command,
        settings,
        spinner,
    };
    loop {
        runner.wait_for_turn(target).await?;
        *validated = Box::pin(validate::run(target, settings, plan, &mut Vec::new())).await?;
        if validated.is_unchanged {
            runner.print("The release is unchanged, so its command does not run again");
            return Ok(None);
        }
        let job = runner.attempt(target, validated).await;
        if let Some(job) = job.context("the release command failed, so nothing was deployed")? {
            *validated = Box::pin(validate::run(target, settings, plan, &mut Vec::new())).await?;
            return Ok(Some(job));
        }
    }
}

struct Runner<'a> {
    /// Of the Job.
    name: String,
    application: &'a str,
    databases: &'a BTreeSet<String>,
    command: &'a ReleaseCommand,
    settings: &'a Settings,
    spinner: &'a ProgressBar,
}

impl Runner<'_> {
    fn print(&self, line: &str) {
        self.spinner.suspend(|| eprintln!("{line}"));
    }

    async fn wait_for_turn(&self, target: &Target) -> anyhow::Result<()> {
        let (name, started, mut has_waited) = (&self.name, Instant::now(), false);
        while !reconnecting(|| target.get("Job", name)).await?.is_null() {
            if !std::mem::replace(&mut has_waited, true) {
                self.print(&format!("Waiting for the release command of another deployment; `kubectl delete job {name} -n {}` stops it", target.namespace));
                self.spinner.set_message(format!("waiting for job/{name}"));
            }
            tokio::time::sleep(poll_interval(started)).await;
        }
        Ok(())
    }

    /// `None` if another deployment was first.
    async fn attempt<'a>(
        &self,
        target: &'a Target,
        validated: &Validated,
    ) -> anyhow::Result<Option<CommandJob<'a>>> {
        if let Some(events) = &validated.events {
            events.create_broker(target).await?;
        }
        // It is named after its content, so the running release keeps its values.
        let new_secret = match &validated.secret {
            Some(secret) => target.create(secret).await?,
            None => None,
        };
        let release = &validated.workload["spec"]["template"];
        let template = commands::template(release, self.application, RELEASE, &self.command.args);
        let manifest = command_job::manifest(
            &self.name,
            template,
            self.settings.timeout() + self.command.timeout,
        );
        let undo = self.record(target, &validated.existing.deployment).await?;
        let Some(job) = CommandJob::create(target, &manifest).await? else {
            return Ok(None);
        };
        for command in undo {
            self.print(&format!("To undo the release command's changes: {command}"));
        }
        let Err(error) = self.follow(target, &job).await else {
            return Ok(Some(job));
        };
        if let Some(secret) = new_secret {
            // This fails if another deployment has applied it since. `euston app delete` removes one that stays.
            let _ = target.delete_unchanged("Secret", &secret).await;
        }
        job.delete().await;
        Err(error)
    }

    /// Marks the Deployment, if there is one, until the release is written. Returns the commands that restore the databases.
    async fn record(&self, target: &Target, deployment: &Value) -> anyhow::Result<Vec<String>> {
        let (context, mut undo) = (self.settings.context.as_deref(), Vec::new());
        for database in self.databases {
            let name = Name::new(&target.namespace, database)?;
            match history::undo_command(&target.client, &name, context).await {
                Ok(command) => undo.extend(command),
                // A role that may deploy need not have rights on databases.
                Err(error) => self.print(&format!(
                    "warning: the time to restore {database} is unknown: {}",
                    output::sentence(&error)
                )),
            }
        }
        // An earlier record has the time before all unfinished commands.
        if !deployment.is_null() && deployment["metadata"]["annotations"][STARTED].is_null() {
            let started = json!(Started {
                args: self.command.args.clone(),
                undo: undo.clone()
            });
            target
                .annotate(
                    "Deployment",
                    self.application,
                    STARTED,
                    Some(&started.to_string()),
                )
                .await?;
        }
        Ok(undo)
    }

    async fn follow(&self, target: &Target, job: &CommandJob<'_>) -> anyhow::Result<()> {
        self.print(&format!("Release command: {}", self.command.args.join(" ")));
        self.spinner.set_message("running the release command");
        let limit = self.settings.timeout();
        let pod = timeout(limit, job.started())
            .await
            .map_err(|_| anyhow!("it did not start within {limit:?}"))??;
        let node = text(&pod["spec"]["nodeName"]);
        let log = async {
            if let Err(error) = self.print_log(target, text(&pod["metadata"]["name"])).await {
                self.print(&format!(
                    "warning: cannot read its output from node {node}: {}",
                    output::sentence(&error)
                ));
            }
            anyhow::Ok(())
        };
        let limit = self.command.timeout;
        // The log of a lost node does not end.
        let ((), Exit { code, message }) = timeout(limit, try_join(log, job.ended()))
            .await
            .map_err(|_| {
                anyhow!("it did not end within release.timeout ({limit:?}) on node {node}")
            })??;
        let separator = if message.is_empty() { "" } else { ": " };
        ensure!(code == 0, "exit code {code}{separator}{message}");
        Ok(())
    }

    async fn print_log(&self, target: &Target, pod: &str) -> anyhow::Result<()> {
        let api: Api<Pod> = Api::namespaced(target.client.clone(), &target.namespace);
        let params = LogParams {
            container: Some(self.application.to_owned()),
            follow: true,
            ..LogParams::default()
        };
        let (mut reader, mut line) = (Box::pin(api.log_stream(pod, &params).await?), Vec::new());
        while (&mut reader)
            .take(LINE_BYTES_MAX)
            .read_until(b'\n', &mut line)
            .await?
            > 0
        {
            self.print(&format!(
                "[release] {}",
                String::from_utf8_lossy(&line).trim_end()
            ));
            line.clear();
        }
        Ok(())
    }
}
