//! Connects a program to the node's files, network and stores, and starts it. Pods and warm standbys share this.

use crate::capabilities::deny;
use crate::env::hosts;
use crate::heartbeat::PodPass;
use crate::host::adapters::Pace;
use crate::host::backends::Backends;
use crate::host::keyvalue;
use crate::host::outbound::Outbound;
use crate::host::trust::Trust;
use crate::host::wasi_config::PodSettings;
use crate::images::Ready;
use crate::node::Node;
use crate::pod::desire::ContainerDesire;
use crate::pod::state::HoldReason;
use crate::setup::{self, Built};
use crate::spin::{self, Application};
use crate::volumes::layer;
use euston_interfaces::{Provider, uses};
use euston_network::Caller;
use euston_sandbox::{Container, ContainerSpec, Entry, Input, Mount, Output, Permission, Queue};
use k8s_openapi::api::core::v1::Pod;
use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;

/// Requests that one HTTP container works on at a time; four times as many may wait.
const REQUESTS_MAX: usize = 256;
/// With a pod's own concurrency limit, the queue holds this many requests per concurrent one, as in
/// Knative. It also has a minimum, because every node of a large cluster may send a request.
const QUEUED_PER_PLACE: usize = 10;
const QUEUED_MIN: usize = 100;

/// The container's waiting reason and message.
pub(super) type Failed = (HoldReason, String);

/// A container that is about to start.
pub(super) struct Launcher<'a> {
    pub(super) node: &'a Node,
    pub(super) pod: &'a Pod,
    pub(super) desired: &'a ContainerDesire,
    pub(super) ready: &'a Ready,
    pub(super) entry: Entry,
    pub(super) ip: IpAddr,
    pub(super) opens_files: bool,
}

/// What a container is connected to.
pub(super) struct Connections {
    pub(super) mounts: Arc<[Mount]>,
    pub(super) input: Input,
    pub(super) output: Arc<dyn Output>,
    pub(super) settings: PodSettings,
    pub(super) pass: Option<Arc<PodPass>>,
}

pub(super) struct Launched {
    pub(super) container: Container,
    pub(super) application: Option<Application>,
    pub(super) pace: Pace,
}

impl Launcher<'_> {
    /// Takes the mounts out of `built`, and puts a root below `dir` before them.
    pub(super) async fn mounts(
        &self,
        built: &mut Built,
        dir: &Path,
        attempt: i32,
    ) -> Result<Vec<Mount>, String> {
        let mut root = None;
        if self.opens_files {
            let base = layer::Base {
                hosts: hosts::of_pod(self.pod, self.ip),
                image: self.ready.files(),
                work_dir: built.work_dir.clone(),
            };
            root = layer::root(dir, attempt, &built.container, &mut built.seen, base);
        }
        if let Some(root) = root.as_ref().filter(|_| self.entry == Entry::Command) {
            layer::make_now(root).await?;
        }
        let mut mounts = Vec::from_iter(root);
        mounts.append(&mut built.seen.mounts);
        mounts.append(&mut built.seen.files);
        Ok(mounts)
    }

    /// Watches ConfigMaps only for a guest that reads them. A Spin component reads its variables instead.
    pub(super) fn settings(&self, built: &mut Built) -> PodSettings {
        let mut sources = std::mem::take(&mut built.settings);
        if self.ready.spin.is_some() || !uses(&self.ready.image.info().imports, Provider::Config) {
            sources.clear();
        }
        PodSettings::new(&self.node.configs, setup::namespace(self.pod), sources)
    }

    pub(super) async fn start(
        &self,
        built: Built,
        connections: Connections,
    ) -> Result<Launched, Failed> {
        let Connections {
            mounts,
            input,
            output,
            settings,
            pass,
        } = connections;
        let Self {
            node,
            pod,
            desired,
            ready,
            ..
        } = *self;
        let config = |message: String| (HoldReason::Config, message);
        // The policy may have changed while the container waited for its configuration.
        if let Some(why) = ready.confinement.violation() {
            return Err(config(format!("image {} {why}", ready.id)));
        }
        let denied = ready.confinement.denied();
        let key_value = (ready.spin.is_some()
            || uses(&ready.image.info().imports, Provider::KeyValue))
        .then(|| keyvalue::of_pod(node, pod, output.clone()));
        let trust = Trust::new(&node.net, mounts.clone(), &built.env.own, output.clone());
        let network = Arc::new(Outbound {
            net: node.net.clone(),
            caller: Caller {
                namespace: setup::namespace(pod).into(),
                ip: self.ip,
                hosts: hosts::of_pod(pod, self.ip),
            },
            pass: pass.clone(),
            trust: trust.clone(),
        });
        let limits = built.request_limits;
        let mut spec = ContainerSpec {
            image: ready.image.clone(),
            entry: self.entry,
            args: built.args,
            env: built.env.own,
            shared_env: built.env.links,
            work_dir: built.work_dir,
            mounts: if self.opens_files {
                mounts.clone()
            } else {
                Arc::default()
            },
            memory_limit_bytes: desired.resources.memory_limit(),
            cpu_request_millis: desired.resources.cpu_request(),
            cpu_limit_millis: desired.resources.cpu_limit(),
            max_concurrent_requests: limits.at_once.unwrap_or(REQUESTS_MAX),
            // Each node holds its excess requests itself. Those that several nodes send together
            // wait here for as long as they may.
            queue: limits.at_once.map(|at_once| Queue {
                length: at_once.saturating_mul(QUEUED_PER_PLACE).max(QUEUED_MIN),
                patience: limits.timeout,
            }),
            reuse: built.reuse,
            request_timeout: limits.timeout,
            response_bytes_max: limits.response_bytes_max,
            input,
            output,
            network: deny::http(denied, network.clone()),
            sockets: network,
            settings: Arc::new(settings),
            key_value,
            permission: pass.map(|pass| pass as Arc<dyn Permission>),
        };
        let create = |message: String| (HoldReason::Create, message);
        let backends = Backends {
            pod,
            mounts: &mounts,
            trust: &trust,
            confinement: &ready.confinement,
        };
        let (container, application) = match &ready.spin {
            Some(image) => {
                let started = Box::pin(spin::start(&node.runtime, image, spec, &backends)).await;
                let (container, application) =
                    started.map_err(|error| config(error.to_string()))?;
                (container, Some(application))
            }
            None => {
                let mut extensions = backends.standalone(&spec).map_err(config)?;
                deny::backends(denied, &mut spec, &mut extensions);
                let started = Box::pin(node.runtime.start_with(spec, extensions)).await;
                (started.map_err(|error| create(error.to_string()))?, None)
            }
        };
        let pace = Pace {
            start: limits.start,
            silence: limits.silence,
        };
        Ok(Launched {
            container,
            application,
            pace,
        })
    }
}
