//! The response of the registry's extensions that list and prune images.

use serde::{Deserialize, Serialize};

use crate::Digest;

/// Images of one repository.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Images {
    pub(crate) images: Vec<Image>,
}

/// A manifest or an index.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Image {
    pub(crate) digest: Digest,
    pub(crate) tags: Vec<String>,
    /// Bytes of everything that it refers to; 0 if the manifest cannot be read.
    pub(crate) size: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) created: Option<String>,
}
