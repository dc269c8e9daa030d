//! What a server prints when it is up: where it is, how to reach it, how others join.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use euston_join::{GroupId, Role};
use euston_plane::server::{Origin, Server};
use serde::Serialize;

use crate::common::output;
use crate::common::output::Format;

/// A description of the server; `-o json` prints it unchanged.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Summary {
    name: String,
    api: String,
    peer: String,
    kubeconfig: PathBuf,
    data_dir: PathBuf,
    cluster_id: GroupId,
    member_id: GroupId,
    /// Files with the tokens that the first server made.
    #[serde(skip_serializing_if = "Option::is_none")]
    server_token: Option<PathBuf>,
    #[serde(skip_serializing_if = "Option::is_none")]
    agent_token: Option<PathBuf>,
    /// From the start to here: the API serves, and the node, if there is one, is Ready.
    ready_seconds: f64,
}

/// Prints the summary.
///
/// # Errors
/// When stdout is closed.
pub(super) fn show(server: &Server, started: Instant, format: Format) -> anyhow::Result<()> {
    euston_machine::systemd::ready();
    let ready = started.elapsed();
    let status = server.plane.store.status();
    let token = |role| Some(server.token_file(role)).filter(|file| file.is_file());
    let summary = Summary {
        name: server.name.clone(),
        api: format!("https://{}", server.api),
        peer: format!("https://{}", server.peer),
        kubeconfig: server.place.kubeconfig(),
        data_dir: server.place.path().to_path_buf(),
        cluster_id: GroupId(status.cluster_id),
        member_id: GroupId(status.member_id),
        server_token: token(Role::Server),
        agent_token: token(Role::Agent),
        ready_seconds: ready.as_secs_f64(),
    };
    match format {
        // One line, so that a reader knows when it has all of it.
        Format::Json => output::text(&format!("{}\n", serde_json::to_string(&summary)?)),
        Format::Text => output::text(&text(&summary, server, ready)),
    }
}

fn text(summary: &Summary, server: &Server, ready: Duration) -> String {
    let members = server.plane.store.members().len();
    let origin = match server.origin {
        Origin::First => "the first of a new cluster".to_owned(),
        Origin::Joined => format!("joined a cluster, which has {members} servers now"),
        Origin::Back => format!("back in its cluster of {members}"),
    };
    let mut text = format!(
        "Euston {}: server {}, {origin}, ready after {:.2} s\n\n  API    {}\n  peers  {}\n  data   {}\n",
        env!("CARGO_PKG_VERSION"),
        summary.name,
        ready.as_secs_f64(),
        summary.api,
        summary.peer,
        summary.data_dir.display(),
    );
    if server.has_node {
        text += &format!("  node   {} ({})\n", summary.name, server.api.ip());
    }
    text += &format!("\n  export KUBECONFIG={}\n", summary.kubeconfig.display());
    if let (Some(servers), Some(agents)) = (&summary.server_token, &summary.agent_token) {
        text += &format!(
            "\nTo join other machines, use the tokens in these files:\n\n  \
             euston server --name NAME --join {api} --token \"$(cat {})\"\n  \
             euston agent --name NAME --server {api} --token \"$(cat {})\"\n",
            servers.display(),
            agents.display(),
            api = summary.api,
        );
    }
    text + crate::common::logging::stop_hint()
}
