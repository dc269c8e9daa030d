//! The cloud provider of `euston server`.

use std::sync::Arc;

use euston_cloud::Cloud;
use euston_tls::Authority;
use raft_store::Store;

use super::args::ServerArgs;
use crate::machine::cloud::Host;

/// Without a store, the provider only serves to check the flags.
pub(super) fn build(
    args: &ServerArgs,
    authority: Arc<Authority>,
    store: Option<Store>,
) -> anyhow::Result<Option<Cloud>> {
    let user = rustix::process::getuid().as_raw();
    args.cloud.build(Host {
        provider: args.pods.registration.cloud_provider,
        profiles: args.scheduling.profiles()?,
        authority,
        servers: Box::new(move || {
            store
                .iter()
                .flat_map(Store::members)
                .flat_map(|member| member.client_urls)
                .collect()
        }),
        agent_port: args.agent_port,
        // Outside the data directory, so that the next leader on this machine finds the instances.
        local_directory: std::env::temp_dir().join(format!("euston-cloud-{user}")),
        owns_agents: false,
    })
}
