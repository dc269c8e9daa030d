//! Turns a pod's server into a warm standby ([`crate::network::warm_standby`]): when the pod ends, or from the checkpoint.

use super::LOG_CLOSE;
use super::start::{Running, start_container};
use crate::disk::on_disk;
use crate::network::sync;
use crate::network::warm_standby::{self, Address, Needs, Remaining};
use crate::node::Node;
use crate::pod::bound::BoundPod;
use crate::volumes::populate::Part;
use crate::{logs, setup, volumes};
use euston_network::StandIn;
use std::net::IpAddr;
use std::sync::Arc;

/// Keeps the container's server if a Service has a use for it. Returns the pod's address if the standby shares it.
pub(super) fn keep(
    node: &Arc<Node>,
    pod: &BoundPod,
    running: &Running,
    ip: IpAddr,
) -> Option<Arc<Address>> {
    let (ports, listener) = running.listener.as_ref()?;
    let ([port], true) = (&ports[..], running.needs != Needs::Pod) else {
        return None;
    };
    let stand_ins = node.net.table().stand_ins();
    let namespace = pod.metadata.namespace.as_deref()?;
    let set = warm_standby::replica_set(namespace, pod.shared_metadata());
    let set = set.filter(|set| stand_ins.wanted(set))?;
    let mounts = match running.opens_files {
        true => &running.live.mounts[..],
        false => &[],
    };
    // A few links at most, once in a pod's life.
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
    let address = (running.needs == Needs::Address).then(|| {
        Arc::new(Address {
            node: Arc::downgrade(node),
            ip,
        })
    });
    let whole = pod.whole();
    let identity = Arc::new(sync::identity(&whole, ip));
    let remaining = Remaining {
        listener: listener.again(container),
        _address: address.clone(),
        _saved: node
            .config
            .checkpoint
            .then(|| node.checkpoint.save_standby(&set, whole, ip)),
    };
    let stand_in = StandIn {
        handler: Arc::new(remaining),
        pod: identity,
        port: *port,
    };
    stand_ins.put(&set, stand_in);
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
