//! Starts one container of a pod.

use super::run::Connections;
use super::termination_message::TerminationMessage;
use super::{LOG_CLOSE, Launcher, StartFailure, config_error, setup};
use crate::images::PreparedImage;
use crate::logs::{self, writer::LogWriter};
use crate::pod::bound::BoundPod;
use crate::pod::desired::DesiredContainer;
use crate::pod::namespace;
use crate::pod::state::HoldReason;
use crate::standby;
use crate::streams::live::{LiveContainer, Stdin};
use crate::streams::output::ContainerOutput;
use crate::streams::pipe::Taps;
use crate::succession::crash_tag;
use crate::volumes::layer;
use crate::volumes::populate::{DeferredTokens, Part};
use euston_client::{EventRecorder, EventType, reference};
use euston_network::traffic::Workload;
use euston_runtime::disk::on_disk;
use euston_runtime::{Role, StandbyNeeds};
use euston_sandbox::{Input, LazyPopulator, Permission};
use euston_shares::Tenant;
use euston_telemetry::Source;
use k8s_openapi::api::core::v1::Pod;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Instant;
use tokio_util::sync::CancellationToken;

/// The container to start.
pub(crate) struct ContainerStart<'a> {
    pub(crate) uid: &'a Arc<str>,
    pub(crate) pod: &'a Arc<BoundPod>,
    pub(crate) desired: &'a DesiredContainer,
    /// The pod's directory.
    pub(crate) dir: &'a Path,
    pub(crate) ip: IpAddr,
    /// The number of its earlier starts.
    pub(crate) attempt: i32,
    /// Also after a start that a restart of the node interrupted, which `attempt` may not count.
    pub(crate) has_run: bool,
    /// It ran in the node's previous process until a moment ago.
    pub(crate) is_returning: bool,
}

/// A container that runs.
pub(crate) struct Running {
    pub(crate) live: LiveContainer,
    pub(crate) log: Arc<LogWriter>,
    /// Commands and resident servers only: other containers do not end by themselves.
    pub(crate) termination_message: Option<TerminationMessage>,
    /// It is being stopped because the capability policy changed.
    pub(crate) revoked: bool,
    /// What a warm standby of it would need from the pod.
    pub(super) standby_needs: StandbyNeeds,
    /// Its image, if a warm standby would run that in a new container.
    pub(super) standby_image: Option<Arc<PreparedImage>>,
}

impl Running {
    /// Frees its ports and kills it now. The result closes its log.
    pub(crate) fn discard(self) -> impl Future<Output = ()> {
        self.live.application.close_ports();
        self.live.application.kill();
        async move { self.log.close(LOG_CLOSE).await }
    }
}

impl Launcher {
    /// Starts a container. Also returns the ID of its image.
    pub(crate) async fn start_container(
        &self,
        start: ContainerStart<'_>,
    ) -> Result<(Running, String), StartFailure> {
        let (since, desired) = (Instant::now(), start.desired);
        if let Some(why) = &desired.unsupported {
            let name = &desired.name;
            return Err(config_error(format!(
                "the container {name:?} cannot be started: {why}"
            )));
        }
        let pod = start.pod;
        let tag = crash_tag(&pod.metadata, pod.shared_metadata(), pod.spec());
        if let Some(until) = self.succession.held_until(tag) {
            let message = format!(
                "held back until {until:.0}, because this workload's code was running in repeated crashes of the node's process"
            );
            return Err((HoldReason::NodeCrash, message));
        }
        let image = super::image::prepare(self, &start, since).await?;
        let populator = self
            .provide_tokens(&start, &image)
            .await
            .map_err(config_error)?;
        // Take the permit only now, so that a slow registry or API server does not block other starts.
        let tenant = Tenant::namespace(pod.metadata.namespace.as_deref().unwrap_or_default());
        let _permit = self.starts.acquire(&tenant, 1).await;
        // Boxed, to keep the futures of thousands of waiting containers small.
        Box::pin(self.start_prepared(&start, image, populator, since)).await
    }

    /// Writes the pod's token volumes if the container can read them. For a server that can start without them, returns
    /// what writes them on first use instead.
    async fn provide_tokens(
        &self,
        start: &ContainerStart<'_>,
        image: &PreparedImage,
    ) -> Result<Option<Arc<dyn LazyPopulator>>, String> {
        let ContainerStart {
            uid,
            pod,
            desired,
            ip,
            ..
        } = *start;
        if !image.opens_files() || !self.volumes.track(uid, pod, ip, Part::Tokens, false) {
            return Ok(None);
        }
        if !image.application.runs_at_start()
            && setup::starts_without_tokens(pod.spec(), &desired.name)
        {
            return Ok(Some(Arc::new(DeferredTokens::new(&self.volumes, uid))));
        }
        let key = (uid.clone(), Part::Tokens);
        Box::pin(self.volumes.ensure_written(&key)).await?;
        Ok(None)
    }

    async fn start_prepared(
        &self,
        start: &ContainerStart<'_>,
        mut image: PreparedImage,
        populator: Option<Arc<dyn LazyPopulator>>,
        since: Instant,
    ) -> Result<(Running, String), StartFailure> {
        let ContainerStart {
            desired,
            dir,
            ip,
            attempt,
            has_run,
            ..
        } = *start;
        // Decode the pod only now: thousands may be waiting, and a whole pod takes about 18 KiB.
        let (pod, spec) = (&start.pod.whole(), start.pod.spec());
        let is_attached =
            super::attached::check(pod, &desired.name, image.application.is_command(), has_run)
                .map_err(config_error)?;
        let setup = setup::container(self, pod, &desired.name, dir, ip, since, &image).await;
        let mut setup = setup.map_err(config_error)?;
        if let Some(populator) = &populator {
            setup::fill_later(&mut setup.mounted.mounts, spec, dir, populator);
        }
        let own_dir = dir.join(&desired.name);
        let predecessor = self.succession.running_predecessor();
        remove_earlier_attempts(&own_dir, attempt, predecessor).await;
        let mounts = setup
            .take_mounts(self, pod, ip, &image, &own_dir, attempt)
            .await;
        let mut mounts = mounts.map_err(config_error)?;
        let given = mounts.len();
        let termination_message = image.application.runs_at_start().then(|| {
            let mounts = image.opens_files().then_some(&mut mounts);
            TerminationMessage::prepare(&setup.container, mounts, &own_dir, attempt)
        });
        let termination_message = termination_message.transpose().map_err(config_error)?;
        for added in &mut mounts[given..] {
            added.host.set_space(Some(setup.space.clone()));
        }
        let log = self.open_log(pod, &desired.name, own_dir, attempt);
        log.limit_to(setup.space.clone());
        let (stdin, input, taps) = open_stdin(setup.stdin, setup.tty);
        let (mounts, tty): (Arc<[_]>, _) = (mounts.into(), setup.tty);
        let permit = self.heartbeat.permit(start.uid);
        let output = Arc::new(ContainerOutput {
            log: log.clone(),
            taps: taps.clone(),
            tty,
        });
        let (taps, output) = match is_attached.then(|| Taps::exclusive(tty)) {
            Some((taps, pipe)) => (taps, Arc::new(pipe) as Arc<dyn euston_sandbox::Output>),
            None => (
                taps,
                (self.recent_logs).record_pod(&pod.metadata, &desired.name, output) as _,
            ),
        };
        let connections = Connections {
            role: Role::Pod {
                ports: desired.ports.to_vec(),
                on_no_memory: Box::new(no_memory_event(&self.events, start.pod, &desired.name)),
            },
            ip,
            mounts: mounts.clone(),
            input,
            output,
            settings: setup.take_settings(&self.configs, pod, &image),
            permission: permit.map(|permit| permit as Arc<dyn Permission>),
        };
        let application = self.run(pod, desired, &image, setup, connections).await?;
        let programs = image.launch.as_ref().map(|launch| launch.programs.clone());
        let program_needs = image.application.standby_needs(application.is_replicated());
        let standby_needs = standby::needs(spec, program_needs);
        let id = std::mem::take(&mut image.id);
        let running = Running {
            live: LiveContainer {
                application,
                programs,
                taps,
                stdin,
                mounts,
                tty,
            },
            log,
            termination_message,
            revoked: false,
            standby_needs,
            standby_image: (standby_needs == StandbyNeeds::Grant).then(|| Arc::new(image)),
        };
        Ok((running, id))
    }

    /// Opens the log of one start. It begins with the output of the ReplicaSet's warm standby, if there was one.
    fn open_log(&self, pod: &Pod, container: &str, dir: PathBuf, attempt: i32) -> Arc<LogWriter> {
        let (log, meta) = (self.log_disk.open(dir, attempt), &pod.metadata);
        if euston_telemetry::exports_logs() {
            let workload = Workload::of_pod(meta);
            let [_, kind, name] = workload.parts();
            let source = Source::node(&self.config.node_name)
                .pod(
                    namespace(pod),
                    meta.name.as_deref().unwrap_or_default(),
                    (kind, name),
                )
                .with("k8s.pod.uid", meta.uid.as_deref().unwrap_or_default())
                .with("k8s.container.name", container);
            log.export_as(source);
        }
        if let Some(set) = standby::replica_set(namespace(pod), meta) {
            self.standby_logs.hand_over(&set, &log);
        }
        log
    }
}

/// Removes the logs from before the previous start, and the roots that a killed agent has left. A `predecessor` uses the
/// root of the previous start until it exits.
async fn remove_earlier_attempts(dir: &Path, attempt: i32, predecessor: Option<CancellationToken>) {
    if attempt > 1 {
        let dir = dir.to_owned();
        // A failure only leaves old logs on disk.
        let _ = on_disk(move || logs::forget_before(&dir, attempt - 1)).await;
    }
    layer::remove(dir, attempt).await;
    match predecessor {
        _ if attempt == 0 => {}
        None => layer::remove(dir, attempt - 1).await,
        Some(exited) => {
            let dir = dir.to_owned();
            tokio::spawn(async move {
                exited.cancelled().await;
                layer::remove(&dir, attempt - 1).await;
            });
        }
    }
}

/// Both ends of a container's standard input, and its attached clients. `stdin_once` is `None` if it has no input.
fn open_stdin(stdin_once: Option<bool>, tty: bool) -> (Option<Arc<Stdin>>, Input, Taps) {
    match stdin_once {
        Some(once) => {
            let (stdin, input) = Stdin::open(once, tty);
            (Some(stdin), input, Taps::awaited())
        }
        None => (None, Input::default(), Taps::default()),
    }
}

/// Records that a request was rejected. The recorder folds repeated events into one.
fn no_memory_event(events: &EventRecorder, pod: &BoundPod, container: &str) -> impl Fn() + use<> {
    let (events, about, container) = (events.clone(), reference(pod), container.to_owned());
    move || {
        let message = format!(
            "A request to container {container:?} got 503 because concurrent requests use its whole memory limit. Raise the limit or add replicas."
        );
        events.event(&about, EventType::Warning, "InsufficientMemory", message);
    }
}
