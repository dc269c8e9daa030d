//! A pod's observed state on this node, and how events change it.

use super::Now;
use super::backoff::Backoff;
use super::desired::{DesiredContainer, DesiredState};
use super::probe::{ProbeKind, ProbeRun, ProbeSpec};
use super::resources::Resources;
use k8s_openapi::jiff::Timestamp;
use std::net::IpAddr;
use std::time::Duration;

/// The state of a pod.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Observed {
    pub(crate) started: Timestamp,
    pub(crate) ip: Option<IpAddr>,
    pub(crate) setup: Setup,
    pub(crate) containers: Vec<ContainerView>,
    pub(crate) ending: Option<Ending>,
    /// When this agent took the pod, and how long it had been active by then, for
    /// `activeDeadlineSeconds`.
    pub(crate) since: Duration,
    pub(crate) active_before: Duration,
    /// All containers are being restarted, because of one container's restart rule.
    pub(crate) is_restarting_all: bool,
    /// Its resources on this node are being released, or have been.
    pub(crate) releasing: bool,
    pub(crate) released: bool,
}

/// Address and volumes, which come before the first container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Setup {
    Needed,
    Running,
    Done,
    Failed { until: Duration, message: String },
}

/// A container of the pod.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct ContainerView {
    pub(crate) stage: Stage,
    pub(crate) restarts: i32,
    /// Whether one was ever started, so that the next start is a restart.
    pub(crate) ran: bool,
    /// Its next start repeats one that an agent restart interrupted, and does not count as a restart.
    pub(crate) repeats: bool,
    /// The previous termination.
    pub(crate) last: Option<Terminated>,
    pub(crate) image_id: Option<String>,
    pub(crate) container_id: Option<String>,
    /// The image and resources of its current or last start.
    pub(crate) begun: Option<AppliedSpec>,
    /// It is started again whatever its policy says, since its spec has changed.
    pub(crate) again: bool,
    pub(crate) crash: Backoff,
    pub(crate) attempts: Backoff,
}

/// The mutable parts of a container's spec, as currently applied.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct AppliedSpec {
    pub(crate) image: String,
    pub(crate) resources: Resources,
}

/// Where a container is in its life.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) enum Stage {
    /// Its turn has not come.
    #[default]
    Waiting,
    /// Its image, configuration and sandbox are being prepared.
    Starting,
    Running(Run),
    /// It is being stopped.
    Stopping(Run),
    Exited(Terminated),
    /// It waits before the next attempt.
    Held(Hold),
}

/// A container that runs.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Run {
    pub(crate) since: Now,
    pub(crate) startup: ProbeRun,
    pub(crate) liveness: ProbeRun,
    pub(crate) readiness: ProbeRun,
    /// Whether it has to pass a startup probe, or a readiness probe, at all.
    pub(crate) must_start: bool,
    pub(crate) must_be_ready: bool,
    /// An MQTT or Redis trigger has never been subscribed.
    pub(crate) awaits_subscription: bool,
    /// It is a server that has not listened yet.
    pub(crate) awaits_listener: bool,
    /// It is about to get the stop signal for a restart, and will then refuse requests.
    pub(crate) is_withdrawn: bool,
    /// A resize that is in progress or has failed.
    pub(crate) resize: Option<Resize>,
    /// It was killed while it was being stopped.
    pub(crate) killed: bool,
}

/// A change of a running container's resources.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Resize {
    Asked,
    Failed { until: Duration, message: String },
}

impl Run {
    fn new(desire: &DesiredContainer, now: Now) -> Self {
        let begin = |spec: &Option<ProbeSpec>| {
            spec.as_ref()
                .map(|spec| ProbeRun::begin(spec, now.mono, now.mono))
                .unwrap_or_default()
        };
        let handlers = &desire.handlers;
        Self {
            since: now,
            startup: begin(&handlers.startup),
            liveness: begin(&handlers.liveness),
            readiness: begin(&handlers.readiness),
            must_start: handlers.startup.is_some(),
            must_be_ready: handlers.readiness.is_some(),
            awaits_subscription: false,
            awaits_listener: false,
            is_withdrawn: false,
            resize: None,
            killed: false,
        }
    }

    /// Records that it listens. Probes that failed before are due now.
    pub(crate) fn listens(&mut self, now: Duration) {
        self.awaits_listener = false;
        self.startup.retry(now);
        self.readiness.retry(now);
    }

    pub(crate) fn started(&self) -> bool {
        !self.must_start || self.startup.verdict() == Some(true)
    }

    pub(crate) fn ready(&self) -> bool {
        self.started()
            && !self.awaits_subscription
            && !self.awaits_listener
            && !self.is_withdrawn
            && (!self.must_be_ready || self.readiness.verdict() == Some(true))
    }

    pub(crate) fn probe(&self, kind: ProbeKind) -> &ProbeRun {
        match kind {
            ProbeKind::Startup => &self.startup,
            ProbeKind::Liveness => &self.liveness,
            ProbeKind::Readiness => &self.readiness,
        }
    }

    pub(crate) fn probe_mut(&mut self, kind: ProbeKind) -> &mut ProbeRun {
        match kind {
            ProbeKind::Startup => &mut self.startup,
            ProbeKind::Liveness => &mut self.liveness,
            ProbeKind::Readiness => &mut self.readiness,
        }
    }
}

/// A container that ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Terminated {
    pub(crate) exit_code: i32,
    pub(crate) reason: String,
    pub(crate) message: Option<String>,
    pub(crate) started: Option<Timestamp>,
    pub(crate) finished: Option<Timestamp>,
    pub(crate) container_id: Option<String>,
    /// How long it ran.
    pub(crate) ran: Duration,
}

/// A container in back-off.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Hold {
    pub(crate) since: Duration,
    pub(crate) until: Duration,
    pub(crate) why: HoldReason,
    pub(crate) message: String,
    /// The termination before the one that caused this back-off.
    pub(crate) before: Option<Terminated>,
}

/// Why a container waits, in the words that `kubectl get pods` shows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum HoldReason {
    /// It exited too often.
    Crash,
    /// Pulling its image failed.
    ImagePull,
    /// The image name is invalid.
    InvalidImageName,
    /// The policy is Never, and the image is not here.
    ImageNeverPull,
    /// The image cannot run: it is not Wasm, or has unsupported imports.
    ImageInspect,
    /// Its configuration cannot be built.
    Config,
    /// The sandbox cannot be made.
    Create,
    /// Its code was running in repeated crashes of the node's process.
    NodeCrash,
}

/// How long a failed pull or a termination is reported before the state changes to waiting. Clients
/// watch for a container's termination and ignore a waiting one. The kubelet shows it until its
/// next sync of the pod.
const SHOWN: Duration = Duration::from_secs(2);

impl Hold {
    pub(crate) fn reason(&self, now: Duration) -> &'static str {
        match self.why {
            HoldReason::Crash => "CrashLoopBackOff",
            HoldReason::ImagePull if now < self.since + SHOWN => "ErrImagePull",
            HoldReason::ImagePull => "ImagePullBackOff",
            HoldReason::InvalidImageName => "InvalidImageName",
            HoldReason::ImageNeverPull => "ErrImageNeverPull",
            HoldReason::ImageInspect => "ImageInspectError",
            HoldReason::Config => "CreateContainerConfigError",
            HoldReason::Create => "CreateContainerError",
            HoldReason::NodeCrash => "NodeCrashBackOff",
        }
    }

    /// The time of the next action or status change.
    pub(crate) fn next(&self, now: Duration) -> Duration {
        let shown = self.since + SHOWN;
        let changes = matches!(self.why, HoldReason::ImagePull | HoldReason::Crash);
        if changes && now < shown {
            shown.min(self.until)
        } else {
            self.until
        }
    }

    /// Whether the container is still shown as ended.
    pub(crate) fn shows_end(&self, now: Duration) -> bool {
        self.why == HoldReason::Crash && now < self.since + SHOWN
    }
}

/// The state of a terminating pod.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Ending {
    pub(crate) cause: EndCause,
    pub(crate) since: Duration,
    pub(crate) grace: Duration,
    pub(crate) withdrawal: Withdrawal,
}

/// Why a pod is terminated before its containers finish.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum EndCause {
    /// It was deleted.
    Deleted,
    /// It is over its `activeDeadlineSeconds`.
    Deadline,
    /// The node is under resource pressure. The message names the resource and the pod's usage.
    Evicted(String),
    /// The node rejects a pod that bypassed the scheduler, with this reason and message.
    Rejected(&'static str, String),
    /// The node shuts down.
    Shutdown,
}

/// The progress of removing the pod from its Services. It keeps serving until that is done.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Withdrawal {
    Needed,
    Running,
    Done,
}

/// An event that changes a pod's state.
#[derive(Debug)]
pub(crate) enum LifecycleEvent {
    SetUp {
        ip: IpAddr,
    },
    SetupFailed {
        message: String,
    },
    Started {
        index: usize,
        image_id: String,
        container_id: String,
    },
    StartFailed {
        index: usize,
        why: HoldReason,
        message: String,
    },
    Exited {
        index: usize,
        exit_code: i32,
        reason: String,
        message: Option<String>,
    },
    Probed {
        index: usize,
        kind: ProbeKind,
        /// `None` if the probe could not run.
        ok: Option<bool>,
        seed: u32,
    },
    /// The result of applying these resources to a container.
    Resized {
        index: usize,
        resources: Resources,
        outcome: Result<(), String>,
    },
    Withdrawn,
    Released,
}

impl Observed {
    /// A pod that has never run here.
    pub(crate) fn new(desire: &DesiredState, now: Now) -> Self {
        Self {
            started: now.wall,
            ip: None,
            setup: Setup::Needed,
            containers: vec![ContainerView::default(); desire.containers.len()],
            ending: None,
            since: now.mono,
            active_before: Duration::ZERO,
            is_restarting_all: false,
            releasing: false,
            released: false,
        }
    }

    /// Starts termination, or shortens it. A grace period never grows.
    pub(crate) fn end(&mut self, cause: EndCause, grace: Duration, now: Now) {
        match &mut self.ending {
            Some(ending) => {
                let left = (ending.since + ending.grace).min(now.mono + grace);
                // Keep the first cause.
                ending.grace = left.saturating_sub(ending.since);
            }
            None => {
                self.ending = Some(Ending {
                    cause,
                    since: now.mono,
                    grace,
                    withdrawal: Withdrawal::Needed,
                });
            }
        }
    }

    /// Applies an event.
    pub(crate) fn apply(&mut self, desire: &DesiredState, news: LifecycleEvent, now: Now) {
        match news {
            LifecycleEvent::SetUp { ip } => {
                self.ip = Some(ip);
                self.setup = Setup::Done;
            }
            LifecycleEvent::SetupFailed { message } => {
                self.setup = Setup::Failed {
                    until: now.mono + SETUP_RETRY,
                    message,
                };
            }
            LifecycleEvent::Withdrawn => {
                if let Some(ending) = &mut self.ending {
                    ending.withdrawal = Withdrawal::Done;
                }
            }
            LifecycleEvent::Released => self.released = true,
            LifecycleEvent::Started {
                index,
                image_id,
                container_id,
            } => {
                if let (Some(view), Some(desire)) =
                    (self.containers.get_mut(index), desire.containers.get(index))
                {
                    view.restarts = view.attempt();
                    (view.ran, view.repeats) = (true, false);
                    view.attempts.reset();
                    view.image_id = Some(image_id);
                    view.container_id = Some(container_id);
                    view.stage = Stage::Running(Run::new(desire, now));
                }
            }
            LifecycleEvent::StartFailed {
                index,
                why,
                message,
            } => {
                if let Some(view) = self.containers.get_mut(index) {
                    let wait = match why {
                        HoldReason::Config | HoldReason::Create => {
                            view.attempts.failed(now.mono).min(CONFIG_RETRY_MAX)
                        }
                        _ => view.attempts.failed(now.mono),
                    };
                    view.stage = Stage::Held(Hold {
                        since: now.mono,
                        until: now.mono + wait,
                        why,
                        message,
                        before: None,
                    });
                }
            }
            LifecycleEvent::Exited {
                index,
                exit_code,
                reason,
                message,
            } => {
                if let Some(view) = self.containers.get_mut(index) {
                    let since = match &view.stage {
                        Stage::Running(run) | Stage::Stopping(run) => Some(run.since),
                        _ => None,
                    };
                    let ended = Terminated {
                        exit_code,
                        reason,
                        message,
                        started: since.map(|since| since.wall),
                        finished: Some(now.wall),
                        container_id: view.container_id.clone(),
                        ran: since
                            .map_or(Duration::ZERO, |since| now.mono.saturating_sub(since.mono)),
                    };
                    view.stage = Stage::Exited(ended);
                }
            }
            LifecycleEvent::Probed {
                index,
                kind,
                ok,
                seed,
            } => {
                if let (Some(view), Some(desire)) =
                    (self.containers.get_mut(index), desire.containers.get(index))
                    && let Stage::Running(run) = &mut view.stage
                    && let Some(spec) = desire.probe(kind)
                {
                    run.probe_mut(kind).answer(spec, ok, now.mono, seed);
                    // The other two wait for the startup probe; their delay counts from the start.
                    if kind == ProbeKind::Startup && run.started() {
                        for kind in [ProbeKind::Liveness, ProbeKind::Readiness] {
                            if let Some(spec) = desire.probe(kind) {
                                *run.probe_mut(kind) =
                                    ProbeRun::begin(spec, run.since.mono, now.mono);
                            }
                        }
                    }
                }
            }
            LifecycleEvent::Resized {
                index,
                resources,
                outcome,
            } => {
                if let Some(view) = self.containers.get_mut(index)
                    && let (Stage::Running(run), Some(begun)) = (&mut view.stage, &mut view.begun)
                {
                    run.resize = match outcome {
                        Ok(()) => {
                            begun.resources = resources;
                            None
                        }
                        Err(message) => Some(Resize::Failed {
                            until: now.mono + RESIZE_RETRY,
                            message,
                        }),
                    };
                }
            }
        }
    }

    /// Adds state for the containers that a new version of the spec has added.
    pub(crate) fn grow(&mut self, desire: &DesiredState) {
        let count = desire.containers.len().max(self.containers.len());
        self.containers.resize_with(count, ContainerView::default);
    }

    /// How long the pod has been active.
    pub(crate) fn active(&self, now: Now) -> Duration {
        self.active_before + now.mono.saturating_sub(self.since)
    }
}

/// The retry delay for a memory limit below the container's usage.
const RESIZE_RETRY: Duration = Duration::from_secs(5);
/// How soon address and volumes are tried again.
const SETUP_RETRY: Duration = Duration::from_secs(5);
/// Missing configuration is looked for at least this often.
const CONFIG_RETRY_MAX: Duration = Duration::from_secs(20);

impl ContainerView {
    /// The number of the next start: 0 for the first, and it names the log file.
    pub(crate) fn attempt(&self) -> i32 {
        if self.ran && !self.repeats {
            self.restarts + 1
        } else {
            self.restarts
        }
    }

    pub(crate) fn running(&self) -> Option<&Run> {
        match &self.stage {
            Stage::Running(run) | Stage::Stopping(run) => Some(run),
            _ => None,
        }
    }

    /// Whether there is nothing to stop.
    pub(crate) fn at_rest(&self) -> bool {
        !matches!(
            self.stage,
            Stage::Starting | Stage::Running(_) | Stage::Stopping(_)
        )
    }
}
