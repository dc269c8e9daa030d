//! Flags of every command that runs a node.

use std::time::Duration;

use clap::Args;
use euston_agent::EvictionThresholds;

use crate::common::parse::duration;
use crate::machine::registration::Registration;

/// Registration, host paths, eviction, shutdown, metrics and threads.
#[derive(Args, Debug, Clone)]
pub(crate) struct PodArgs {
    #[command(flatten)]
    pub(crate) registration: Registration,
    /// Let pods mount files and directories of this machine (hostPath, and local PersistentVolumes). Any user with
    /// permission to create pods then has the node's access to files
    #[arg(long)]
    pub(crate) allow_host_path: bool,
    /// Eviction thresholds in the kubelet's syntax, as in memory.available<100Mi,nodefs.available<10%. An empty value
    /// disables eviction
    #[arg(long, value_name = "SIGNAL<AMOUNT,...")]
    pub(crate) eviction_hard: Option<EvictionThresholds>,
    /// On shutdown, terminate the node's pods permanently with this grace period [default: pods restart with the node]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub(crate) shutdown_grace_period: Option<Duration>,
    /// Part of the shutdown grace period reserved for critical pods, which terminate last
    #[arg(long, value_name = "DURATION", value_parser = duration, requires = "shutdown_grace_period")]
    pub(crate) shutdown_grace_period_critical_pods: Option<Duration>,
    /// Count requests per workload, for /metrics, the dashboard and autoscaling on requests per second
    #[arg(long, value_name = "BOOL", default_value_t = true, action = clap::ArgAction::Set, num_args = 0..=1, default_missing_value = "true")]
    pub(crate) workload_metrics: bool,
    /// Let Python processes start threads. They use an unfinished feature of wasmtime, so turn this off if you do not
    /// trust all images
    #[arg(long, value_name = "BOOL", default_value_t = true, action = clap::ArgAction::Set, num_args = 0..=1, default_missing_value = "true")]
    pub(crate) guest_threads: bool,
}

impl PodArgs {
    /// Applies the flags to a node's configuration, which has its runtime already.
    pub(crate) fn settle(&self, config: &mut euston_agent::AgentConfig) {
        self.registration.apply(config);
        config.allow_host_path = self.allow_host_path;
        config.workload_metrics = self.workload_metrics;
        if let Some(runtime) = &config.runtime {
            runtime.set_guest_threads(self.guest_threads);
        }
        if let Some(thresholds) = &self.eviction_hard {
            config.eviction = thresholds.clone();
        }
        config.shutdown_grace = self.shutdown_grace_period.unwrap_or_default();
        config.shutdown_grace_critical =
            self.shutdown_grace_period_critical_pods.unwrap_or_default();
    }
}
