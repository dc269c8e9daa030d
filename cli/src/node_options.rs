//! Flags of every command that runs a node.

use std::time::Duration;

use clap::Args;
use euston_agent::EvictionThresholds;

use crate::args::duration;
use crate::registration::Registration;

/// Registration, host paths, eviction and shutdown.
#[derive(Args, Debug, Clone)]
pub(crate) struct PodArgs {
    #[command(flatten)]
    pub(crate) registration: Registration,
    /// Let pods mount files and directories of this machine (hostPath, and local PersistentVolumes). Any user with
    /// permission to create pods then has this process's access to files
    #[arg(long)]
    pub(crate) allow_host_path: bool,
    /// The least that a node must have left; below it pods are evicted. Written as for the kubelet:
    /// memory.available<100Mi,nodefs.available<10%. Empty: never
    #[arg(long, value_name = "SIGNAL<AMOUNT,...")]
    pub(crate) eviction_hard: Option<EvictionThresholds>,
    /// When this command is stopped, end the node's pods for good and give them this long, as for a
    /// machine that is switched off. Otherwise they run again when it is started again
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub(crate) shutdown_grace_period: Option<Duration>,
    /// The part of that time that is kept for critical pods, which end last
    #[arg(long, value_name = "DURATION", value_parser = duration, requires = "shutdown_grace_period")]
    pub(crate) shutdown_grace_period_critical_pods: Option<Duration>,
}

impl PodArgs {
    /// Puts into a node's configuration what was given.
    pub(crate) fn settle(&self, config: &mut euston_agent::AgentConfig) {
        self.registration.apply(config);
        config.allow_host_path = self.allow_host_path;
        if let Some(thresholds) = &self.eviction_hard {
            config.eviction = thresholds.clone();
        }
        config.shutdown_grace = self.shutdown_grace_period.unwrap_or_default();
        config.shutdown_grace_critical =
            self.shutdown_grace_period_critical_pods.unwrap_or_default();
    }
}
