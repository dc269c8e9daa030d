//! The settings of a server.

use std::net::IpAddr;

use euston_backup::ScheduleOptions;
use euston_cloud::Cloud;
use euston_heartbeat::HeartbeatConfig;
use raft_store::Store;

use crate::encryption::ProviderKeys;
use crate::plane::Pki;

pub(super) type TuneStore<'a> = &'a dyn Fn(&mut raft_store::Config) -> anyhow::Result<()>;
type BuildCloud<'a> = &'a dyn Fn(&Pki, &Store) -> anyhow::Result<Option<Cloud>>;

pub struct Config<'a> {
    /// Of the server and its node.
    pub name: String,
    pub address: IpAddr,
    pub api_port: u16,
    pub peer_port: u16,
    /// `None` for a server without a node.
    pub agent_port: Option<u16>,
    /// The URLs of the cluster to join. Empty for its first server.
    pub join: &'a [String],
    /// A join token, or the path of a file with one. Only a server that joins reads it.
    pub token: Option<&'a str>,
    /// Further names and addresses for the API server's certificate.
    pub tls_san: &'a [String],
    /// Whether it compiles large images for the cluster's nodes.
    pub compiles: bool,
    /// Sets the store's timeouts and quota.
    pub tune_store: TuneStore<'a>,
    /// Creates the cloud provider, if there is one.
    pub cloud: BuildCloud<'a>,
    pub backups: Option<ScheduleOptions>,
    pub profiles: Vec<euston_scheduler::Profile>,
    pub issuer: Option<euston_acme::Issuer>,
    pub api_options: euston_apiserver::Options,
    pub provider_keys: ProviderKeys,
    pub terms: HeartbeatConfig,
}
