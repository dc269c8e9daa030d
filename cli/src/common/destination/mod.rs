//! Selects the cluster and the namespace of every command, from the flags, the project and the kubeconfig. See
//! "Cluster and namespace" in docs/reference/euston-toml.md.

mod choice;
mod project;

use std::io::IsTerminal;

use anyhow::ensure;
use euston_api::names;
use euston_project::Edition;

pub(crate) use self::choice::{Access, FirstEdition};
use self::project::ProjectFile;
use crate::common::cluster::{self, Connection, DEFAULT_NAMESPACE};
use crate::common::global::Global;
use crate::common::output;

/// Opens the connection, whose default namespace is the selected one. Sends no request.
///
/// # Errors
/// If the project or the kubeconfig cannot be used, or the user declines.
pub(crate) async fn open(global: &Global, access: Access<'_>) -> anyhow::Result<Connection> {
    let project = ProjectFile::find(access.path);
    let choice = access.choose(global.context.as_deref(), project.as_ref())?;
    let opened = Box::pin(cluster::open(global, choice.context, choice.namespace)).await;
    let connection = opened.map_err(|error| match (&project, choice.context, &global.context) {
        (Some(project), Some(context), None) => error.context(format!(
            "cannot use the context {context:?} of {}",
            project.path.display()
        )),
        _ => error,
    })?;
    let namespace = access.is_namespaced.then(|| connection.namespace());
    let target = match namespace {
        Some(namespace) => {
            let is_valid = names::dns1123_label(namespace).is_empty();
            ensure!(is_valid, "{namespace:?} is not a valid name of a namespace");
            format!("namespace {namespace} of {connection}")
        }
        None => connection.to_string(),
    };
    let conflict = choice.conflict(&connection.contexts, &connection.context, namespace);
    if let Some(conflict) = &conflict {
        eprintln!("warning: this command uses {target}, but {conflict}");
    } else if choice.ignores_context_namespace
        && let Some(context) = connection.contexts.get(&connection.context)
        && context.namespace != DEFAULT_NAMESPACE
    {
        tracing::warn!(
            "using the namespace {DEFAULT_NAMESPACE}, although the kubeconfig's context names {}; choose one with --namespace",
            context.namespace
        );
    }
    if access.is_destructive {
        eprintln!("Target: {target}");
        // A script that redirects stderr would wait at a question that is not visible.
        if conflict.is_some() && !access.is_confirmed && std::io::stderr().is_terminal() {
            ensure!(
                output::confirm("Continue?")? != Some(false),
                "nothing was changed"
            );
        }
    }
    Ok(connection)
}

/// As [`open`], but returns only the client and the URL of the API server.
pub(crate) async fn connect(
    global: &Global,
    access: Access<'_>,
) -> anyhow::Result<(kube::Client, String)> {
    let connection = open(global, access).await?;
    Ok((connection.client, connection.server))
}

/// The edition of the project that [`open`] would find; the first without one.
pub(crate) fn edition(access: Access<'_>) -> Edition {
    let keys = ProjectFile::find(access.path).and_then(|project| project.keys.ok());
    keys.map(|keys| keys.edition).unwrap_or_default()
}

/// The namespace that [`open`] would select; `None` if the kubeconfig decides.
pub(crate) fn namespace(global: &Global, access: Access<'_>) -> anyhow::Result<Option<String>> {
    let project = ProjectFile::find(access.path);
    let choice = access.choose(global.context.as_deref(), project.as_ref())?;
    Ok(choice.namespace.map(str::to_owned))
}
