//! The cloud provider of `euston dev`.

use euston_cloud::Cloud;

use super::args::DevArgs;
use crate::cloud::Host;
use crate::data_dir::DataDir;
use crate::plane::Pki;

pub(super) fn build(
    args: &DevArgs,
    data_dir: &DataDir,
    pki: &Pki,
) -> anyhow::Result<Option<Cloud>> {
    let url = format!("https://127.0.0.1:{}", args.api_port);
    args.cloud.build(Host {
        provider: args.pods.registration.cloud_provider,
        profiles: args.scheduling.profiles()?,
        pki,
        servers: Box::new(move || vec![url.clone()]),
        agent_port: args.agent_port,
        local_directory: data_dir.path().join("cloud"),
        owns_agents: true,
    })
}
