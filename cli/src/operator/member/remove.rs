//! `euston member remove`

use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use euston_backup::volume_transfer::Chunks;
use euston_join::MemberList;
use euston_join::client::{list_members, remove_member};
use euston_plane::server::removal::protocol::{Event, Options};
use http::Method;

use crate::common::{output, streaming};

/// The server reports every second.
const STALLED: Duration = Duration::from_secs(30);
/// Between lines of progress, if it has changed and if it has not.
const PRINT_CHANGED: Duration = Duration::from_secs(2);
const PRINT_UNCHANGED: Duration = Duration::from_secs(15);
const LINE_BYTES_MAX: usize = 16 << 20;

/// Removes the member with the name or ID `which`, and returns the others.
pub(super) async fn run(
    client: &kube::Client,
    which: &str,
    options: Options,
) -> anyhow::Result<MemberList> {
    let attempt = || format!("cannot remove the member {which}");
    let members = list_members(client).await?.members;
    let mut named = members
        .iter()
        .filter(|one| (one.started && one.name == which) || which.parse() == Ok(one.id));
    // Otherwise the server says what is wrong with the name.
    if let (Some(member), None) = (named.next(), named.next()) {
        let path = options.path(member.id);
        let response = streaming::send(client, (Method::POST, &path), None, STALLED).await;
        if let Some(chunks) = response.with_context(attempt)? {
            return follow(chunks).await.with_context(attempt);
        }
        output::warnings(&[format!(
            "the server runs an earlier release, which does not check for last copies; keep the data directory of {which}"
        )]);
    }
    Ok(remove_member(client, which).await?)
}

/// Prints the progress to standard error.
async fn follow(mut chunks: Chunks) -> anyhow::Result<MemberList> {
    let (mut buffer, mut warned) = (Vec::new(), 0);
    let mut printed: Option<(String, Instant)> = None;
    loop {
        let lost = "the connection was lost; see `euston member list`, and repeat the command if necessary";
        let progress = match next_event(&mut chunks, &mut buffer).await.context(lost)? {
            Event::Removed(members) => return Ok(members),
            Event::Refused(why) => bail!(why),
            Event::Progress(progress) => progress,
        };
        output::warnings(progress.warnings.get(warned..).unwrap_or_default());
        warned = progress.warnings.len();
        let is_due = |what: &String| match &printed {
            Some((last, at)) if last == what => at.elapsed() >= PRINT_UNCHANGED,
            Some((_, at)) => at.elapsed() >= PRINT_CHANGED,
            None => true,
        };
        if let Some(what) = progress.waiting_for.filter(is_due) {
            eprintln!("Waiting: {}", output::printable(&what));
            printed = Some((what, Instant::now()));
        }
    }
}

async fn next_event(chunks: &mut Chunks, buffer: &mut Vec<u8>) -> anyhow::Result<Event> {
    while buffer.len() <= LINE_BYTES_MAX {
        if let Some(end) = buffer.iter().position(|byte| *byte == b'\n') {
            return Ok(serde_json::from_slice(buffer.drain(..=end).as_slice())?);
        }
        let chunk = streaming::next(chunks, STALLED).await?;
        buffer.extend_from_slice(&chunk.context("the response ended early")?);
    }
    bail!("a line of the response exceeds {LINE_BYTES_MAX} bytes")
}
