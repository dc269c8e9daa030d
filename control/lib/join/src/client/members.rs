//! Manages the group of servers with an administrator's client.

use http::Method;
use kube::Client;

use super::contact::{Failure, once};
use crate::group::Member;
use crate::wire::{ALARMS_PATH, AlarmList, MEMBERS_PATH, MemberList, ReplaceRequest};

const NO_BODY: Option<&()> = None;

/// A failed request about the group of servers.
#[derive(Debug, thiserror::Error)]
#[error("cannot {action}: {why}")]
pub struct MembersError {
    action: String,
    why: String,
}

/// Lists the members.
///
/// # Errors
/// The cluster's error message, or why it could not be reached.
pub async fn list_members(client: &Client) -> Result<MemberList, MembersError> {
    let answer = once(client, Method::GET, MEMBERS_PATH, NO_BODY).await;
    answer.map_err(failed("list the members".to_owned()))
}

/// Removes a member permanently, by name or ID. Returns the remaining members.
///
/// # Errors
/// As [`list_members`].
pub async fn remove_member(client: &Client, which: &str) -> Result<MemberList, MembersError> {
    let failed = failed(format!("remove the member {which}"));
    let path = path(which, "");
    let answer = once(client, Method::DELETE, &path, NO_BODY).await;
    answer.map_err(failed)
}

/// Gives a learner a vote.
///
/// # Errors
/// As [`list_members`].
pub async fn promote_member(client: &Client, which: &str) -> Result<MemberList, MembersError> {
    let failed = failed(format!("promote the member {which}"));
    let path = path(which, "/promote");
    let answer = once(client, Method::POST, &path, NO_BODY).await;
    answer.map_err(failed)
}

/// Hands leadership to a member.
///
/// # Errors
/// As [`list_members`].
pub async fn move_leader(client: &Client, which: &str) -> Result<MemberList, MembersError> {
    let failed = failed(format!("transfer leadership to the member {which}"));
    let path = path(which, "/lead");
    let answer = once(client, Method::POST, &path, NO_BODY).await;
    answer.map_err(failed)
}

/// Replaces a member, and returns the new one. The machine at `peer_url` then joins as usual.
///
/// # Errors
/// As [`list_members`].
pub async fn replace_member(
    client: &Client,
    which: &str,
    peer_url: &str,
) -> Result<Member, MembersError> {
    let request = ReplaceRequest {
        peer_url: peer_url.to_owned(),
    };
    let failed = failed(format!("replace the member {which} by {peer_url}"));
    let path = path(which, "/replace");
    let answer = once(client, Method::POST, &path, Some(&request)).await;
    answer.map_err(failed)
}

/// The store's active alarms.
///
/// # Errors
/// As [`list_members`].
pub async fn list_alarms(client: &Client) -> Result<AlarmList, MembersError> {
    let response = once(client, Method::GET, ALARMS_PATH, NO_BODY).await;
    response.map_err(failed("list the alarms".to_owned()))
}

/// Clears the store's alarms, compacting its history first if it exceeds the quota.
///
/// # Errors
/// As [`list_members`].
pub async fn disarm_alarms(client: &Client) -> Result<AlarmList, MembersError> {
    let response = once(client, Method::DELETE, ALARMS_PATH, NO_BODY).await;
    response.map_err(failed("clear the alarms".to_owned()))
}

fn failed(action: String) -> impl FnOnce(Failure) -> MembersError {
    |failure| MembersError {
        action,
        why: failure.message(),
    }
}

/// Names and IDs need no escaping in a path. Other characters become `-`, which matches no member,
/// so that the cluster's error lists the existing ones.
fn path(which: &str, action: &str) -> String {
    let plain = |c: char| c.is_ascii_alphanumeric() || c == '-';
    let which: String = which
        .chars()
        .map(|c| if plain(c) { c } else { '-' })
        .collect();
    let which = if which.is_empty() { "-" } else { &which };
    format!("{MEMBERS_PATH}/{which}{action}")
}
