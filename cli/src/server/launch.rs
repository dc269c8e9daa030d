//! Starts a server from its flags.

use std::os::fd::OwnedFd;

use euston_backup::Restore;
use euston_machine::data_dir::DataDir;
use euston_machine::machine;
use euston_plane::server::{self, Config, Server};
use euston_plane::{Parts, certificate};
use euston_supervisor::Node;

use super::args::ServerArgs;

/// Checks the flags for backups, restores a backup if one is named, and checks that existing data has its CA.
pub(crate) async fn prepare(args: &ServerArgs) -> anyhow::Result<()> {
    let name = machine::name(args.name.as_deref())?;
    let flags = &args.operations;
    let s3 = flags.s3.options();
    s3.check_used(
        [&flags.schedule.backup_to, &flags.restore_from]
            .into_iter()
            .flatten(),
    )?;
    if let Some(schedule) = flags.schedule.options(&flags.s3) {
        schedule.check()?;
    }
    if let Some(source) = &flags.restore_from {
        let restore = Restore {
            source,
            s3: &s3,
            name: &name,
            data_dir: &args.data_dir,
            node_grace: flags.restore_node_grace,
        };
        restore.once().await?;
    }
    certificate::check_ca(&name, &args.data_dir).await
}

/// Reads the files that the flags name, and then calls [`server::start`].
pub(super) async fn start(
    args: &ServerArgs,
    lock: impl Future<Output = anyhow::Result<DataDir>>,
    node: Node,
    inherited: Option<OwnedFd>,
) -> anyhow::Result<(Server, Parts)> {
    let config = Config {
        name: machine::name(args.name.as_deref())?,
        address: machine::address(args.address)?,
        api_port: args.api_port,
        peer_port: args.peer_port,
        agent_port: (!args.no_agent).then_some(args.agent_port),
        join: &args.join,
        token: args.token.as_deref(),
        tls_san: &args.tls_san,
        compiles: !args.no_compile,
        tune_store: &|config| args.store.apply(config),
        cloud: &|pki, store| super::cloud::build(args, pki, store),
        backups: args.operations.schedule.options(&args.operations.s3),
        api_options: args.api.options()?,
        provider_keys: args.encryption.load()?,
        profiles: args.scheduling.profiles()?,
        issuer: args.acme.issuer()?,
        terms: args.liveness.terms(),
    };
    args.images.providers()?;
    Box::pin(server::start(config, lock, node, inherited)).await
}
