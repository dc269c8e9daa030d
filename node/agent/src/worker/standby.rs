//! Turns a pod's server into a warm standby ([`crate::network::warm_standby`]): when the pod ends, or from the checkpoint.

use super::LOG_CLOSE;
use super::launch::{Connections, Launcher};
use super::start::{Running, start_container};
use crate::disk::on_disk;
use crate::host::adapters::Listener;
use crate::images::Ready;
use crate::network::sync;
use crate::network::warm_standby::{self, Address, Needs, Remaining};
use crate::node::Node;
use crate::pod::bound::BoundPod;
use crate::volumes::StandbyDir;
use crate::volumes::populate::{self, Part};
use crate::{logs, setup, volumes};
use euston_interfaces::policy::Capabilities;
use euston_network::{SetKey, WarmStandby};
use euston_sandbox::{Entry, Input};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The longest that starting a standby delays the end of its pod.
const START_MAX: Duration = Duration::from_secs(10);

/// The ReplicaSet and the port of a container's server, if a Service has a use for its standby.
fn wanted(node: &Node, pod: &BoundPod, running: &Running) -> Option<(SetKey, u16)> {
    let (ports, _) = running.listener.as_ref()?;
    let [port] = ports[..] else { return None };
    let set = warm_standby::replica_set(pod.metadata.namespace.as_deref()?, pod.shared_metadata())?;
    node.net
        .table()
        .stand_ins()
        .wanted(&set)
        .then_some((set, port))
}

/// A standby that needs a grant. It gets a new container, while the node may still read the pod's configuration.
pub(super) struct Granted {
    pod: Arc<BoundPod>,
    ready: Arc<Ready>,
    opens_files: bool,
    set: SetKey,
    port: u16,
    /// Shared with the pod.
    pub(super) address: Arc<Address>,
}

impl Granted {
    /// `None` if the container cannot have such a standby, or no Service has a use for it.
    pub(super) fn plan(
        node: &Arc<Node>,
        pod: &Arc<BoundPod>,
        running: &Running,
        ip: IpAddr,
    ) -> Option<Self> {
        let ready = running.ready.clone()?;
        let (set, port) = wanted(node, pod, running)?;
        Some(Self {
            pod: pod.clone(),
            ready,
            opens_files: running.opens_files,
            set,
            port,
            address: Address::new(node, ip),
        })
    }

    pub(super) async fn start(self, node: &Node) {
        let limit = START_MAX.min(self.pod.desire().grace);
        let started = tokio::time::timeout(limit, self.try_start(node)).await;
        if let Err(error) =
            started.unwrap_or_else(|_| Err(format!("it took longer than {limit:?}")))
        {
            tracing::debug!(set = ?self.set, error, "cannot start a warm standby");
        }
    }

    async fn try_start(&self, node: &Node) -> Result<(), String> {
        let (ip, opens_files) = (self.address.ip, self.opens_files);
        let (pod, desire) = (&self.pod.whole(), self.pod.desire());
        let desired = desire.containers.first().ok_or("it has no container")?;
        let volumes = StandbyDir::new(&node.config.data_dir.join("pods"));
        let dir = volumes.path();
        Box::pin(populate::write(node, pod, dir, ip, Part::Others)).await?;
        if opens_files {
            Box::pin(populate::write(node, pod, dir, ip, Part::Tokens)).await?;
        }
        let built = setup::container(
            node,
            pod,
            &desired.name,
            dir,
            ip,
            Instant::now(),
            opens_files,
        );
        let mut built = Box::pin(built).await?;
        if let Some(launch) = &self.ready.launch {
            built.apply(launch);
        }
        let launcher = Launcher {
            node,
            pod,
            desired,
            ready: &self.ready,
            entry: Entry::Http,
            ip,
            opens_files,
        };
        let connections = Connections {
            mounts: launcher
                .mounts(&mut built, &dir.join(&desired.name), 0)
                .await?
                .into(),
            input: Input::default(),
            output: node.standby_logs.begin(&self.set),
            // A change revokes the grant.
            settings: launcher.settings(&mut built).fixed().await?,
            pass: None,
        };
        let launched = Box::pin(launcher.start(built, connections)).await;
        let launched = launched.map_err(|(_, message)| message)?;
        let listener = Listener::new(launched.container, None, launched.pace);
        let listener = Arc::new(listener.routing(launched.application));
        self.ready.confinement.watch_standby(&listener);
        let remaining = Remaining {
            listener,
            _address: Some(self.address.clone()),
            _saved: None,
            volumes: Some((volumes, Instant::now() + warm_standby::AGE_MAX)),
        };
        let stand_in = WarmStandby {
            handler: Arc::new(remaining),
            pod: Arc::new(sync::identity(pod, ip)),
            port: self.port,
        };
        node.net
            .table()
            .stand_ins()
            .put_granted(&self.set, stand_in, ip);
        Ok(())
    }
}

/// Keeps a copy of the container's server, if that needs no grant and a Service has a use for it.
/// Returns the pod's address if the standby shares it.
pub(super) fn keep(
    node: &Arc<Node>,
    pod: &BoundPod,
    running: &Running,
    ip: IpAddr,
) -> Option<Arc<Address>> {
    let (_, listener) = running.listener.as_ref()?;
    let (set, port) = wanted(node, pod, running).filter(|_| running.needs < Needs::Grant)?;
    let has_files = !running.confinement.denied().contains(Capabilities::FILES);
    let mounts = match running.opens_files && has_files {
        true => &running.live.mounts[..],
        false => &[],
    };
    // Blocking is acceptable: this creates a few links, once in a pod's life.
    let mounts = volumes::again(&node.config.data_dir.join("pods"), mounts);
    let again = mounts
        .map_err(|error| error.to_string())
        .and_then(|mounts| {
            let again = running
                .live
                .container
                .again(node.standby_logs.begin(&set), mounts);
            again.map_err(|error| error.to_string())
        });
    let container = again
        .inspect_err(|error| tracing::debug!(?set, %error, "cannot keep a warm standby"))
        .ok()?;
    let address = (running.needs == Needs::Address).then(|| Address::new(node, ip));
    let whole = pod.whole();
    let identity = Arc::new(sync::identity(&whole, ip));
    let listener = Arc::new(listener.again(container));
    running.confinement.watch_standby(&listener);
    let remaining = Remaining {
        listener,
        _address: address.clone(),
        _saved: node
            .config
            .checkpoint
            .then(|| node.checkpoint.save_standby(&set, whole, ip)),
        volumes: None,
    };
    let stand_in = WarmStandby {
        handler: Arc::new(remaining),
        pod: identity,
        port,
    };
    node.net.table().stand_ins().put(&set, stand_in);
    address
}

/// Recreates the standby of a pod that no longer exists, at the address `before` if that is free.
///
/// # Errors
/// Why its container cannot start.
pub(crate) async fn restore_standby(
    node: &Arc<Node>,
    pod: Arc<BoundPod>,
    before: Option<IpAddr>,
) -> Result<(), String> {
    let meta = &pod.metadata;
    let text = |field: &Option<String>| field.clone().unwrap_or_default();
    // The pod itself may be in the checkpoint too, and about to remove its directory.
    let uid: Arc<str> = format!("{}-standby", text(&meta.uid)).into();
    let (namespace, name) = (text(&meta.namespace), text(&meta.name));
    let dir = logs::pod_dir(&node.config.data_dir, &namespace, &name, &uid);
    let desire = pod.desire();
    let desired = desire.containers.first().ok_or("it has no container")?;
    let ip = Box::pin(setup::set_up(node, &pod, &dir, before)).await?;
    node.net.table().close_host_ports(ip);
    let started = Box::pin(start_container(node, &uid, &pod, desired, &dir, ip, 0)).await;
    let mut shared = None;
    if let Ok((running, _)) = &started {
        // The standby links these files. This fails for a pod that has none.
        let _ = Box::pin(
            node.volume_manager
                .there(node, &(uid.clone(), Part::Tokens)),
        )
        .await;
        shared = keep(node, &pod, running, ip);
        let ports = running.listener.iter().flat_map(|(ports, _)| ports.iter());
        ports.for_each(|port| node.net.unlisten(ip, *port));
        running.live.container.kill();
        running.log.close(LOG_CLOSE).await;
    }
    if shared.is_none() {
        node.release_address(ip);
    }
    node.volume_manager.leave(&uid);
    // What cannot be removed now is removed when the agent starts again.
    let _ = on_disk(move || volumes::remove_pod(&dir)).await;
    started.map(drop).map_err(|(_, message)| message)
}
