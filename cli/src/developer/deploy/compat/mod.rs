//! What a deployment does only for servers and nodes of 0.3.0, and for applications that they created.

pub(crate) mod events;
pub(crate) mod exposure;
pub(crate) mod site;
pub(crate) mod versions;
