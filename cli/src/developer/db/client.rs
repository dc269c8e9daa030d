//! Requests of `euston db` and `euston deploy` to a server.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use bytes::Bytes;
use euston_backup::volume_transfer::Chunks;
use euston_client::errors;
use euston_data::execute::{self, MESSAGE_BYTES_MAX};
use euston_data::{Kind, Name};
use euston_database_service::protocol::{Availability, BLOB_ARCHIVE, DATABASES};
use euston_machine::text_file;
use euston_management::Reply;
use futures::StreamExt;
use http::Method;
use http::header::{CONTENT_LENGTH, CONTENT_TYPE};
use serde::de::DeserializeOwned;
use tokio::io::AsyncWriteExt;
use tokio_util::io::ReaderStream;

use crate::common::streaming;

/// For the response to begin, and for each further chunk.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);
const CHUNK_BYTES: usize = 256 << 10;
/// A node's response, with room for the server's line breaks.
const REPLY_BYTES_MAX: usize = MESSAGE_BYTES_MAX + (1 << 20);
pub(super) const OLD_SERVER: &str = "the server runs a version of Euston without replicated data";

/// Why the cluster does not offer replicated data; `None` if it does.
///
/// # Errors
/// If the cluster cannot tell.
pub(crate) async fn why_disabled(client: &kube::Client) -> anyhow::Result<Option<String>> {
    let request = http::Request::get(DATABASES).body(Vec::new())?;
    match client.request::<Availability>(request).await {
        Ok(availability) => Ok(availability.disabled),
        Err(error) => match errors::status(&error) {
            // An older server authorizes the unknown path before it looks for it.
            Some(status) if matches!(status.code, 403 | 404) => Ok(Some(OLD_SERVER.to_owned())),
            Some(status) => bail!("{}", status.message),
            None => Err(error.into()),
        },
    }
}

/// Runs scripts, each given as its origin and its SQL, as one transaction. With `create`, the database need not exist.
///
/// # Errors
/// With the origin, the line and SQLite's message if a statement fails.
pub(crate) async fn execute(
    client: &kube::Client,
    name: &Name,
    scripts: Vec<(String, String)>,
    create: bool,
) -> anyhow::Result<execute::Response> {
    let (origins, scripts): (Vec<_>, _) = scripts.into_iter().unzip();
    let body = serde_json::to_vec(&execute::Request { scripts })?;
    ensure!(body.len() <= MESSAGE_BYTES_MAX, too_large());
    let body = futures::stream::iter([Ok(Bytes::from(body))]).boxed();
    let path = format!("{DATABASES}/{name}/execute?create={create}");
    let result = change(client, (Method::POST, &path), body).await;
    result.map_err(|error| {
        with_origin(&error.to_string(), &origins).map_or(error, anyhow::Error::msg)
    })
}

/// Whether [`execute`] failed because the database does not exist.
pub(super) fn is_absent(error: &anyhow::Error) -> bool {
    format!("{error:#}").contains("it does not exist")
}

/// Replaces the number of the script in a node's message.
fn with_origin(message: &str, origins: &[String]) -> Option<String> {
    let (number, rest) = message.strip_prefix("script ")?.split_once(", ")?;
    let origin = origins.get(number.parse::<usize>().ok()?.checked_sub(1)?)?;
    let separator = if origin.is_empty() { "" } else { ", " };
    let hint = match rest.contains("table sqlite_master may not be modified") {
        true => " (`euston db import` loads a dump with virtual tables)",
        false => "",
    };
    Some(format!("{origin}{separator}{rest}{hint}"))
}

/// Reads a script from a file.
///
/// # Errors
/// If it is not text, or too large for a request.
pub(crate) fn read_script(file: impl std::io::Read) -> anyhow::Result<String> {
    text_file::read_from(file, "", MESSAGE_BYTES_MAX as u64).map_err(|error| match error.cause {
        text_file::Cause::TooLarge(_) => anyhow::Error::msg(too_large()),
        cause => cause.into(),
    })
}

fn too_large() -> String {
    format!(
        "the statements exceed {} MiB; split them, or use `euston db import`",
        MESSAGE_BYTES_MAX >> 20
    )
}

/// Replaces the database with a checked file, and returns its size.
pub(super) async fn import(
    client: &kube::Client,
    name: &Name,
    (kind, path): (Kind, &Path),
    replace: bool,
) -> anyhow::Result<u64> {
    let file = tokio::fs::File::open(path).await?;
    let size = file.metadata().await?.len();
    let body = ReaderStream::with_capacity(file, CHUNK_BYTES).boxed();
    // Earlier releases reject the parameter.
    let blobs = if kind == Kind::Blobs {
        "&blobs=true"
    } else {
        ""
    };
    let path = format!("{DATABASES}/{name}/file?size={size}&replace={replace}{blobs}");
    change::<()>(client, (Method::PUT, &path), body).await?;
    Ok(size)
}

/// Writes the database to `file`, and returns its kind and size. The caller checks that a blob store's archive is whole.
pub(super) async fn export(
    client: &kube::Client,
    name: &Name,
    file: &mut tokio::fs::File,
) -> anyhow::Result<(Kind, u64)> {
    let path = format!("{DATABASES}/{name}/file");
    let send = || streaming::exchange(client, (Method::GET, &path), None, STALL_TIMEOUT);
    let (headers, mut chunks) = send().await?.context(OLD_SERVER)?;
    let size = headers
        .get(CONTENT_LENGTH)
        .and_then(|size| size.to_str().ok()?.parse().ok());
    let (kind, size) = match headers.get(CONTENT_TYPE) {
        Some(media) if media == BLOB_ARCHIVE => (Kind::Blobs, None),
        _ => (
            Kind::SQLite,
            Some(size.context("the response has no length")?),
        ),
    };
    let mut received = 0;
    let interrupted = "the export was interrupted; the server's log may have the cause";
    while let Some(chunk) = streaming::next(&mut chunks, STALL_TIMEOUT)
        .await
        .transpose()
    {
        if chunk.is_err() {
            // A server that has found damage refuses the next export with the cause.
            drop(send().await?);
        }
        let chunk = chunk.context(interrupted)?;
        received += chunk.len() as u64;
        file.write_all(&chunk).await?;
    }
    let size = size.unwrap_or(received);
    ensure!(received == size, "{received} of {size} bytes arrived");
    file.flush().await?;
    file.sync_all().await?;
    Ok((kind, size))
}

pub(super) async fn change<T: DeserializeOwned>(
    client: &kube::Client,
    request: (Method, &str),
    body: Chunks,
) -> anyhow::Result<T> {
    let sent = streaming::send(client, request, Some(body), STALL_TIMEOUT);
    let (mut chunks, mut text) = (sent.await?.context(OLD_SERVER)?, Vec::new());
    let lost = "the connection was lost, and the server may still complete the operation";
    while let Some(chunk) = streaming::next(&mut chunks, STALL_TIMEOUT)
        .await
        .context(lost)?
    {
        text.extend_from_slice(&chunk);
        ensure!(text.len() <= REPLY_BYTES_MAX, "the response is too large");
    }
    match serde_json::from_slice(&text).context(lost)? {
        Reply::Done(result) => Ok(result),
        Reply::Failed(why) => bail!(why),
    }
}
