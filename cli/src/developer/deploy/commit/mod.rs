//! The writes of a deployment: the image, the migrations, the release command and the workload.

pub(crate) mod apply;
pub(crate) mod command_job;
pub(crate) mod migrate;
pub(crate) mod release_command;
pub(crate) mod replace;
