//! Starts a server from its flags.

use std::os::fd::OwnedFd;
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, anyhow, ensure};
use euston_backup::Restore;
use euston_machine::data_dir::DataDir;
use euston_machine::machine;
use euston_plane::encryption::ProviderKeys;
use euston_plane::server::missing_store::{self, Intent};
use euston_plane::server::{self, Config, Server};
use euston_plane::{Parts, certificate};
use euston_supervisor::Node;
use euston_supervisor::protocol::Needs;
use euston_tls::Authority;

use super::args::ServerArgs;

/// Checks the flags for backups, restores a backup if one is named, and checks that existing data has its store and CA.
pub(crate) async fn prepare(args: &ServerArgs) -> anyhow::Result<()> {
    let name = args.name()?;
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
            identity: flags.age_identity.as_deref(),
            name: &name,
            data_dir: &args.data_dir,
            node_grace: flags.restore_node_grace,
        };
        restore.once().await?;
    }
    let intent = match args.join.is_empty() {
        true => Intent::Found,
        false => Intent::Join,
    };
    missing_store::check(&args.data_dir, intent)?;
    certificate::check_ca(&name, &args.data_dir).await
}

/// Finds what [`prepare`] and [`start`] would reject, while another process runs the server.
pub(crate) async fn check(args: &ServerArgs) -> anyhow::Result<()> {
    let (name, dir) = (args.name()?, &args.data_dir);
    let mut store = raft_store::Config::new(&name, dir.join("store"));
    ensure!(
        store.is_begun(),
        "changing --data-dir to {} needs a restart",
        dir.display()
    );
    args.store.apply(&mut store)?;
    let authority = authority(&dir.join("pki"))?;
    let certificate = authority.issue_server(&name, &[], &args.tls_san);
    certificate.context("cannot use --tls-san")?;
    // It restores nothing into a directory that has a store.
    prepare(args)
        .await
        .context("cannot use the flags for backups and --restore-from")?;
    args.encryption.load()?;
    args.scheduling.profiles()?;
    args.acme.issuer()?;
    args.images.providers()?;
    super::cloud::build(args, Arc::new(authority), None)?;
    args.api.check()
}

/// Checks that the running server's store could be decrypted after a reload. The previous binary would read the same files.
pub(super) async fn check_keys(server: &Server, needs: &Needs) -> anyhow::Result<()> {
    let keys = ProviderKeys::load(needs.encryption_config.as_ref().map(Path::new), false)?;
    let encryption = keys.encryption(Arc::new(authority(&server.place.pki())?));
    let loaded = Box::pin(encryption.refresh(&server.plane.store)).await;
    loaded.map_err(|error| anyhow!("{error}"))
}

fn authority(pki: &Path) -> anyhow::Result<Authority> {
    ensure!(
        ["ca.crt", "ca.key"]
            .iter()
            .all(|file| pki.join(file).exists()),
        "the cluster's CA (ca.crt and ca.key) is missing from {}; copy it from another server or from a backup",
        pki.display()
    );
    Ok(Authority::load_or_create(pki)?)
}

/// Reads the files that the flags name, and then calls [`server::start`]. Whatever can fail here belongs in [`check`] too.
pub(super) async fn start(
    args: &ServerArgs,
    lock: impl Future<Output = anyhow::Result<DataDir>>,
    node: Node,
    inherited: Option<OwnedFd>,
) -> anyhow::Result<(Server, Parts)> {
    let config = Config {
        name: args.name()?,
        address: machine::address(args.address)?,
        api_port: args.api_port,
        peer_port: args.peer_port,
        agent_port: (!args.no_agent).then_some(args.agent_port),
        join: &args.join,
        token: args.token.as_deref(),
        tls_san: &args.tls_san,
        compiles: !args.no_compile,
        tune_store: &|config| args.store.apply(config),
        cloud: &|pki, store| super::cloud::build(args, pki.authority.clone(), Some(store.clone())),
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
