//! Starts one container: its image, configuration and listeners.

use super::launch::{Connections, Failed, Launched, Launcher};
use super::termination_message::TerminationMessage;
use crate::capabilities::Confinement;
use crate::disk::on_disk;
use crate::host::adapters::{Listener, ToLog};
use crate::host::backends;
use crate::images::Ready;
use crate::logs::{self, writer::LogWriter};
use crate::network::warm_standby::{self, Needs};
use crate::node::Node;
use crate::pod::bound::BoundPod;
use crate::pod::desire::ContainerDesire;
use crate::pod::state::HoldReason;
use crate::remote::live::{Live, Stdin};
use crate::remote::pipe::Taps;
use crate::setup;
use crate::volumes::layer;
use crate::volumes::populate::{Awaited, Part};
use euston_client::{EventType, reference};
use euston_network::traffic::Workload;
use euston_sandbox::{Entry, Input, LazyPopulator};
use euston_telemetry::Source;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;

/// A container that runs.
pub(super) struct Running {
    pub(super) live: Live,
    pub(super) listener: Option<(Box<[u16]>, Arc<Listener>)>,
    pub(super) log: Arc<LogWriter>,
    /// What a warm standby of it would need from the pod.
    pub(super) needs: Needs,
    /// Its program, if a warm standby would run that in a new container.
    pub(super) ready: Option<Arc<Ready>>,
    /// Commands only: an HTTP container does not end by itself.
    pub(super) last_words: Option<TerminationMessage>,
    /// Its program can open files.
    pub(super) opens_files: bool,
    pub(super) confinement: Arc<Confinement>,
    /// It is being stopped because the capability policy changed.
    pub(super) revoked: bool,
}

/// Starts it, as its `attempt`th start.
pub(super) async fn start_container(
    node: &Arc<Node>,
    uid: &Arc<str>,
    bound: &Arc<BoundPod>,
    desired: &ContainerDesire,
    dir: &std::path::Path,
    ip: IpAddr,
    attempt: i32,
) -> Result<(Running, String), Failed> {
    let since = Instant::now();
    if let Some(why) = &desired.unsupported {
        return Err((
            HoldReason::Config,
            format!("the container {:?} cannot be started: {why}", desired.name),
        ));
    }
    let mut ready = super::program::prepare(node, bound, desired, dir, ip, since).await?;
    let is_spin = ready.spin.is_some();
    let opens_files =
        is_spin || ready.opens_files() || backends::store_files(&ready.image.info().imports);
    let config = |message: String| (HoldReason::Config, message);
    let entries = ready.image.entries();
    let entry = if is_spin || (entries.http && !(desired.chosen && entries.command)) {
        Entry::Http
    } else {
        Entry::Command
    };
    let mut filler: Option<Arc<dyn LazyPopulator>> = None;
    if opens_files
        && node
            .volume_manager
            .keep(node, uid, bound, ip, Part::Tokens, false)
    {
        if entry == Entry::Http && setup::starts_without_tokens(bound.spec(), &desired.name) {
            filler = Some(Arc::new(Awaited::new(node, uid)));
        } else {
            let which = (uid.clone(), Part::Tokens);
            // Boxed, here and below, to keep the futures of thousands of waiting containers small.
            let there = Box::pin(node.volume_manager.there(node, &which));
            there.await.map_err(config)?;
        }
    }
    // Take the permit only now, so that a slow registry or API server does not block other starts.
    // The semaphore is never closed.
    let permit = node
        .starts
        .acquire()
        .await
        .map_err(|e| (HoldReason::Create, e.to_string()))?;
    // Decode the pod only now: thousands may be waiting, and a whole pod takes about 18 KiB.
    let pod = &bound.whole();
    let built = setup::container(node, pod, &desired.name, dir, ip, since, opens_files);
    let mut built = Box::pin(built).await.map_err(config)?;
    if let Some(launch) = &ready.launch {
        built.apply(launch);
    }
    if let Some(filler) = &filler {
        setup::fill_later(&mut built.seen.mounts, bound.spec(), dir, filler);
    }
    let log_dir = dir.join(&desired.name);
    if attempt > 1 {
        let old = log_dir.clone();
        // A failure only leaves old logs on disk.
        let _ = on_disk(move || logs::forget_before(&old, attempt - 1)).await;
    }
    // An agent that was killed has left these.
    for old in (attempt - 1).max(0)..=attempt {
        layer::remove(&log_dir, old).await;
    }
    let launcher = Launcher {
        node,
        pod,
        desired,
        ready: &ready,
        entry,
        ip,
        opens_files,
    };
    let mut mounts = launcher
        .mounts(&mut built, &log_dir, attempt)
        .await
        .map_err(config)?;
    let mut last_words = None;
    if entry == Entry::Command {
        let mounts = opens_files.then_some(&mut mounts);
        let words = TerminationMessage::prepare(&built.container, mounts, &log_dir, attempt);
        last_words = Some(words.map_err(config)?);
    }
    let log = node.disk.open(log_dir, attempt);
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    if euston_telemetry::exports_logs() {
        let (meta, workload) = (&pod.metadata, Workload::of_pod(&pod.metadata));
        let [_, kind, name] = workload.parts();
        let source = Source::node(&node.config.node_name)
            .pod(
                namespace,
                meta.name.as_deref().unwrap_or_default(),
                (kind, name),
            )
            .with("k8s.pod.uid", meta.uid.as_deref().unwrap_or_default())
            .with("k8s.container.name", &desired.name);
        log.export_as(source);
    }
    if let Some(set) = warm_standby::replica_set(namespace, &pod.metadata) {
        node.standby_logs.hand_over(&set, &log);
    }
    let (stdin, input) = match built.stdin {
        Some(once) => {
            let (stdin, input) = Stdin::open(once, built.tty);
            (Some(stdin), input)
        }
        None => (None, Input::default()),
    };
    let taps = match stdin {
        Some(_) => Taps::awaited(),
        None => Taps::default(),
    };
    let mounts: Arc<[_]> = mounts.into();
    let needs = warm_standby::needs(bound.spec(), warm_standby::program_needs(&ready));
    let (tty, pass) = (built.tty, node.heartbeat.pass(uid));
    let connections = Connections {
        mounts: mounts.clone(),
        input,
        output: Arc::new(ToLog {
            log: log.clone(),
            taps: taps.clone(),
            tty,
        }),
        settings: launcher.settings(&mut built),
        pass: pass.clone(),
    };
    let Launched {
        container,
        application,
        pace,
    } = Box::pin(launcher.start(built, connections)).await?;
    let mut listener = None;
    if entry == Entry::Http {
        let extra = application
            .as_ref()
            .and_then(|application| application.port);
        let extra = extra.filter(|port| !desired.ports.contains(port));
        let ports: Box<[u16]> = desired.ports.iter().copied().chain(extra).collect();
        let door = Listener::new(container.clone(), pass, pace)
            .routing(application)
            .on_no_memory(no_memory_event(node, bound, &desired.name));
        let door = Arc::new(door);
        for (at, port) in ports.iter().enumerate() {
            if let Err(error) = node.net.listen(ip, *port, door.clone()) {
                let before = ports[..at].iter();
                before.for_each(|port| node.net.unlisten(ip, *port));
                container.kill();
                return Err((HoldReason::Create, error.to_string()));
            }
        }
        listener = Some((ports, door));
    }
    drop(permit);
    let id = std::mem::take(&mut ready.id);
    let running = Running {
        live: Live {
            programs: ready.launch.as_ref().map(|launch| launch.programs.clone()),
            container,
            taps,
            stdin,
            mounts,
            tty,
        },
        listener,
        log,
        needs,
        last_words,
        opens_files,
        confinement: ready.confinement.clone(),
        revoked: false,
        ready: (needs == Needs::Grant).then(|| Arc::new(ready)),
    };
    Ok((running, id))
}

/// Records that a request was rejected. The recorder folds repeated events into one.
fn no_memory_event(node: &Node, pod: &BoundPod, container: &str) -> impl Fn() + use<> {
    let (events, about, container) = (node.events.clone(), reference(pod), container.to_owned());
    move || {
        let message = format!(
            "A request to container {container:?} got 503 because concurrent requests use its whole memory limit. Raise the limit or add replicas."
        );
        events.event(&about, EventType::Warning, "InsufficientMemory", message);
    }
}
