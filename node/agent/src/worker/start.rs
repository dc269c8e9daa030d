//! Starting one container: its image, what it is given, where it listens.

use super::last_words::LastWords;
use crate::disk::on_disk;
use crate::env::hosts;
use crate::host::adapters::{Listener, Pace, ToLog};
use crate::host::backends::{self, Backends};
use crate::host::keyvalue;
use crate::host::outbound::Outbound;
use crate::host::trust::Trust;
use crate::host::wasi_config::PodSettings;
use crate::logs::{self, writer::LogWriter};
use crate::network::warm_standby::{self, Needs};
use crate::node::Node;
use crate::pod::bound::BoundPod;
use crate::pod::desire::ContainerDesire;
use crate::pod::state::HoldReason;
use crate::remote::live::{Live, Stdin};
use crate::remote::pipe::Taps;
use crate::setup;
use crate::spin;
use crate::volumes::layer;
use crate::volumes::populate::{Awaited, Part};
use euston_client::{EventType, reference};
use euston_interfaces::{Provider, uses};
use euston_network::Caller;
use euston_sandbox::{ContainerSpec, Entry, Filler, Input, Permission, Queue};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;

/// Requests that one HTTP container works on at a time; four times as many may wait.
const REQUESTS_MAX: usize = 256;
/// Where a pod sets its own bound, so many more may wait for each request that it works on, as in Knative; and at least so
/// many, as every node of a large cluster may send one.
const QUEUED_PER_PLACE: usize = 10;
const QUEUED_MIN: usize = 100;

/// A container that runs.
pub(super) struct Running {
    pub(super) live: Live,
    pub(super) listener: Option<(Box<[u16]>, Arc<Listener>)>,
    pub(super) log: Arc<LogWriter>,
    /// What of the pod it would need to go on answering without it.
    pub(super) needs: Needs,
    /// Commands only: an HTTP container does not end by itself.
    pub(super) last_words: Option<LastWords>,
    /// It may look at its files.
    pub(super) opens_files: bool,
}

/// What the container waits for now, and the sentence about it.
pub(super) type Failed = (HoldReason, String);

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
    let ready = super::program::prepare(node, bound, desired, dir, ip, since).await?;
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
    let mut filler: Option<Arc<dyn Filler>> = None;
    if opens_files
        && node
            .volume_manager
            .keep(node, uid, bound, ip, Part::Tokens, false)
    {
        if entry == Entry::Http && setup::starts_without_tokens(bound.spec(), &desired.name) {
            filler = Some(Arc::new(Awaited::new(node, uid)));
        } else {
            let which = (uid.clone(), Part::Tokens);
            // Boxed, here and below: thousands that wait for an image or their turn must not hold room for all that is to come.
            let there = Box::pin(node.volume_manager.there(node, &which));
            there.await.map_err(config)?;
        }
    }
    // After all that: a slow registry or API server must not keep others from starting. The semaphore is never closed.
    let permit = node
        .starts
        .acquire()
        .await
        .map_err(|e| (HoldReason::Create, e.to_string()))?;
    // Only now: thousands may be waiting, and a whole pod is some 18 KiB.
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
        // Old logs cost disk only; a failed task costs nothing else.
        let _ = on_disk(move || logs::forget_before(&old, attempt - 1)).await;
    }
    // An agent that was killed has left these.
    for old in (attempt - 1).max(0)..=attempt {
        layer::remove(&log_dir, old).await;
    }
    let hosts = hosts::of_pod(pod, ip);
    let mut root = None;
    if opens_files {
        let base = layer::Base {
            hosts: hosts.clone(),
            image: ready.files(),
            work_dir: built.work_dir.clone(),
        };
        root = layer::root(&log_dir, attempt, &built.container, &mut built.seen, base);
        if let Some(root) = root.as_ref().filter(|_| entry == Entry::Command) {
            layer::make_now(root).await.map_err(config)?;
        }
    }
    // The root is the first one: programs begin there.
    let mut mounts = Vec::from_iter(root);
    mounts.append(&mut built.seen.mounts);
    mounts.append(&mut built.seen.files);
    let mut last_words = None;
    if entry == Entry::Command {
        let mounts = opens_files.then_some(&mut mounts);
        let words = LastWords::prepare(&built.container, mounts, &log_dir, attempt);
        last_words = Some(words.map_err(config)?);
    }
    let log = node.disk.open(log_dir, attempt);
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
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
    let imports = &ready.image.info().imports;
    let needs = pod
        .spec
        .as_ref()
        .filter(|_| !is_spin)
        .map_or(Needs::Pod, |spec| warm_standby::needs(spec, imports));
    // Watched only for a guest that reads them. A Spin component reads its variables instead.
    let sources = if !is_spin && uses(imports, Provider::Config) {
        built.settings
    } else {
        Vec::new()
    };
    let settings = Arc::new(PodSettings::new(&node.configs, namespace, sources));
    let output = Arc::new(ToLog {
        log: log.clone(),
        taps: taps.clone(),
        tty: built.tty,
    });
    let key_value = (is_spin || uses(imports, Provider::KeyValue))
        .then(|| keyvalue::of_pod(node, pod, output.clone()));
    let pass = node.heartbeat.pass(uid);
    let trust = Trust::new(&node.net, mounts.clone(), &built.env.own, output.clone());
    let network = Arc::new(Outbound {
        net: node.net.clone(),
        caller: Caller {
            namespace: namespace.into(),
            ip,
            hosts,
        },
        pass: pass.clone(),
        trust: trust.clone(),
    });
    let limits = built.request_limits;
    let spec = ContainerSpec {
        image: ready.image,
        entry,
        args: built.args,
        env: built.env.own,
        shared_env: built.env.links,
        work_dir: built.work_dir,
        mounts: if opens_files {
            mounts.clone()
        } else {
            Arc::default()
        },
        memory_limit_bytes: desired.resources.memory_limit(),
        cpu_request_millis: desired.resources.cpu_request(),
        cpu_limit_millis: desired.resources.cpu_limit(),
        max_concurrent_requests: limits.at_once.unwrap_or(REQUESTS_MAX),
        // Nodes keep more requests than that to themselves. What others send waits here as long as it may.
        queue: limits.at_once.map(|at_once| Queue {
            length: at_once.saturating_mul(QUEUED_PER_PLACE).max(QUEUED_MIN),
            patience: limits.timeout,
        }),
        reuse: built.reuse,
        request_timeout: limits.timeout,
        response_bytes_max: limits.response_bytes_max,
        input,
        output,
        network: network.clone(),
        sockets: network,
        settings,
        key_value,
        permission: pass.clone().map(|pass| pass as Arc<dyn Permission>),
    };
    let create = |message: String| (HoldReason::Create, message);
    let backends = Backends {
        pod,
        mounts: &mounts,
        trust: &trust,
    };
    let (container, application) = match &ready.spin {
        Some(image) => {
            let started = Box::pin(spin::start(&node.runtime, image, spec, &backends)).await;
            let (container, application) = started.map_err(|error| config(error.to_string()))?;
            (container, Some(application))
        }
        None => {
            let extensions = backends.standalone(&spec).map_err(config)?;
            let started = Box::pin(node.runtime.start_with(spec, extensions)).await;
            (started.map_err(|error| create(error.to_string()))?, None)
        }
    };
    let mut listener = None;
    if entry == Entry::Http {
        let pace = Pace {
            start: limits.start,
            silence: limits.silence,
        };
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
                return Err(create(error.to_string()));
            }
        }
        listener = Some((ports, door));
    }
    drop(permit);
    let running = Running {
        live: Live {
            programs: ready.launch.map(|launch| launch.programs),
            container,
            taps,
            stdin,
            mounts,
            tty: built.tty,
        },
        listener,
        log,
        needs,
        last_words,
        opens_files,
    };
    Ok((running, ready.id))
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
