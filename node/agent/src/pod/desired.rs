//! A pod's desired state: its spec, parsed once per version, with unsupported features identified.

use super::handlers::Handlers;
use super::probe::{ProbeKind, ProbeSpec};
use super::resources::Resources;
use super::restart::{Next, Restart, RestartRules};
use k8s_openapi::api::core::v1 as core;
use std::time::Duration;

/// The port of an HTTP container that names none.
pub(crate) const DEFAULT_PORT: u16 = 80;
/// The name of a port that a resident program opens itself.
pub const OWN_SOCKET: &str = "own-socket";
/// The API's default for `terminationGracePeriodSeconds`.
const GRACE: Duration = Duration::from_secs(30);

/// A pod's desired state.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct DesiredState {
    /// Init containers first, in order, then the main ones, then ephemeral ones. A later version
    /// of the spec only adds to the end.
    pub(crate) containers: Vec<DesiredContainer>,
    pub(crate) active_deadline: Option<Duration>,
    /// The default grace period of its containers.
    pub(crate) grace: Duration,
}

/// A container's role in its pod.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    /// Runs to completion before what comes after it.
    Init,
    /// An init container that restarts: it runs beside the others.
    Sidecar,
    Main,
    /// Added to a running pod for debugging; the pod does not depend on it.
    Ephemeral,
}

/// When an image is pulled from its registry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PullPolicy {
    Always,
    IfNotPresent,
    Never,
}

impl PullPolicy {
    /// Parses the API's value.
    pub(crate) fn parse(text: Option<&str>) -> Self {
        match text {
            Some("Always") => Self::Always,
            Some("Never") => Self::Never,
            _ => Self::IfNotPresent,
        }
    }
}

/// A container's desired state.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct DesiredContainer {
    pub(crate) name: String,
    pub(crate) image: String,
    pub(crate) role: Role,
    pub(crate) restart: RestartRules,
    pub(crate) pull: PullPolicy,
    /// The manifest selects the command of an image that is also an HTTP server.
    pub(crate) chosen: bool,
    /// Its ports if it is an HTTP server; the first is the primary one.
    pub(crate) ports: Box<[u16]>,
    /// Its spec has a TCP port, so `ports` is not the default.
    pub(crate) declares_ports: bool,
    /// One of its ports has the name [`OWN_SOCKET`].
    pub(crate) has_own_socket: bool,
    pub(crate) handlers: Handlers,
    pub(crate) resources: Resources,
    /// Why this node cannot run the container, if so. It is then not started.
    pub(crate) unsupported: Option<String>,
}

impl DesiredState {
    pub(crate) fn of(spec: &core::PodSpec) -> Self {
        let pod_restart = Restart::parse(spec.restart_policy.as_deref());
        let inits = spec.init_containers.iter().flatten().map(|container| {
            match container.restart_policy.as_deref() {
                Some("Always") => DesiredContainer::of(container, Role::Sidecar, Restart::Always),
                Some(own) => DesiredContainer::of(container, Role::Init, Restart::parse(Some(own))),
                // Init containers must complete even if the pod's policy is `Always`.
                None if pod_restart == Restart::Always => {
                    DesiredContainer::of(container, Role::Init, Restart::OnFailure)
                }
                None => DesiredContainer::of(container, Role::Init, pod_restart),
            }
        });
        let mains = spec.containers.iter().map(|container| {
            let own = container.restart_policy.as_deref();
            let restart = own.map_or(pod_restart, |own| Restart::parse(Some(own)));
            DesiredContainer::of(container, Role::Main, restart)
        });
        let ephemerals = spec.ephemeral_containers.iter().flatten().map(|added| {
            DesiredContainer::of(&as_container(added), Role::Ephemeral, Restart::Never)
        });
        let seconds = |value: Option<i64>| {
            let seconds = value.and_then(|seconds| u64::try_from(seconds).ok());
            seconds.map(Duration::from_secs)
        };
        Self {
            containers: inits.chain(mains).chain(ephemerals).collect(),
            active_deadline: seconds(spec.active_deadline_seconds),
            grace: seconds(spec.termination_grace_period_seconds).unwrap_or(GRACE),
        }
    }
}

/// The ports for TCP that a container names, each once.
fn tcp_ports(container: &core::Container) -> Vec<u16> {
    let mut ports = Vec::new();
    for port in container.ports.iter().flatten() {
        let number = u16::try_from(port.container_port).ok();
        if let Some(number) = number.filter(|number| !ports.contains(number))
            && port.protocol.as_deref().unwrap_or("TCP") == "TCP"
        {
            ports.push(number);
        }
    }
    ports
}

impl DesiredContainer {
    fn of(container: &core::Container, role: Role, restart: Restart) -> Self {
        let (handlers, unsupported) = match Handlers::of(container) {
            Ok(handlers) => (handlers, None),
            Err(why) => (Handlers::default(), Some(why)),
        };
        let mut ports = tcp_ports(container);
        let declares_ports = !ports.is_empty();
        ports.extend((!declares_ports).then_some(DEFAULT_PORT));
        let mut declared = container.ports.iter().flatten();
        Self {
            name: container.name.clone(),
            role,
            restart: RestartRules::new(restart, container.restart_policy_rules.as_ref()),
            pull: PullPolicy::parse(container.image_pull_policy.as_deref()),
            chosen: container.command.is_some() || container.args.is_some(),
            ports: ports.into(),
            declares_ports,
            has_own_socket: declared.any(|port| port.name.as_deref() == Some(OWN_SOCKET)),
            image: container.image.clone().unwrap_or_default(),
            handlers,
            resources: Resources::of(container),
            unsupported,
        }
    }

    /// Whether it is started again after this exit code.
    pub(crate) fn again(&self, exit_code: i32) -> bool {
        self.restart.after(exit_code) != Next::Rest
    }

    pub(crate) fn probe(&self, kind: ProbeKind) -> Option<&ProbeSpec> {
        match kind {
            ProbeKind::Startup => self.handlers.startup.as_ref(),
            ProbeKind::Liveness => self.handlers.liveness.as_ref(),
            ProbeKind::Readiness => self.handlers.readiness.as_ref(),
        }
    }
}

/// An ephemeral container as an ordinary one: it has the same fields and one more.
pub(crate) fn as_container(added: &core::EphemeralContainer) -> core::Container {
    let added = added.clone();
    core::Container {
        args: added.args,
        command: added.command,
        env: added.env,
        env_from: added.env_from,
        image: added.image,
        image_pull_policy: added.image_pull_policy,
        name: added.name,
        security_context: added.security_context,
        stdin: added.stdin,
        stdin_once: added.stdin_once,
        termination_message_path: added.termination_message_path,
        termination_message_policy: added.termination_message_policy,
        tty: added.tty,
        volume_devices: added.volume_devices,
        volume_mounts: added.volume_mounts,
        working_dir: added.working_dir,
        // The API forbids ports, probes and resources on ephemeral containers.
        ..core::Container::default()
    }
}
