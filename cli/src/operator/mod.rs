//! The operator's clients.

pub(crate) mod backup;
pub(crate) mod certificate;
pub(crate) mod encryption;
pub(crate) mod kubeconfig;
pub(crate) mod member;
pub(crate) mod snapshot;
pub(crate) mod status;
pub(crate) mod token;
pub(crate) mod version;
pub(crate) mod volume;
