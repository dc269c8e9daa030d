//! The commands that run a machine of the cluster, and their flags.

pub(crate) mod agent;
pub(crate) mod api_options;
pub(crate) mod cloud;
pub(crate) mod config_flag;
pub(crate) mod dev;
pub(crate) mod gateway;
pub(crate) mod hollow;
pub(crate) mod node_images;
pub(crate) mod node_options;
pub(crate) mod registration;
pub(crate) mod reload;
pub(crate) mod scheduling;
pub(crate) mod server;
pub(crate) mod store;
