//! The input from which ComponentStatuses and Buckets are computed.

use crate::buckets::NamespaceUsage;

/// The status of the cluster as one API server observes it.
pub struct ClusterStatus {
    /// The error of a read from the store, if it failed.
    pub store_error: Option<String>,
    /// True if the store has a leader. The controllers and the scheduler run on it.
    pub has_leader: bool,
    /// The usage of buckets, by namespace.
    pub buckets: Vec<(String, NamespaceUsage)>,
}
