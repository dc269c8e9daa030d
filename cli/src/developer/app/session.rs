//! What the commands of `euston app` and `euston secret` share.

use std::pin::Pin;
use std::time::Duration;

use anyhow::{Context, anyhow};
use clap::Args;
use euston_api::names;
use euston_builder::project;

use crate::common::destination::{self, Access, FirstEdition};
use crate::common::global::Global;
use crate::common::output::Format;
use crate::developer::deploy::Target;

/// The limit for a step that only sends a few requests.
const TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Args, Debug)]
pub(crate) struct Scope {
    /// Namespace [default: that of euston.toml, or of the kubeconfig context]
    #[arg(short, long, global = true, value_parser = namespace)]
    namespace: Option<String>,
}

impl Scope {
    pub(crate) fn access(&self) -> Access<'_> {
        Access::namespaced(self.namespace.as_deref(), FirstEdition::Project)
    }
}

fn namespace(text: &str) -> Result<String, String> {
    let problem = names::dns1123_label(text).into_iter().next();
    problem.map_or(Ok(text.to_owned()), Err)
}

pub(crate) struct Session {
    pub(crate) target: Target,
    pub(crate) format: Format,
    /// `namespace NAME of CLUSTER`, for messages.
    pub(crate) location: String,
    /// The name of the project in this directory.
    project: Option<String>,
}

impl Session {
    pub(crate) async fn open(access: Access<'_>, global: &Global) -> anyhow::Result<Self> {
        let project = project::current_name()?;
        let connection = destination::open(global, access).await?;
        if let Some(note) = &connection.passed_over {
            eprintln!("warning: {note}");
        }
        let target = Target::new(connection, None);
        Ok(Self {
            location: format!("namespace {} of {}", target.namespace, target.cluster),
            target,
            format: global.output,
            project,
        })
    }

    /// The given name, or the project's. `what` is the argument in the error message.
    pub(crate) fn name<'a>(
        &'a self,
        given: Option<&'a str>,
        what: &str,
    ) -> anyhow::Result<&'a str> {
        given.or(self.project.as_deref()).with_context(|| {
            format!("{what} is required, because this directory has no euston.toml or spin.toml")
        })
    }
}

/// Fails if the cluster does not respond in time.
pub(crate) fn bounded<'a, T>(
    step: impl Future<Output = anyhow::Result<T>> + 'a,
) -> Pin<Box<impl Future<Output = anyhow::Result<T>> + 'a>> {
    let step = Box::pin(step);
    Box::pin(async move {
        let result = tokio::time::timeout(TIMEOUT, step).await;
        result.map_err(|_| anyhow!("the cluster did not respond within {TIMEOUT:?}"))?
    })
}
