//! Prepares containers and hands them to the runtime.
//!
//! - [`start`] starts a pod's container, and [`standby`] a warm standby. Both end in [`run`].
//! - [`image`] pulls and compiles the image, and applies the capability policy.
//! - [`setup`] prepares a pod's address and volumes, and a container's environment and mounts.
//! - [`settings`] provides `wasi:config`, and [`termination_message`] the file for a command's last message.

mod attached;
mod image;
mod run;
mod settings;
mod setup;
mod standby;
mod start;
mod termination_message;
mod user;

pub(crate) use setup::set_up;
pub(crate) use standby::GrantedStandby;
pub(crate) use start::{ContainerStart, Running};

use crate::addresses::PodAddresses;
use crate::config::AgentConfig;
use crate::configs::Configs;
use crate::env::downward::NodeFields;
use crate::env::service_links::ServiceLinks;
use crate::heartbeat::HeartbeatClient;
use crate::images::Images;
use crate::logs::recent::RecentLogs;
use crate::logs::writer::LogDisk;
use crate::pod::desired::PullPolicy;
use crate::pod::state::HoldReason;
use crate::standby::logs::StandbyLogs;
use crate::succession::Succession;
use crate::volumes::populate::VolumeManager;
use crate::volumes::system_files::SystemFiles;
use euston_client::EventRecorder;
use euston_network::PodNet;
use euston_runtime::{CapabilityPolicies, ContainerRuntime};
use euston_shares::Pool;
use std::sync::Arc;
use std::time::Duration;

/// Containers that are being started at one time. Starting is mostly waiting for the image; this
/// bounds what a burst of thousands of pods holds in memory, and nothing waits long for its turn.
pub(crate) const STARTS_MAX: usize = 256;
/// Output that is not on disk after this time does not keep an exit from being reported.
pub(crate) const LOG_CLOSE: Duration = Duration::from_secs(2);

/// The container's waiting reason and message.
pub(crate) type StartFailure = (HoldReason, String);

/// What containers are prepared from.
pub(crate) struct Launcher {
    pub(crate) config: Arc<AgentConfig>,
    pub(crate) runtime: ContainerRuntime,
    pub(crate) capabilities: Arc<CapabilityPolicies>,
    pub(crate) images: Images,
    pub(crate) configs: Arc<Configs>,
    pub(crate) volumes: Arc<VolumeManager>,
    pub(crate) system_files: Arc<SystemFiles>,
    pub(crate) fields: NodeFields,
    pub(crate) links: ServiceLinks,
    pub(crate) net: Arc<PodNet>,
    pub(crate) addresses: Arc<PodAddresses>,
    pub(crate) heartbeat: Arc<HeartbeatClient>,
    pub(crate) succession: Succession,
    pub(crate) log_disk: LogDisk,
    pub(crate) standby_logs: StandbyLogs,
    pub(crate) recent_logs: Arc<RecentLogs>,
    pub(crate) events: EventRecorder,
    /// Has [`STARTS_MAX`] permits.
    pub(crate) starts: Pool,
}

impl Launcher {
    /// The policy to pull by. While the node is offline, an image on disk is better than no container.
    fn pull_policy(&self, wanted: PullPolicy) -> PullPolicy {
        match wanted {
            PullPolicy::Always if self.heartbeat.offline().now() => PullPolicy::IfNotPresent,
            wanted => wanted,
        }
    }
}

fn config_error(message: String) -> StartFailure {
    (HoldReason::Config, message)
}
