//! Spin applications, independent of Kubernetes and of the Wasm runtime.
//!
//! An [`App`] comes from the locked application in an image ([`App::from_json`]) or from a `spin.toml`
//! ([`Project::load`], the only I/O in this crate). A host derives a [`Router`], the [`Variables`] and each component's
//! [`AllowedHosts`] from it, and locates its stores through a [`RuntimeConfig`]. Each [`Trigger`] states what it
//! requires in its [`TriggerType`].

mod app;
mod cgi;
mod content;
mod error;
#[cfg(any(test, feature = "fuzzing"))]
#[doc(hidden)]
pub mod fuzz;
mod hosts;
mod locked;
mod project;
mod router;
mod runtime_config;
pub mod schedule;
mod scope;
mod services;
#[cfg(test)]
mod testing;
mod triggers;
mod validate;
mod variables;

pub use app::{App, Component, Dependency, File, Inherit, Variable};
pub use cgi::{Cgi, CgiOutput};
pub use content::Content;
pub use error::Error;
pub use hosts::{AllowedHosts, chained_component, is_self_host};
pub use project::{Download, MANIFEST_FILE, Project};
pub use router::{Match, Router, WELL_KNOWN_PREFIX};
pub use runtime_config::{
    KeyValueStore, RUNTIME_CONFIG_PATH, RuntimeConfig, STATE_DIR, bucket_name,
};
pub use scope::{BucketScope, PREFIX_ANNOTATION, SCOPE_ANNOTATION, own_bucket};
pub use services::{Endpoint, LlmApi, LlmCompute};
pub use triggers::{
    COMMAND, CRON, CommandTrigger, CronTrigger, HTTP, Handler, HttpTrigger, MQTT, MqttBroker,
    MqttTrigger, REDIS, RedisTrigger, StaticResponse, Trigger, TriggerType,
};
pub use variables::{Variables, check_variable_name, variable_env_name};

/// Environment variable with the address and port of the HTTP trigger.
pub const ENV_LISTEN_ADDR: &str = "SPIN_HTTP_LISTEN_ADDR";
/// Environment variable with the argument of [`App::retain`].
pub const ENV_COMPONENTS: &str = "SPIN_COMPONENTS_TO_RETAIN";
/// Environment variable with the memory limit of one instance, in bytes.
pub const ENV_INSTANCE_MEMORY: &str = "SPIN_MAX_INSTANCE_MEMORY";
