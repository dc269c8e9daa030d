//! The last step of a start, for pods and warm standbys alike: the call of the runtime.

use super::settings::PodSettings;
use super::setup::ContainerSetup;
use super::{Launcher, StartFailure, config_error};
use crate::env::hosts;
use crate::images::PreparedImage;
use crate::pod::desired::DesiredContainer;
use crate::pod::state::HoldReason;
use crate::pod::{namespace, spec_of};
use crate::succession::crash_tag;
use euston_network::Caller;
use euston_runtime::{Application, ContainerConfig, Process, Role, StartError};
use euston_sandbox::{Input, Mount, Output, Permission};
use k8s_openapi::api::core::v1::Pod;
use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;

/// What a container is connected to.
pub(super) struct Connections {
    pub(super) role: Role,
    pub(super) ip: IpAddr,
    pub(super) mounts: Arc<[Mount]>,
    pub(super) input: Input,
    pub(super) output: Arc<dyn Output>,
    pub(super) settings: PodSettings,
    pub(super) permission: Option<Arc<dyn Permission>>,
}

impl Launcher {
    pub(super) async fn run(
        &self,
        pod: &Pod,
        desired: &DesiredContainer,
        image: &PreparedImage,
        setup: ContainerSetup,
        connections: Connections,
    ) -> Result<Application, StartFailure> {
        let is_supplied = |path: &str| {
            let mut mounts = setup.container.volume_mounts.iter().flatten();
            mounts.any(|mount| Path::new(path).starts_with(Path::new("/").join(&mount.mount_path)))
                || image.files().is_some_and(|files| files.contains(path))
        };
        let started = self.runtime.start(ContainerConfig {
            pod,
            name: &desired.name,
            image: &image.application,
            confinement: image.confinement.clone(),
            role: connections.role,
            caller: Caller {
                namespace: namespace(pod).into(),
                ip: connections.ip,
                hosts: hosts::of_pod(pod, connections.ip),
            },
            process: Process {
                args: setup.args,
                env: setup.env.own,
                shared_env: setup.env.links,
                settings: Arc::new(connections.settings),
            },
            work_dir: setup.work_dir,
            mounts: connections.mounts,
            is_supplied: &is_supplied,
            opens_files: image.opens_files(),
            resources: desired.resources.for_runtime(),
            limits: setup.limits,
            input: connections.input,
            output: connections.output,
            permission: connections.permission,
            activity_tag: crash_tag(&pod.metadata, &pod.metadata, spec_of(pod)),
        });
        started.await.map_err(|error| match error {
            StartError::Forbidden(why) => config_error(format!("image {} {why}", image.id)),
            StartError::Config(_) => config_error(error.to_string()),
            StartError::Sandbox(_) | StartError::Listen(_) => {
                (HoldReason::Create, error.to_string())
            }
        })
    }
}
