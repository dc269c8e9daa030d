//! The cloud provider of `euston server`.

use euston_cloud::Cloud;
use euston_plane::Pki;

use super::args::ServerArgs;
use crate::cloud::Host;

pub(super) fn build(
    args: &ServerArgs,
    pki: &Pki,
    store: &raft_store::Store,
) -> anyhow::Result<Option<Cloud>> {
    let (store, user) = (store.clone(), rustix::process::getuid().as_raw());
    args.cloud.build(Host {
        provider: args.pods.registration.cloud_provider,
        profiles: args.scheduling.profiles()?,
        pki,
        servers: Box::new(move || {
            store
                .members()
                .into_iter()
                .flat_map(|member| member.client_urls)
                .collect()
        }),
        agent_port: args.agent_port,
        // Outside the data directory, so that the next leader on this machine finds the instances.
        local_directory: std::env::temp_dir().join(format!("euston-cloud-{user}")),
        owns_agents: false,
    })
}
