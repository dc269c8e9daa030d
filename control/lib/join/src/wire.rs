//! The messages between a joining machine and the cluster: JSON under `/euston/v1`.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use crate::group::{GroupId, Member};

/// The CA certificate, PEM; public.
pub const CA_PATH: &str = "/euston/v1/ca";
/// Former CA certificates and their endorsements, PEM; public.
pub(crate) const CA_HISTORY_PATH: &str = "/euston/v1/ca/history";
/// [`TrustResponse`]; public.
pub(crate) const TRUST_PATH: &str = "/euston/v1/trust";
/// [`RecoverRequest`] to [`RenewResponse`].
pub(crate) const RECOVER_PATH: &str = "/euston/v1/recover";
/// [`AgentRequest`] to [`AgentResponse`].
pub(crate) const JOIN_AGENT_PATH: &str = "/euston/v1/join/agent";
/// [`ServerRequest`] to [`ServerResponse`].
pub(crate) const JOIN_SERVER_PATH: &str = "/euston/v1/join/server";
/// The query of that request, followed by the comma-separated fingerprints of the server's encryption provider keys. It is
/// not in the body, where older servers reject unknown fields.
pub(crate) const PROVIDER_KEYS: &str = "providerKeys=";
/// [`RenewRequest`] to [`RenewResponse`].
pub(crate) const RENEW_PATH: &str = "/euston/v1/renew";
/// [`Addresses`]; requires a client certificate.
pub(crate) const SERVERS_PATH: &str = "/euston/v1/servers";
/// [`MemberList`], for administrators.
pub(crate) const MEMBERS_PATH: &str = "/euston/v1/members";
/// [`AlarmList`], for administrators. DELETE clears the alarms.
pub(crate) const ALARMS_PATH: &str = "/euston/v1/alarms";

/// The largest body of a request. A signing request has less than 1 KiB.
pub(crate) const BODY_BYTES_MAX: usize = 64 * 1024;

/// A worker's request to join.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct AgentRequest {
    pub(crate) token: String,
    pub(crate) name: String,
    /// The addresses for its certificate, besides its name.
    pub(crate) addresses: Vec<IpAddr>,
    /// Known only to this machine; it keeps other machines from taking the name.
    pub(crate) node_secret: String,
    pub(crate) csr: String,
}

/// The response to a worker that has joined.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct AgentResponse {
    pub(crate) certificate: String,
    /// Where the API is reached.
    pub(crate) servers: Vec<String>,
    /// See [`TrustResponse::cluster_id`].
    pub(crate) cluster_id: Option<GroupId>,
}

/// A server's request to join. It has no signing request, because the server gets the CA's key and
/// signs its own certificates.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct ServerRequest {
    pub(crate) token: String,
    pub(crate) name: String,
    pub(crate) peer_url: String,
}

/// The response to a server that has joined.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ServerResponse {
    pub(crate) ca: String,
    pub(crate) ca_key: String,
    #[serde(default)]
    pub(crate) ca_history: String,
    pub(crate) cluster_id: GroupId,
    pub(crate) member_id: GroupId,
    pub(crate) members: Vec<Member>,
}

/// A worker's request to renew its certificate.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct RenewRequest {
    pub(crate) node_secret: String,
    pub(crate) csr: String,
}

/// A renewal for a node whose certificate is no longer accepted in a handshake.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct RecoverRequest {
    /// Its last certificate, which supplies the node's name and addresses.
    pub(crate) certificate: String,
    pub(crate) node_secret: String,
    pub(crate) csr: String,
}

/// The CAs of the cluster, in PEM.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct TrustResponse {
    /// The CAs to trust.
    pub(crate) bundle: String,
    /// A node certificate that none of these issued is to be renewed.
    pub(crate) issuers: String,
    /// Changes with each restore and `force-new`. Older servers omit it.
    pub(crate) cluster_id: Option<GroupId>,
}

/// The renewed certificate.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct RenewResponse {
    pub(crate) certificate: String,
}

/// Where the API is reached.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Addresses {
    pub(crate) servers: Vec<String>,
}

/// The group of servers.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MemberList {
    /// The group.
    pub cluster_id: GroupId,
    /// The leader, if there is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leader: Option<GroupId>,
    /// Whether a majority of voters works. Without one, the list is the responding server's last known state.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quorum: Option<bool>,
    /// All members, by id.
    pub members: Vec<Member>,
}

/// The store's alarms, with its size on the server that responds.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AlarmList {
    /// Bytes of keys, values and history.
    pub size_bytes: u64,
    /// The quota; 0 if there is none.
    pub quota_bytes: u64,
    /// The active alarms.
    pub alarms: Vec<Alarm>,
}

/// An active alarm.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Alarm {
    /// The member that raised it.
    pub id: GroupId,
    /// That member's name.
    pub name: String,
    /// `NOSPACE` or `CORRUPT`, as in etcd.
    pub alarm: String,
}

/// A machine that takes the place of a member.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct ReplaceRequest {
    pub(crate) peer_url: String,
}
