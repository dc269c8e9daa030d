//! Requests about history, which a server of an earlier release lacks.

use std::time::Duration;

use anyhow::{Context, bail};
use euston_client::errors;
use euston_data::Name;
use euston_database_service::history::protocol::{OVERVIEW, Overview};
use euston_database_service::protocol::DATABASES;
use futures::StreamExt;
use http::Method;
use jiff::Timestamp;
use serde::de::DeserializeOwned;

use super::client;

const TIMEOUT: Duration = Duration::from_secs(20);
pub(super) const OLD_SERVER: &str =
    "history is off until the upgrade is finished; this server runs an earlier release";

/// An older server authorizes an unknown path before it looks for it.
fn is_unknown_path(message: &str) -> bool {
    message.contains(" path \"/euston/")
}

/// `None` if the server lacks the route.
async fn query<T: DeserializeOwned>(
    client: &kube::Client,
    method: Method,
    path: &str,
) -> anyhow::Result<Option<T>> {
    let request = http::Request::builder()
        .method(method)
        .uri(path)
        .body(Vec::new())?;
    let response = tokio::time::timeout(TIMEOUT, Box::pin(client.request_text(request))).await;
    match response
        .ok()
        .with_context(|| format!("no response within {TIMEOUT:?}"))?
    {
        Ok(text) => Ok(Some(serde_json::from_str(&text)?)),
        Err(error) => match errors::status(&error) {
            Some(status) if status.code == 404 || is_unknown_path(&status.message) => Ok(None),
            Some(status) => bail!("{}", status.message),
            None => Err(error.into()),
        },
    }
}

/// The command that restores the present content. `None` as for [`restore_point`].
///
/// # Errors
/// If the cluster cannot tell.
pub(crate) async fn undo_command(
    client: &kube::Client,
    name: &Name,
    context: Option<&str>,
) -> anyhow::Result<Option<String>> {
    let flags = super::session::target_flags(name.namespace(), context);
    let time = restore_point(client, name).await?;
    Ok(time.map(|time| format!("euston db restore {} {flags} --to {time}", name.name())))
}

/// A time that restores exactly the present content. `None` if history is off, or the database has never been opened.
///
/// # Errors
/// If the cluster cannot tell.
pub(crate) async fn restore_point(
    client: &kube::Client,
    name: &Name,
) -> anyhow::Result<Option<Timestamp>> {
    Ok(query(
        client,
        Method::POST,
        &format!("{DATABASES}/{name}/restore-point"),
    )
    .await?
    .flatten())
}

/// That of one namespace, or of all.
pub(super) async fn overview(
    client: &kube::Client,
    namespace: Option<&str>,
) -> anyhow::Result<Overview> {
    let path = namespace.map_or_else(|| OVERVIEW.to_owned(), |name| format!("{OVERVIEW}/{name}"));
    let old = || Overview {
        disabled: Some(OLD_SERVER.to_owned()),
        ..Overview::default()
    };
    Ok(query(client, Method::GET, &path).await?.unwrap_or_else(old))
}

/// Runs a long operation on a database. `None` if the server lacks it.
pub(super) async fn change<T: DeserializeOwned>(
    client: &kube::Client,
    method: Method,
    name: &Name,
    operation: &str,
) -> anyhow::Result<Option<T>> {
    let path = format!("{DATABASES}/{name}/{operation}");
    match client::change(client, (method, &path), futures::stream::empty().boxed()).await {
        Err(error)
            if error.to_string() == client::OLD_SERVER || is_unknown_path(&error.to_string()) =>
        {
            Ok(None)
        }
        done => done.map(Some),
    }
}
