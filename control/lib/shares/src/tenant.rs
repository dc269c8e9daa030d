//! The holder of a share.

use std::sync::Arc;

/// An application, a namespace, or the cluster itself. Cloning does not allocate.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Tenant {
    pub(crate) namespace: Option<Arc<str>>,
    pub(crate) application: Option<Arc<str>>,
}

impl Tenant {
    /// The cluster's own work, which only the capacity limits.
    pub const CLUSTER: Self = Self {
        namespace: None,
        application: None,
    };

    /// A namespace, or another top-level holder such as a user or a client's address.
    pub fn namespace(namespace: impl Into<Arc<str>>) -> Self {
        Self {
            namespace: Some(namespace.into()),
            application: None,
        }
    }

    /// A workload, pod, database or other object. Its use also counts for its namespace.
    pub fn application(namespace: impl Into<Arc<str>>, name: impl Into<Arc<str>>) -> Self {
        Self {
            namespace: Some(namespace.into()),
            application: Some(name.into()),
        }
    }

    /// The name of the namespace, or `None` for the cluster.
    pub fn namespace_name(&self) -> Option<&str> {
        self.namespace.as_deref()
    }
}
