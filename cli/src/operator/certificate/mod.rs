//! `euston certificate`

mod adopt;
mod table;

use std::collections::{BTreeMap, HashSet};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context, bail, ensure};
use clap::{Args, Subcommand};
use euston_machine::text_file;
use euston_plane::certificate::report::{
    ClusterReport, Machine, PATH, Progress, Report, Role, State,
};
use http::Method;
use serde::de::DeserializeOwned;
use serde_json::json;

use crate::common::destination::{self, Access};
use crate::common::global::Global;
use crate::common::output;
use crate::common::output::Format;
use crate::common::parse::duration;

/// For one request, in which the server queries every machine.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(280);
const POLL: Duration = Duration::from_millis(250);

#[derive(Subcommand, Debug, Clone)]
pub(crate) enum CertificateCommand {
    /// List the certificates of all servers and nodes. Fails if one is invalid or about to expire
    Check {
        /// Read this data directory instead of querying the cluster
        #[arg(long, value_name = "DIR")]
        data_dir: Option<PathBuf>,
    },
    /// Replace the keys and certificates of all servers and nodes now, without a restart
    Rotate {
        /// How long to wait for the nodes
        #[arg(long, value_name = "DURATION", value_parser = duration, default_value = "2m")]
        timeout: Duration,
    },
    /// Replace the certificate authority without downtime, in two steps
    #[command(subcommand)]
    RotateCa(RotateCa),
    /// Let a running node that is newer than a restored backup renew its certificate again, without a token
    Adopt {
        /// The node's name
        node: String,
    },
}

#[derive(Subcommand, Debug, Clone)]
pub(crate) enum RotateCa {
    /// Make a new CA, trust it next to the old one, and issue kubeconfigs that work with both
    Start(StepArgs),
    /// Reissue all certificates with the new CA, and stop trusting the old one
    Finish(StepArgs),
}

#[derive(Args, Debug, Clone)]
pub(crate) struct StepArgs {
    /// Do not wait for unreachable nodes, which catch up when they return, or for kube-root-ca.crt. Also allows a
    /// kubeconfig that the rotation invalidates
    #[arg(long)]
    force: bool,
    /// How long to wait for servers and nodes. Running the command again resumes it
    #[arg(long, value_name = "DURATION", value_parser = duration, default_value = "2m")]
    timeout: Duration,
}

/// Runs a certificate command.
///
/// # Errors
/// When the cluster cannot be reached or refuses, or a certificate needs attention.
pub(crate) async fn run(command: CertificateCommand, global: &Global) -> anyhow::Result<()> {
    if let CertificateCommand::Check {
        data_dir: Some(dir),
    } = &command
    {
        return show(&read_dir(dir)?, Vec::new(), global.output);
    }
    let rotates = matches!(
        command,
        CertificateCommand::Rotate { .. } | CertificateCommand::RotateCa(_)
    );
    let access = Access::cluster().destructive(rotates);
    let (client, url) = destination::connect(global, access).await?;
    let cluster = Cluster { client, url };
    match command {
        CertificateCommand::Check { .. } => show(
            &cluster.call(Method::GET, "").await?,
            Vec::new(),
            global.output,
        ),
        CertificateCommand::Rotate { timeout } => rotate(&cluster, timeout, global.output).await,
        CertificateCommand::RotateCa(step) => rotate_ca(&cluster, &step, global.output).await,
        CertificateCommand::Adopt { node } => {
            adopt::run(&cluster.client, &node, global.output).await
        }
    }
}

struct Cluster {
    client: kube::Client,
    url: String,
}

impl Cluster {
    async fn call<T: DeserializeOwned>(&self, method: Method, suffix: &str) -> anyhow::Result<T> {
        let url = &self.url;
        let request = http::Request::builder().method(method);
        let request = request.uri(format!("{PATH}{suffix}")).body(Vec::new())?;
        let response = tokio::time::timeout(REQUEST_TIMEOUT, self.client.request(request))
            .await
            .with_context(|| format!("{url} did not respond within {REQUEST_TIMEOUT:?}"))?;
        match response {
            Err(kube::Error::Api(status)) if status.code == 404 => {
                bail!("{url} runs a version without certificate management; upgrade it")
            }
            Err(kube::Error::Api(status)) => bail!("{}", status.message),
            response => response.with_context(|| {
                format!(
                    "cannot reach {url}; if this kubeconfig is an old copy, take the one in a server's data directory"
                )
            }),
        }
    }
}

/// The certificates in a data directory.
fn read_dir(data_dir: &Path) -> anyhow::Result<ClusterReport> {
    let dir = data_dir.join("pki");
    let context = || format!("cannot read the certificates in {}", dir.display());
    let mut certificates = BTreeMap::new();
    for entry in std::fs::read_dir(&dir).with_context(context)? {
        let path = entry.with_context(context)?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        if let Some(name) = name.strip_suffix(".crt") {
            let pem = text_file::read(&path)?;
            certificates.insert(name.to_owned(), pem);
        }
    }
    let trust = certificates.remove("ca");
    let trust = trust.with_context(|| format!("the CA {}/ca.crt is missing", dir.display()))?;
    let machine = Machine {
        name: "local".to_owned(),
        role: Role::Node,
        state: State::Reported(Report {
            certificates,
            trust,
        }),
    };
    Ok(ClusterReport {
        rotation: None,
        machines: vec![machine],
        nodes_error: None,
    })
}

/// Prints the certificates, and then fails if there are problems.
fn show(survey: &ClusterReport, mut problems: Vec<String>, format: Format) -> anyhow::Result<()> {
    let (rows, unreadable) = table::rows(&survey.machines, SystemTime::now());
    problems.extend(unreadable.into_iter().chain(survey.nodes_error.clone()));
    for row in rows.iter().filter(|row| row.status != "ok") {
        problems.push(format!(
            "the certificate {} of {} is {}",
            row.name, row.machine, row.status
        ));
    }
    match format {
        Format::Json => output::json(
            &json!({"certificates": rows, "caRotation": survey.rotation, "problems": problems}),
        )?,
        Format::Text => {
            output::text(&table::text(&rows))?;
            if let Some(phase) = &survey.rotation {
                output::text(&format!(
                    "\nA CA rotation is in progress, in the phase {phase}.\n"
                ))?;
            }
        }
    }
    ensure!(problems.is_empty(), "{}", problems.join("; "));
    Ok(())
}

async fn rotate(cluster: &Cluster, timeout: Duration, format: Format) -> anyhow::Result<()> {
    let leaves = |survey: &ClusterReport| {
        let (rows, _) = table::rows(&survey.machines, SystemTime::now());
        rows.into_iter().filter(|row| row.name != "ca")
    };
    let before = leaves(&cluster.call(Method::GET, "").await?);
    let before: HashSet<String> = before.map(|row| row.fingerprint).collect();
    let mut survey = cluster.call(Method::POST, "/rotate").await?;
    let started = Instant::now();
    loop {
        let unchanged: Vec<String> = leaves(&survey)
            .filter(|row| before.contains(&row.fingerprint))
            .map(|row| {
                format!(
                    "the certificate {} of {} was not replaced",
                    row.name, row.machine
                )
            })
            .collect();
        if unchanged.is_empty() || started.elapsed() > timeout {
            return show(&survey, unchanged, format);
        }
        tokio::time::sleep(POLL).await;
        survey = cluster.call(Method::GET, "").await?;
    }
}

async fn rotate_ca(cluster: &Cluster, step: &RotateCa, format: Format) -> anyhow::Result<()> {
    let (goal, args) = match step {
        RotateCa::Start(args) => ("start", args),
        RotateCa::Finish(args) => ("finish", args),
    };
    let path = format!("/ca/{goal}?force={}", args.force);
    let started = Instant::now();
    let progress = loop {
        let progress: Progress = cluster
            .call(Method::POST, &path)
            .await
            .with_context(|| format!("cannot {goal} the CA rotation"))?;
        if progress.complete {
            break progress;
        }
        ensure!(
            progress.waiting_for.is_empty() || started.elapsed() < args.timeout,
            "the CA rotation is paused in the phase {}: {}. The cluster keeps working; run this command again to \
             resume",
            progress.phase,
            progress.waiting_for.join("; ")
        );
        tokio::time::sleep(POLL).await;
    };
    let ca = &progress.ca;
    match (format, step) {
        (Format::Json, _) => output::json(&json!({"phase": progress.phase, "ca": ca})),
        (Format::Text, RotateCa::Start(_)) => output::text(&format!(
            "The cluster trusts the new CA {ca} next to the old one.\n\n\
             1. Replace every copy of the kubeconfig with the one in a server's data directory.\n\
             2. Reissue client certificates that came from signing requests.\n\
             3. Restart pods that read kube-root-ca.crt only at start.\n\
             4. Run `euston certificate rotate-ca finish`.\n"
        )),
        (Format::Text, RotateCa::Finish(_)) => output::text(&format!(
            "The cluster's CA is {ca}, and the old one is no longer trusted. Run `euston encryption rotate`, and take a new backup.\n"
        )),
    }
}
