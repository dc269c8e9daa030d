//! The flags and the configuration file of the cloud controllers. See docs/operations/cloud.md.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail};
use euston_client::ServerAddress;
use euston_cloud::provider::{Exec, ExecConfig, Local, LocalConfig};
use euston_cloud::{Cloud, CloudProvider, JoinTarget, Settings, Timing};
use euston_machine::text_file;
use euston_scheduler::Profile;
use euston_tls::Authority;
use serde::Deserialize;

use crate::common::parse::duration;
use crate::machine::registration::Provider;

/// As for the nodes of `euston dev`: a developer's disk is often nearly full.
const LOCAL_EVICTION: &str = "--eviction-hard=memory.available<100Mi,nodefs.available<100Mi";

#[derive(Debug, Clone, clap::Args)]
pub(crate) struct CloudArgs {
    /// Configuration file (YAML) of the cloud provider. `exec` requires one
    #[arg(long, value_name = "FILE", requires = "cloud_provider")]
    cloud_config: Option<PathBuf>,
    /// Delete a machine of a node pool that has not joined after this time
    #[arg(long, value_name = "DURATION", value_parser = period, default_value = "10m", requires = "cloud_provider")]
    node_join_timeout: Duration,
    /// How long a node must be saturated before the autoscaler moves load off it
    #[arg(long, value_name = "DURATION", value_parser = period, default_value = "1m", requires = "cloud_provider")]
    node_saturation_period: Duration,
}

fn period(text: &str) -> Result<Duration, String> {
    let period = duration(text)?;
    match period <= Duration::from_secs(86_400) {
        true => Ok(period),
        false => Err("expected at most 1d".to_owned()),
    }
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct File {
    /// The URLs that new nodes join through.
    servers: Option<Vec<String>>,
    local: Option<LocalSection>,
    exec: Option<ExecConfig>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
struct LocalSection {
    directory: Option<PathBuf>,
    agent_args: Vec<String>,
}

/// What differs between `euston dev` and `euston server`.
pub(crate) struct Host {
    pub(crate) provider: Option<Provider>,
    pub(crate) profiles: Vec<Profile>,
    pub(crate) authority: Arc<Authority>,
    pub(crate) servers: Box<dyn Fn() -> Vec<String> + Send + Sync>,
    pub(crate) agent_port: u16,
    pub(crate) local_directory: PathBuf,
    /// Whether local agents end with this process.
    pub(crate) owns_agents: bool,
}

impl CloudArgs {
    pub(crate) fn build(&self, host: Host) -> anyhow::Result<Option<Cloud>> {
        let path = self.cloud_config.as_deref();
        match (host.provider, path) {
            (None, _) => return Ok(None),
            (Some(Provider::External), None) => return Ok(Some(Cloud::External)),
            (Some(Provider::External), Some(_)) => bail!(
                "--cloud-provider external reads no --cloud-config; give it to the cloud-controller-manager"
            ),
            (Some(Provider::Exec), None) => bail!("--cloud-provider exec requires --cloud-config"),
            _ => {}
        }
        let load = || {
            let file = path.map(read).transpose()?.unwrap_or_default();
            anyhow::Ok((file.servers.clone(), provider(file, &host)?))
        };
        let (servers, provider) = load().with_context(|| match path {
            Some(path) => format!("cannot use the cloud configuration {}", path.display()),
            None => "cannot start the cloud provider".to_owned(),
        })?;
        let (authority, members) = (host.authority, host.servers);
        Ok(Some(Cloud::Managed(Arc::new(Settings {
            provider,
            join: Arc::new(move || JoinTarget {
                servers: servers.clone().unwrap_or_else(&members),
                ca_pem: authority.serving_ca_pem(),
            }),
            profiles: host.profiles,
            timing: Timing {
                join_timeout: self.node_join_timeout,
                saturation_period: self.node_saturation_period,
            },
        }))))
    }
}

fn read(path: &Path) -> anyhow::Result<File> {
    let file: File = serde_saphyr::from_str(&text_file::read(path).map_err(|e| e.cause)?)?;
    if file.servers.as_ref().is_some_and(Vec::is_empty) {
        bail!("servers: at least one URL is required");
    }
    for (index, url) in file.servers.iter().flatten().enumerate() {
        url.parse::<ServerAddress>()
            .with_context(|| format!("servers[{index}]"))?;
    }
    Ok(file)
}

fn provider(file: File, host: &Host) -> anyhow::Result<Arc<dyn CloudProvider>> {
    let local = match (host.provider == Some(Provider::Exec), file.exec, file.local) {
        (true, Some(exec), None) => return Ok(Arc::new(Exec::new(exec).context("exec.command")?)),
        (true, ..) => {
            bail!("--cloud-provider exec requires the section `exec`, and no section `local`")
        }
        (false, Some(_), _) => bail!("exec: this section requires --cloud-provider exec"),
        (false, None, local) => local.unwrap_or_default(),
    };
    if host.owns_agents && local.directory.is_some() {
        bail!("local.directory: `euston dev` keeps its agents in its data directory");
    }
    let mut agent_args = local.agent_args;
    let parent = host
        .owns_agents
        .then(|| format!("--parent-pid={}", std::process::id()));
    for default in [
        format!("--agent-port={}", host.agent_port),
        LOCAL_EVICTION.to_owned(),
    ]
    .into_iter()
    .chain(parent)
    {
        let flag = default.split('=').next().unwrap_or_default();
        if !agent_args.iter().any(|given| given.starts_with(flag)) {
            agent_args.push(default);
        }
    }
    let directory = std::path::absolute(
        local
            .directory
            .unwrap_or_else(|| host.local_directory.clone()),
    )?;
    let context = format!("cannot use the directory {}", directory.display());
    let config = LocalConfig {
        program: std::env::current_exe()?,
        directory,
        agent_args,
        kill_on_drop: host.owns_agents,
    };
    Ok(Arc::new(Local::new(config).context(context)?))
}
