//! Access to the namespace of a deployment.

pub(crate) mod derived;
pub(crate) mod json;
mod target;

pub(crate) use self::target::Target;
