//! `euston member`

mod remove;

use std::time::Duration;

use anyhow::{Context, bail};
use clap::Subcommand;
use euston_health::report::Server;
use euston_join::client::{disarm_alarms, list_alarms, list_members, move_leader, promote_member};
use euston_join::{AlarmList, GroupId, Member, MemberList};
use euston_plane::server::removal::protocol::Options;
use euston_plane::server::retirement::service::{PATH, Proof};
use serde_json::json;

use crate::common::destination::{self, Access};
use crate::common::global::Global;
use crate::common::output::Format;
use crate::common::{cluster, output};
use crate::operator::status;

/// A little more than the longest timeout of the store.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(65);

#[derive(Subcommand, Debug, Clone)]
pub(crate) enum MemberCommand {
    /// List the servers with their health, lag and version; works without quorum
    List,
    /// Promote a learner to a voting member now. Learners are promoted automatically once they have caught up
    Promote {
        /// Name or id
        member: String,
    },
    /// Remove a server permanently. Waits until the other servers have intact copies of all databases and images
    Remove {
        /// Name or id
        member: String,
        /// Remove a running server although its node has volumes. Their files stay on its disk
        #[arg(long)]
        leave_volumes: bool,
        /// Do not check or wait for the other servers' copies. Databases and images that only this server has are lost
        #[arg(long)]
        accept_data_loss: bool,
    },
    /// Transfer leadership to a server
    Lead {
        /// Name or id
        member: String,
    },
    /// Declare that this cluster replaces the one that it was restored from. That cluster's servers exit when they
    /// reach this one, and do not start again
    Retire {
        /// The ID of the old cluster, as `euston backup verify` prints it
        #[arg(value_name = "CLUSTER_ID")]
        cluster: GroupId,
    },
    /// List or clear the store's alarms
    #[command(subcommand)]
    Alarm(AlarmCommand),
}

#[derive(Subcommand, Debug, Clone)]
pub(crate) enum AlarmCommand {
    /// List the active alarms, with the store's size and quota
    List,
    /// Clear all alarms, so that writes resume. Compacts the store's history first if it exceeds the quota
    Disarm,
}

/// Runs a member command against the cluster that is found, and prints the members as they are then.
///
/// # Errors
/// When there is no cluster, or it refuses.
pub(crate) async fn run(command: MemberCommand, global: &Global) -> anyhow::Result<()> {
    let is_destructive = matches!(
        command,
        MemberCommand::Remove { .. }
            | MemberCommand::Retire { .. }
            | MemberCommand::Alarm(AlarmCommand::Disarm)
    );
    let access = Access::cluster().destructive(is_destructive);
    let (client, url) = destination::connect(global, access).await?;
    cluster::ca_of_servers(&client, &url).await?;
    let members = match command {
        MemberCommand::List => list_members(&client).await?,
        MemberCommand::Promote { member } => promote_member(&client, &member).await?,
        MemberCommand::Remove {
            member,
            leave_volumes,
            accept_data_loss,
        } => {
            let options = Options {
                leave_volumes,
                accept_data_loss,
            };
            Box::pin(remove::run(&client, &member, options)).await?
        }
        MemberCommand::Lead { member } => move_leader(&client, &member).await?,
        MemberCommand::Retire { cluster } => return retire(&client, cluster, global.output).await,
        MemberCommand::Alarm(command) => {
            let alarms = match command {
                AlarmCommand::List => list_alarms(&client).await?,
                AlarmCommand::Disarm => disarm_alarms(&client).await?,
            };
            return match global.output {
                Format::Json => output::json(&alarms),
                Format::Text => output::text(&alarm_table(&alarms)),
            };
        }
    };
    let servers = Box::pin(status::servers(&client)).await;
    match global.output {
        Format::Json => output::json(&with_health(&members, &servers)),
        Format::Text => output::text(&table(&members, &servers)),
    }
}

async fn retire(client: &kube::Client, old: GroupId, format: Format) -> anyhow::Result<()> {
    let attempt = || format!("cannot retire the cluster {old}");
    let request = http::Request::put(format!("{PATH}/{old}")).body(Vec::new())?;
    let response = tokio::time::timeout(REQUEST_TIMEOUT, client.request(request)).await;
    let Proof { successor, .. } = match response.with_context(attempt)? {
        Err(kube::Error::Api(status)) => bail!("{}: {}", attempt(), status.message),
        response => response.with_context(attempt)?,
    };
    match format {
        Format::Json => output::json(&json!({"retired": old, "clusterId": successor})),
        Format::Text => output::text(&format!(
            "The cluster {successor} replaces the cluster {old}, whose servers exit when they reach it.\n"
        )),
    }
}

fn health_of(servers: &[Server], id: GroupId) -> Option<&Server> {
    servers.iter().find(|server| server.id == id.to_string())
}

/// Adds what `euston status` knows. `lag` and `reachable` stay those of the store.
fn with_health(list: &MemberList, servers: &[Server]) -> serde_json::Value {
    let mut value = json!(list);
    for (index, member) in list.members.iter().enumerate() {
        if let Some(server) = health_of(servers, member.id) {
            let fields = &mut value["members"][index];
            fields["health"] = json!(health(member, servers));
            fields["dataLog"] = json!(server.data_log);
            fields["imagesMissing"] = json!(server.images_missing);
        }
    }
    value
}

/// The store's `unreachable` and `disk-full` take precedence, so that they keep their meaning.
fn health(member: &Member, servers: &[Server]) -> Option<String> {
    match (
        member.status.health.as_deref(),
        health_of(servers, member.id),
    ) {
        // The report is later than the list, or has the leader's view, and must not contradict `reachable`.
        (Some("healthy"), Some(server)) if server.health == "unreachable" => {
            Some("unknown".to_owned())
        }
        (None | Some("healthy"), Some(server)) => Some(server.health.clone()),
        _ => member.status.health.clone(),
    }
}

fn table(list: &MemberList, servers: &[Server]) -> String {
    let mut members = Vec::from_iter(&list.members);
    members.sort_by_key(|member| (!member.started, &member.name));
    let rows: Vec<Vec<String>> = members
        .into_iter()
        .map(|member| {
            let role = if list.leader == Some(member.id) {
                "leader"
            } else if member.learner {
                "learner"
            } else if member.reachable == Some(false) || list.leader.is_none() {
                "voter"
            } else {
                "follower"
            };
            let name = if member.started {
                &member.name
            } else {
                "<not started>"
            };
            let (status, server) = (&member.status, health_of(servers, member.id));
            let data_lag = server.and_then(|server| server.data_log.as_ref()?.lag);
            let missing = server.and_then(|server| server.images_missing);
            let known = |value: Option<String>| value.unwrap_or_else(|| "-".to_owned());
            vec![
                member.id.to_string(),
                name.to_owned(),
                role.to_owned(),
                member.client_urls.join(","),
                member.peer_urls.join(","),
                known(health(member, servers)),
                known(status.lag.map(|lag| lag.to_string())),
                known(status.version.clone()),
                known(data_lag.map(|lag| lag.to_string())),
                known(missing.map(|blobs| blobs.to_string())),
            ]
        })
        .collect();
    let header = [
        "ID",
        "NAME",
        "ROLE",
        "API",
        "PEERS",
        "HEALTH",
        "LAG",
        "VERSION",
        "DATA-LAG",
        "MISSING-BLOBS",
    ];
    let mut text = output::table(&header, &rows);
    if list.quorum == Some(false) {
        text.push_str("No quorum: this is the last state known to the server that responded.\n");
    }
    text
}

fn alarm_table(list: &AlarmList) -> String {
    let rows = list.alarms.iter();
    let rows = rows.map(|alarm| {
        vec![
            alarm.id.to_string(),
            alarm.name.clone(),
            alarm.alarm.clone(),
        ]
    });
    let rows: Vec<Vec<String>> = rows.collect();
    let alarms = if rows.is_empty() {
        "No alarms.\n".to_owned()
    } else {
        output::table(&["ID", "NAME", "ALARM"], &rows)
    };
    let quota = match list.quota_bytes {
        0 => "none".to_owned(),
        bytes => output::size(bytes),
    };
    let size = output::size(list.size_bytes);
    format!("{alarms}Store size: {size}, quota: {quota}\n")
}
