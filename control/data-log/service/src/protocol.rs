//! The routes between `euston db` and a server.

use serde::{Deserialize, Serialize};

/// `GET` returns [`Availability`]. Below it are `NAMESPACE/NAME/execute` and `NAMESPACE/NAME/file`.
pub const DATABASES: &str = "/euston/v1/databases";

/// The media type of an exported blob store, whose length is not known in advance.
pub const BLOB_ARCHIVE: &str = "application/x-tar";

/// Whether the cluster offers replicated data.
#[derive(Serialize, Deserialize)]
pub struct Availability {
    /// Why not.
    pub disabled: Option<String>,
}
