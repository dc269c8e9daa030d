//! Turns a pod's server into a warm standby ([`crate::standby`]): when the pod ends, or from the checkpoint.

use super::run::Connections;
use super::start::{ContainerStart, Running};
use super::{Launcher, setup};
use crate::addresses::SharedAddress;
use crate::checkpoint_queue::CheckpointQueue;
use crate::images::PreparedImage;
use crate::network::sync;
use crate::pod::bound::BoundPod;
use crate::standby::handler::{AGE_MAX, StandbyHandler};
use crate::volumes::StandbyDir;
use crate::volumes::populate::{self, Part};
use crate::{layout, standby, volumes};
use euston_network::{SetKey, WarmStandby};
use euston_runtime::disk::on_disk;
use euston_runtime::{Role, StandbyNeeds};
use euston_sandbox::{Input, Output};
use k8s_openapi::api::core::v1::Pod;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The longest that starting a standby delays the end of its pod.
const START_MAX: Duration = Duration::from_secs(10);

/// A standby that needs a grant. It gets a new container, while the node may still read the pod's configuration.
pub(crate) struct GrantedStandby {
    pod: Arc<BoundPod>,
    image: Arc<PreparedImage>,
    set: SetKey,
    port: u16,
    /// Shared with the pod.
    pub(crate) address: Arc<SharedAddress>,
}

impl GrantedStandby {
    pub(crate) async fn start(self, launcher: &Launcher) {
        let limit = START_MAX.min(self.pod.desire().grace);
        let started = tokio::time::timeout(limit, self.try_start(launcher)).await;
        if let Err(error) =
            started.unwrap_or_else(|_| Err(format!("it took longer than {limit:?}")))
        {
            tracing::debug!(set = ?self.set, error, "cannot start a warm standby");
        }
    }

    async fn try_start(&self, launcher: &Launcher) -> Result<(), String> {
        let (ip, image) = (self.address.ip, &*self.image);
        let (pod, desire) = (&self.pod.whole(), self.pod.desire());
        let desired = desire.containers.first().ok_or("it has no container")?;
        let volumes = StandbyDir::new(&launcher.config.data_dir.join("pods"), &self.set.0);
        let (dir, sources) = (volumes.path(), &launcher.volumes.sources);
        Box::pin(populate::write(sources, pod, dir, ip, Part::Others)).await?;
        if image.opens_files() {
            Box::pin(populate::write(sources, pod, dir, ip, Part::Tokens)).await?;
        }
        let setup = setup::container(launcher, pod, &desired.name, dir, ip, Instant::now(), image);
        let mut setup = Box::pin(setup).await?;
        let own_dir = dir.join(&desired.name);
        let mounts = setup
            .take_mounts(launcher, pod, ip, image, &own_dir, 0)
            .await?;
        let settings = setup.take_settings(&launcher.configs, pod, image);
        let connections = Connections {
            role: Role::Standby,
            ip,
            mounts: mounts.into(),
            input: Input::default(),
            output: launcher.standby_output(pod, &self.set),
            // A change revokes the grant.
            settings: settings.fixed().await?,
            permission: None,
        };
        let started = Box::pin(launcher.run(pod, desired, image, setup, connections)).await;
        let application = started.map_err(|(_, message)| message)?;
        let handler = StandbyHandler {
            listener: application.listener().ok_or("it is a command")?.clone(),
            _address: Some(self.address.clone()),
            _saved: None,
            volumes: Some((volumes, Instant::now() + AGE_MAX)),
        };
        let standby = WarmStandby {
            handler: Arc::new(handler),
            pod: Arc::new(sync::identity(pod, ip)),
            port: self.port,
        };
        let standbys = launcher.net.table().standbys();
        standbys.put_granted(&self.set, standby, ip);
        Ok(())
    }
}

impl Launcher {
    /// The output of the standby that `pod` leaves.
    fn standby_output(&self, pod: &Pod, set: &SetKey) -> Arc<dyn Output> {
        let container = pod.spec.as_ref().and_then(|spec| spec.containers.first());
        let names = (&*set.1, container.map_or("", |container| &*container.name));
        let log = self.standby_logs.begin(set);
        self.recent_logs.record_standby(&pod.metadata, names, log)
    }

    /// The ReplicaSet and the port of a container's server, if a Service has a use for its standby.
    fn wanted_standby(&self, pod: &BoundPod, running: &Running) -> Option<(SetKey, u16)> {
        let [port] = *running.live.application.ports() else {
            return None;
        };
        let set = standby::replica_set(pod.metadata.namespace.as_deref()?, pod.shared_metadata())?;
        let is_wanted = self.net.table().standbys().wanted(&set);
        is_wanted.then_some((set, port))
    }

    /// `None` if the container cannot have a standby under a grant, or no Service has a use for it.
    pub(crate) fn plan_granted_standby(
        &self,
        pod: &Arc<BoundPod>,
        running: &Running,
        ip: IpAddr,
    ) -> Option<GrantedStandby> {
        let image = running.standby_image.clone()?;
        let (set, port) = self.wanted_standby(pod, running)?;
        Some(GrantedStandby {
            pod: pod.clone(),
            image,
            set,
            port,
            address: SharedAddress::new(&self.addresses, ip),
        })
    }

    /// Keeps a copy of the container's server, if that needs no grant and a Service has a use for it.
    /// Returns the pod's address if the standby shares it.
    pub(crate) fn keep_standby(
        &self,
        pod: &BoundPod,
        running: &Running,
        ip: IpAddr,
        checkpoint: &CheckpointQueue,
    ) -> Option<Arc<SharedAddress>> {
        let needs = running.standby_needs;
        let (set, port) = self
            .wanted_standby(pod, running)
            .filter(|_| needs < StandbyNeeds::Grant)?;
        let whole = pod.whole();
        let (application, output) = (&running.live.application, self.standby_output(&whole, &set));
        // Blocking is acceptable: this creates a few links, once in a pod's life.
        let pods = self.config.data_dir.join("pods");
        let listener = application
            .copy_as_standby(output, |mounts| volumes::again(&pods, &set.0, mounts))
            .inspect_err(|error| tracing::debug!(?set, %error, "cannot keep a warm standby"))
            .ok()?;
        let address =
            (needs == StandbyNeeds::Address).then(|| SharedAddress::new(&self.addresses, ip));
        let identity = Arc::new(sync::identity(&whole, ip));
        let handler = StandbyHandler {
            listener,
            _address: address.clone(),
            _saved: (self.config.checkpoint).then(|| checkpoint.save_standby(&set, whole, ip)),
            volumes: None,
        };
        let standby = WarmStandby {
            handler: Arc::new(handler),
            pod: identity,
            port,
        };
        self.net.table().standbys().put(&set, standby);
        address
    }

    /// Recreates the standby of a pod that no longer exists, at the address `before` if that is free.
    ///
    /// # Errors
    /// Why its container cannot start.
    pub(crate) async fn restore_standby(
        &self,
        pod: Arc<BoundPod>,
        before: Option<IpAddr>,
        checkpoint: &CheckpointQueue,
    ) -> Result<(), String> {
        let meta = &pod.metadata;
        let text = |field: &Option<String>| field.clone().unwrap_or_default();
        // The pod itself may be in the checkpoint too, and about to remove its directory.
        let uid: Arc<str> = format!("{}-standby", text(&meta.uid)).into();
        let (namespace, name) = (text(&meta.namespace), text(&meta.name));
        let dir = layout::pod_dir(&self.config.data_dir, &namespace, &name, &uid);
        let desire = pod.desire();
        let desired = desire.containers.first().ok_or("it has no container")?;
        let ip = Box::pin(setup::set_up(self, &pod, &dir, before)).await?;
        self.net.table().close_host_ports(ip);
        let start = ContainerStart {
            uid: &uid,
            pod: &pod,
            desired,
            dir: &dir,
            ip,
            attempt: 0,
            has_run: false,
            is_returning: false,
        };
        let mut shared = None;
        let outcome = match Box::pin(self.start_container(start)).await {
            Ok((running, _)) => {
                // The standby links these files. This fails for a pod that has none.
                let _ = Box::pin(self.volumes.ensure_written(&(uid.clone(), Part::Tokens))).await;
                shared = self.keep_standby(&pod, &running, ip, checkpoint);
                running.discard().await;
                Ok(())
            }
            Err((_, message)) => Err(message),
        };
        if shared.is_none() {
            self.addresses.release(ip);
        }
        self.volumes.forget(&uid);
        // What cannot be removed now is removed when the agent starts again.
        let _ = on_disk(move || volumes::remove_pod(&dir)).await;
        outcome
    }
}
