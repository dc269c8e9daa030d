//! How servers and agents join a cluster.
//!
//! A [`JoinToken`] identifies the cluster by its CA's fingerprint, and authorizes its holder to
//! join. The joining machine fetches the CA certificate and checks the fingerprint. It sends the
//! token only after that, over a verified connection ([`client`]). The cluster ([`JoinService`])
//! checks the token against its records ([`tokens`]), and then:
//!
//! - an agent gets a node certificate for a key that it generated, and the node's name is bound to
//!   that machine (`claim.rs`);
//! - a server gets the CA's key, and becomes a member of the [`Group`] of servers.
//!
//! The decisions are in `plan.rs`, without I/O. After joining, a machine needs no token: it uses
//! its stored credentials, and renews its certificate before expiry, or afterwards with its node
//! secret.

mod claim;
pub mod client;
mod group;
mod limit;
mod plan;
mod refusal;
mod secret;
mod service;
mod token;
pub mod tokens;
mod wire;

pub use claim::{adopt_node_name, release_node_name};
pub use group::{Group, GroupError, GroupId, Member, MemberStatus};
pub use secret::{Secret, SecretHash};
pub use service::{JoinService, MachineName};
pub use token::{JoinToken, ParseTokenError, Role, TokenId};
pub use wire::{Alarm, AlarmList, CA_PATH, MemberList};
