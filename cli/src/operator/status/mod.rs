//! `euston status`

mod clock;
mod fetch;
mod text;

use std::time::Duration;

use anyhow::{bail, ensure};
use euston_health::report::Report;
use tokio::time::{Instant, sleep};

use crate::common::destination::{self, Access};
use crate::common::global::Global;
use crate::common::output::{self, Format};
use crate::common::parse;

pub(crate) use fetch::{problems, servers};
pub(crate) use text::describe;

const WAIT_INTERVAL: Duration = Duration::from_millis(500);

#[derive(clap::Args, Debug)]
pub(crate) struct StatusArgs {
    /// Check only this namespace [default: everything that you may see]
    #[arg(short, long, value_parser = name)]
    namespace: Option<String>,
    /// Check only whether this server or agent may be stopped now
    #[arg(long, value_name = "NAME", value_parser = name, conflicts_with = "namespace")]
    can_stop: Option<String>,
    /// Repeat the check until it passes, for at most this long [default: 5m]
    #[arg(long, value_name = "TIME", num_args = 0..=1, default_missing_value = "5m", value_parser = parse::duration)]
    wait: Option<Duration>,
}

fn name(text: &str) -> Result<String, String> {
    let problem = euston_api::names::dns1123_subdomain(text)
        .into_iter()
        .next();
    problem.map_or(Ok(text.to_owned()), Err)
}

/// # Errors
/// When something is broken or the machine may not be stopped, after the report is printed.
pub(crate) async fn run(args: &StatusArgs, global: &Global) -> anyhow::Result<()> {
    let connection = destination::open(global, Access::cluster()).await?;
    output::warnings(connection.passed_over.as_slice());
    let query = fetch::Query {
        namespace: args.namespace.as_deref(),
        can_stop: args.can_stop.as_deref(),
    };
    let (began, mut announced) = (Instant::now(), None);
    let mut report = loop {
        let report = Box::pin(query.send(&connection, global)).await?;
        let problems = report
            .can_stop
            .as_ref()
            .map_or(&report.problems, |verdict| &verdict.reasons);
        let Some(first) = problems.first().filter(|one| one.is_failure()) else {
            break report;
        };
        let is_final = matches!(first.reason.as_str(), fetch::UNSUPPORTED | "NotFound");
        if is_final || args.wait.is_none_or(|limit| began.elapsed() >= limit) {
            break report;
        }
        let current = Some((first.subject.clone(), first.reason.clone()));
        if std::mem::replace(&mut announced, current) != announced {
            eprintln!("Waiting: {}", text::sentence(first));
        }
        sleep(WAIT_INTERVAL).await;
    };
    if report.cluster.is_some() {
        report
            .problems
            .extend(clock::check(&connection.client).await);
    }
    match global.output {
        Format::Json => output::json(&report)?,
        Format::Text => output::text(&text::render(&report, jiff::Timestamp::now()))?,
    }
    outcome(&report)
}

fn outcome(report: &Report) -> anyhow::Result<()> {
    match &report.can_stop {
        Some(verdict) => ensure!(verdict.allowed, "do not stop {} now", verdict.name),
        None if report.healthy => {}
        None => bail!("the health check found failures"),
    }
    Ok(())
}
