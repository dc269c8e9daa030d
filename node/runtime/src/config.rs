//! The arguments of a start.

use crate::annotations::Limits;
use crate::capabilities::Confinement;
use crate::image::ApplicationImage;
use euston_network::Caller;
use euston_sandbox::{Input, Mount, Output, Permission, Settings, SharedEnv};
use k8s_openapi::api::core::v1::Pod;
use std::sync::Arc;

/// Everything that one container is started from.
pub struct ContainerConfig<'a> {
    /// Its pod, for the namespace and the annotations.
    pub pod: &'a Pod,
    /// Its name in the pod.
    pub name: &'a str,
    /// Its code.
    pub image: &'a ApplicationImage,
    /// Its capabilities. The image must already be admitted.
    pub confinement: Arc<Confinement>,
    /// Whether it belongs to a pod or outlives one.
    pub role: Role,
    /// Its identity on the pod network.
    pub caller: Caller,
    /// Its arguments and environment.
    pub process: Process,
    /// The working directory; `/` by default.
    pub work_dir: Option<String>,
    /// All of its directories. Guests get those that their capabilities and their manifest allow.
    pub mounts: Arc<[Mount]>,
    /// Whether a volume or a file of the image is at this absolute path. Data that is stored there is not replicated.
    pub is_supplied: &'a (dyn Fn(&str) -> bool + Sync),
    /// Whether one of its programs, including those that `exec` may run, can open files. Otherwise none is mounted.
    pub opens_files: bool,
    /// Its memory and CPU.
    pub resources: Resources,
    /// The limits from the pod's annotations.
    pub limits: Limits,
    /// Standard input of a command.
    pub input: Input,
    /// Receives stdout, stderr and the runtime's messages.
    pub output: Arc<dyn Output>,
    /// Suspends a fenced pod; `None` for others.
    pub permission: Option<Arc<dyn Permission>>,
    /// Identifies its guests after a crash of the process.
    pub activity_tag: u64,
}

/// What the pod gives its program. A manifest decides which parts each of its components sees.
pub struct Process {
    /// The arguments; the first is the program's name.
    pub args: Vec<String>,
    /// The environment.
    pub env: Vec<(String, String)>,
    /// Variables that many containers share. `env` takes precedence.
    pub shared_env: SharedEnv,
    /// The values of `wasi:config`.
    pub settings: Arc<dyn Settings>,
}

/// A container's resources; `None` is no limit or no request.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Resources {
    /// The memory of all its sandboxes together.
    pub memory_limit_bytes: Option<u64>,
    /// Its weight under CPU contention.
    pub cpu_request_millis: Option<u32>,
    /// The CPU time that it may use.
    pub cpu_limit_millis: Option<u32>,
}

/// How requests reach an application.
pub enum Role {
    /// A pod's container. Unless it is a command, it listens on the pod's address.
    Pod {
        /// The ports to listen on. An application's settings may add one.
        ports: Vec<u16>,
        /// Called for each request that is rejected for lack of memory.
        on_no_memory: Box<dyn Fn() + Send + Sync>,
    },
    /// A warm standby. It has no port, and terminates as soon as a new pod would get other capabilities.
    Standby,
}
