//! The cloud provider of `euston dev`.

use euston_cloud::Cloud;
use euston_machine::data_dir::DataDir;
use euston_plane::Pki;

use super::args::DevArgs;
use crate::machine::cloud::Host;

pub(super) fn build(
    args: &DevArgs,
    data_dir: &DataDir,
    pki: &Pki,
) -> anyhow::Result<Option<Cloud>> {
    let url = format!("https://127.0.0.1:{}", args.api_port);
    args.cloud.build(Host {
        provider: args.pods.registration.cloud_provider,
        profiles: args.scheduling.profiles()?,
        authority: pki.authority.clone(),
        servers: Box::new(move || vec![url.clone()]),
        agent_port: args.agent_port,
        local_directory: data_dir.path().join("cloud"),
        owns_agents: true,
    })
}
