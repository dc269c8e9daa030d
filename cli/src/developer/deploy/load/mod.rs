//! The steps on this machine: the build, and reading its result and the files that the settings name.

pub(crate) mod artifact;
pub(crate) mod build;
pub(crate) mod variables;
