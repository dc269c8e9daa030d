//! The space that key-value buckets use. The API server stores these figures as JSON.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The size of one bucket, or the sum over several.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketUsage {
    /// Number of keys.
    pub keys: u64,
    /// Bytes of keys and values.
    pub bytes: u64,
}

/// The non-empty buckets of a namespace, by name.
pub type NamespaceUsage = BTreeMap<String, BucketUsage>;

/// The sum over all buckets of a namespace.
pub fn total(buckets: &NamespaceUsage) -> BucketUsage {
    buckets
        .values()
        .fold(BucketUsage::default(), |sum, one| BucketUsage {
            keys: sum.keys + one.keys,
            bytes: sum.bytes + one.bytes,
        })
}
