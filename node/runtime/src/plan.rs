//! An application with its pod's settings applied, ready for the sandbox.

use crate::backends::Backends;
use crate::config::Process;
use crate::triggers::TriggerTask;
use crate::triggers::http::Dispatcher;
use euston_sandbox::{Gateway, Image};
use euston_spin::CronTrigger;
use std::collections::BTreeMap;
use std::sync::Arc;

#[derive(Default)]
pub(crate) struct ApplicationPlan {
    pub(crate) components: Vec<ComponentPlan>,
    /// Routes HTTP requests. Without one, the only component gets all of them.
    pub(crate) dispatcher: Option<Arc<Dispatcher>>,
    pub(crate) tasks: Vec<TriggerTask>,
    pub(crate) cron: Vec<CronTrigger>,
    /// A port to listen on, in addition to the container's.
    pub(crate) port: Option<u16>,
}

pub(crate) struct ComponentPlan {
    pub(crate) id: String,
    pub(crate) image: Arc<Image>,
    pub(crate) process: Process,
    pub(crate) variables: BTreeMap<String, String>,
    /// A memory limit for each of its sandboxes.
    pub(crate) instance_memory_bytes: Option<u64>,
    /// Set if it is a command that runs for each request.
    pub(crate) gateway: Option<Arc<dyn Gateway>>,
    pub(crate) backends: Backends,
}
