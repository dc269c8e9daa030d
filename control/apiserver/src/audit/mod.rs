//! The audit log. Follows <https://kubernetes.io/docs/tasks/debug/debug-cluster/audit/>.
//!
//! ```text
//! policy   which requests are recorded, and in how much detail
//! record   the events of one request
//! writer   the bounded buffer, and the thread that empties it
//! file     the log file and its rotation
//! ```

mod file;
mod policy;
mod record;
mod writer;

use std::io;
use std::path::Path;
use std::sync::Arc;

use euston_access::{RequestAttributes, User};
use http::request::Parts;
use prometheus::proto::MetricFamily;

pub use file::Rotation;
pub use policy::Policy;
pub(crate) use record::{Direction, Record};
use writer::Writer;

tokio::task_local! {
    /// The record of the request that the task serves.
    static CURRENT: Option<Arc<Record>>;
}

/// An open audit log with its policy.
pub struct AuditLog {
    policy: Policy,
    writer: Arc<Writer>,
}

impl AuditLog {
    /// Opens `path` for appending, and creates its directory. The path `-` is the standard output.
    ///
    /// # Errors
    /// If the file cannot be opened.
    pub fn open(path: &Path, rotation: Rotation, policy: Policy) -> io::Result<Self> {
        let writer = Writer::start(file::LogFile::open(path, rotation)?)?;
        Ok(AuditLog {
            policy,
            writer: Arc::new(writer),
        })
    }

    /// Starts the record of a request, unless the policy omits it. `user` is `None` if authentication failed.
    pub(crate) fn record(
        &self,
        request: &Parts,
        user: Option<&User>,
        asked: &RequestAttributes<'_>,
        version: &str,
    ) -> Option<Arc<Record>> {
        let unknown = User::default();
        let user = user.unwrap_or(&unknown);
        let decision = self.policy.decide(user, asked)?;
        let record = Record::start(self.writer.clone(), decision, request, user, asked, version);
        Some(Arc::new(record))
    }

    /// Whether the policy's rule for a request selects its resource by name.
    pub(crate) fn names(&self, user: &User, asked: &RequestAttributes<'_>) -> bool {
        self.policy.names(user, asked)
    }

    /// Blocks until the buffered events are written, for a few seconds at most.
    pub(crate) fn flush(&self) {
        self.writer.flush();
    }

    pub(crate) fn metrics(&self) -> Vec<MetricFamily> {
        self.writer.metrics()
    }
}

/// Runs `work` as the handler of the request that `record` describes.
pub(crate) fn scope<F: Future>(
    record: Option<Arc<Record>>,
    work: F,
) -> impl Future<Output = F::Output> {
    CURRENT.scope(record, work)
}

/// The record of the request that the current task serves. Its last event is written when the last reference is dropped.
pub(crate) fn current() -> Option<Arc<Record>> {
    CURRENT.try_with(Clone::clone).ok().flatten()
}

/// Adds an annotation to the audit event of the request that the current task serves. Does nothing without such an event.
/// A later value replaces an earlier one, because admission runs again after a conflict.
pub(crate) fn annotate(key: &str, value: impl FnOnce() -> String) {
    if let Some(record) = current() {
        record.annotate(key, value());
    }
}
