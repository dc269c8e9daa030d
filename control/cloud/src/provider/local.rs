//! A provider whose instances are `euston agent` processes on loopback addresses.
//!
//! Each instance is a directory, `CLUSTER/NAME`, which every server on the machine can read. The agent inherits a lock on the file
//! `alive` as its stdin, so the kernel releases it exactly when the process ends.

use std::fs::{self, File, TryLockError};
use std::io::{self, Write};
use std::net::{IpAddr, Ipv4Addr};
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use async_trait::async_trait;
use euston_api::names;
use euston_platform::replace::replace_file;
use k8s_openapi::api::core::v1::NodeAddress;
use rustix::process::{Pid, Signal, getuid, kill_process};
use sha2::{Digest, Sha256};
use tokio::time::{Instant, sleep};

use super::proxy::Proxies;
use super::{CloudProvider, Error, Ingress, Instance, LoadBalancer, NewInstance};

const SCHEME: &str = "local:///";
const RECORD: &str = "instance.json";
const ALIVE: &str = "alive";
const PID: &str = "pid";
/// The child records its own process ID, so that a server which crashes right after the fork loses nothing.
const LAUNCH: &str = r#"echo $$ > pid && exec "$@""#;
/// Between SIGTERM and SIGKILL. An agent drains its connections for up to 25 s.
const STOP_GRACE: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The settings of the local provider.
#[derive(Clone, Debug)]
pub struct LocalConfig {
    /// The `euston` binary.
    pub program: PathBuf,
    /// Holds the instances of all clusters. It is created, and must belong to this user.
    pub directory: PathBuf,
    /// Further arguments of each agent.
    pub agent_args: Vec<String>,
    /// Whether the agents are killed when the provider is dropped. Otherwise they outlive the server, as machines do.
    pub kill_on_drop: bool,
}

/// See the module.
pub struct Local {
    config: LocalConfig,
    proxies: Proxies,
}

impl Local {
    /// Prepares the directory.
    ///
    /// # Errors
    /// If it cannot be created, or another user could write to it.
    pub fn new(config: LocalConfig) -> io::Result<Self> {
        create_dir(&config.directory)?;
        let found = fs::symlink_metadata(&config.directory)?;
        if !found.is_dir() || found.uid() != getuid().as_raw() || found.mode() & 0o022 != 0 {
            return Err(io::Error::other(
                "it must be a directory that only this user can write to",
            ));
        }
        let proxies = Proxies::default();
        Ok(Self { config, proxies })
    }

    /// The cluster's directory, locked against other calls and other servers.
    async fn lock(&self, cluster: &str) -> io::Result<(PathBuf, File)> {
        let path = child(&self.config.directory, cluster)?;
        create_dir(&path)?;
        let directory = File::open(&path)?;
        loop {
            match directory.try_lock() {
                Ok(()) => return Ok((path, directory)),
                Err(TryLockError::WouldBlock) => sleep(POLL_INTERVAL).await,
                Err(TryLockError::Error(error)) => return Err(error),
            }
        }
    }

    async fn start(&self, cluster: &str, new: &NewInstance) -> io::Result<Instance> {
        let (root, _lock) = self.lock(cluster).await?;
        let dir = child(&root, &new.name)?;
        if let Some(instance) = read(&dir)? {
            return Ok(instance);
        }
        let address = loopback(cluster, &new.name).to_string();
        let instance = Instance {
            provider_id: format!("{SCHEME}{}", new.name),
            cluster: cluster.to_owned(),
            name: new.name.clone(),
            pool: Some(new.pool.clone()),
            terminated: false,
            interrupted: false,
            addresses: vec![NodeAddress {
                type_: "InternalIP".to_owned(),
                address: address.clone(),
            }],
            region: Some("local".to_owned()),
            zone: Some(
                new.labels
                    .get(euston_api::labels::TOPOLOGY_ZONE)
                    .map_or("local", String::as_str)
                    .to_owned(),
            ),
            instance_type: Some(
                new.instance_type
                    .clone()
                    .unwrap_or_else(|| "local".to_owned()),
            ),
        };
        create_dir(&dir)?;
        let (alive, log) = (
            File::create(dir.join(ALIVE))?,
            File::create(dir.join("agent.log"))?,
        );
        alive.try_lock()?;
        replace_file(
            &dir.join(RECORD),
            &dir.join("instance.new"),
            0o666,
            |file| file.write_all(&serde_json::to_vec(&instance)?),
        )?;
        // tokio reaps the child after its handle is dropped.
        tokio::process::Command::new("/bin/sh")
            .args(["-c", LAUNCH, "sh"])
            .arg(&self.config.program)
            .args(["agent", "--address", &address, "--data-dir"])
            .arg(dir.join("data"))
            .args(new.agent_args.iter().chain(&self.config.agent_args))
            .current_dir(&dir)
            .env("EUSTON_TOKEN", &new.token)
            .env_remove("NOTIFY_SOCKET")
            .env_remove("EUSTON_CONFIG")
            .stdin(alive)
            .stdout(log.try_clone()?)
            .stderr(log)
            .process_group(0)
            .spawn()?;
        Ok(instance)
    }

    async fn stop(&self, cluster: &str, name: &str) -> io::Result<()> {
        let dir = child(&self.lock(cluster).await?.0, name)?;
        let (deadline, mut terminated) = (Instant::now() + STOP_GRACE, false);
        while is_alive(&dir) {
            if Instant::now() >= deadline {
                signal(&dir, Signal::KILL);
            } else if !terminated {
                terminated = signal(&dir, Signal::TERM);
            }
            sleep(POLL_INTERVAL).await;
        }
        // The record goes last, so that an interrupted deletion is still listed.
        let data = tokio::fs::remove_dir_all(dir.join("data")).await;
        let _lock = self.lock(cluster).await?;
        for removed in [data, fs::remove_dir_all(&dir)] {
            match removed {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => {}
            }
        }
        Ok(())
    }
}

impl Drop for Local {
    fn drop(&mut self) {
        if self.config.kill_on_drop {
            let entries = |path: &Path| {
                fs::read_dir(path)
                    .into_iter()
                    .flatten()
                    .flatten()
                    .map(|entry| entry.path())
            };
            for dir in entries(&self.config.directory).flat_map(|cluster| entries(&cluster)) {
                signal(&dir, Signal::KILL);
            }
        }
    }
}

fn create_dir(path: &Path) -> io::Result<()> {
    fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(path)
}

fn child(parent: &Path, name: &str) -> io::Result<PathBuf> {
    match names::dns1123_label(name).is_empty() {
        true => Ok(parent.join(name)),
        false => Err(io::Error::other(format!("invalid name {name:?}"))),
    }
}

fn read(dir: &Path) -> io::Result<Option<Instance>> {
    let record = match fs::read(dir.join(RECORD)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        other => other?,
    };
    let mut instance: Instance = serde_json::from_slice(&record)?;
    instance.terminated = !is_alive(dir);
    Ok(Some(instance))
}

/// If the lock cannot be tested, the agent counts as alive.
fn is_alive(dir: &Path) -> bool {
    match File::open(dir.join(ALIVE)) {
        Ok(file) => file.try_lock_shared().is_err(),
        Err(error) => error.kind() != io::ErrorKind::NotFound,
    }
}

/// Signals the agent, unless it has ended and its process ID may belong to another process. Returns whether it did.
fn signal(dir: &Path, signal: Signal) -> bool {
    let text = fs::read_to_string(dir.join(PID)).unwrap_or_default();
    let pid = text.strip_suffix('\n').and_then(|pid| pid.parse().ok());
    let pid = pid.filter(|pid| *pid > 1).and_then(Pid::from_raw);
    pid.is_some_and(|pid| is_alive(dir) && kill_process(pid, signal).is_ok())
}

/// One of eight million addresses from 127.128.0.0/9, so that clusters on one machine need no coordination.
fn loopback(cluster: &str, name: &str) -> IpAddr {
    let hash = Sha256::digest(format!("{cluster}/{name}"));
    Ipv4Addr::new(127, hash[0] | 128, hash[1], hash[2].clamp(1, 254)).into()
}

#[async_trait]
impl CloudProvider for Local {
    async fn create(&self, cluster: &str, instance: &NewInstance) -> Result<Instance, Error> {
        self.start(cluster, instance)
            .await
            .map_err(Error::transient)
    }

    async fn list(&self, cluster: &str) -> Result<Vec<Instance>, Error> {
        let (root, _lock) = self.lock(cluster).await.map_err(Error::transient)?;
        let mut instances = Vec::new();
        for entry in fs::read_dir(root).map_err(Error::transient)? {
            let found = entry.and_then(|entry| read(&entry.path()));
            instances.extend(found.map_err(Error::transient)?);
        }
        Ok(instances)
    }

    async fn delete(&self, cluster: &str, provider_id: &str) -> Result<(), Error> {
        let foreign = || {
            Error::invalid(format!(
                "{provider_id} is not an instance of the local provider"
            ))
        };
        let name = provider_id.strip_prefix(SCHEME).ok_or_else(foreign)?;
        self.stop(cluster, name).await.map_err(Error::transient)
    }

    fn has_load_balancers(&self) -> bool {
        true
    }

    async fn ensure_load_balancer(
        &self,
        cluster: &str,
        balancer: &LoadBalancer,
    ) -> Result<Vec<Ingress>, Error> {
        let address = match balancer.ip.as_deref().map(str::parse::<IpAddr>) {
            None => loopback(cluster, &balancer.name),
            Some(Ok(address)) if address.is_loopback() => address,
            Some(_) => {
                return Err(Error::invalid(
                    "with the local provider, loadBalancerIP must be a loopback address",
                ));
            }
        };
        self.proxies.ensure(balancer, address)?;
        Ok(vec![Ingress {
            ip: Some(address.to_string()),
            hostname: None,
        }])
    }

    async fn delete_load_balancer(&self, _cluster: &str, name: &str) -> Result<(), Error> {
        self.proxies.remove(name);
        Ok(())
    }

    fn resign(&self) {
        self.proxies.clear();
    }
}
