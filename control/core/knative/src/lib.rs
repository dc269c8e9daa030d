//! The rules of Knative Serving and [`eventing`] that admission and the controllers share. No I/O.
//!
//! [`settings`] reads the ConfigMaps and [`scaling`] the autoscaling annotations. [`template`] turns a revision's spec into a pod's.
//! [`defaults`] and [`validation`] correspond to Knative's webhook.
//!
//! Follows the API specification and the runtime contract in <https://github.com/knative/specs/tree/main/specs/serving>.

pub mod defaults;
pub mod eventing;
pub mod names;
mod probes;
pub mod scaling;
pub mod settings;
pub mod template;
pub mod validation;
mod values;

pub use values::Report;

/// The API group of Serving.
pub const GROUP: &str = "serving.knative.dev";
