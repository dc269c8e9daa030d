//! The developer's tool: projects, applications and their data.

pub(crate) mod app;
pub(crate) mod dashboard;
pub(crate) mod db;
pub(crate) mod deploy;
pub(crate) mod event;
pub(crate) mod image;
pub(crate) mod init;
pub(crate) mod kv;
pub(crate) mod new;
pub(crate) mod secret;
pub(crate) mod spin_project;
