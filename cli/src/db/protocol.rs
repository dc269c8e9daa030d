//! The routes between `euston db` and a server.

use serde::{Deserialize, Serialize};

/// `GET` returns [`Availability`]. Below it are `NAMESPACE/NAME/execute` and `NAMESPACE/NAME/file`.
pub(super) const DATABASES: &str = "/euston/v1/databases";

/// Whether the cluster offers replicated data.
#[derive(Serialize, Deserialize)]
pub(super) struct Availability {
    /// Why not.
    pub(super) disabled: Option<String>,
}
