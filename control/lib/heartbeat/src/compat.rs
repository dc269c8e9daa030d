//! Names of earlier releases. A type alias cannot stand for a trait, a function, a constructor or imported
//! variants, so those are re-exports, which Rust cannot deprecate.

#[doc(hidden)]
pub use crate::ProbeResult as Knock;

#[doc(hidden)]
pub use crate::HeartbeatStream as Line;

#[doc(hidden)]
pub use crate::requires_fencing as runs_once;

/// The former name of [`crate::HeartbeatService`].
#[deprecated(since = "0.2.0", note = "renamed to `HeartbeatService`")]
pub type Desk = crate::HeartbeatService;

/// The former name of [`crate::FencingLease`].
#[deprecated(since = "0.2.0", note = "renamed to `FencingLease`")]
pub type Tenure = crate::FencingLease;

/// The former name of [`crate::RunPermit`].
#[deprecated(since = "0.2.0", note = "renamed to `RunPermit`")]
pub type Pass = crate::RunPermit;

/// The former name of [`crate::BootInstant`].
#[deprecated(since = "0.2.0", note = "renamed to `BootInstant`")]
pub type Moment = crate::BootInstant;

/// The former name of [`crate::FailureDetector`].
#[deprecated(since = "0.2.0", note = "renamed to `FailureDetector`")]
pub type Ledger = crate::FailureDetector;

/// The former name of [`crate::SweepResult`].
#[deprecated(since = "0.2.0", note = "renamed to `SweepResult`")]
pub type Judged = crate::SweepResult;

/// The former name of [`crate::HeartbeatConfig`].
#[deprecated(since = "0.2.0", note = "renamed to `HeartbeatConfig`")]
pub type Terms = crate::HeartbeatConfig;

/// The former name of [`crate::HeartbeatResponse`].
#[deprecated(since = "0.2.0", note = "renamed to `HeartbeatResponse`")]
pub type Granted = crate::HeartbeatResponse;

#[doc(hidden)]
pub use crate::probe_agent as knock;

/// The former name of [`crate::service`].
#[doc(hidden)]
pub mod desk {
    #[allow(deprecated)]
    pub use super::Desk;
    pub use crate::service::*;
}

impl crate::HeartbeatService {
    /// The former name of [`Self::record_probe`].
    #[deprecated(since = "0.2.0", note = "renamed to `record_probe`")]
    pub fn knocked(&self, node: &str, result: crate::ProbeResult) {
        self.record_probe(node, result);
    }
}

impl crate::FailureDetector {
    /// The former name of [`Self::record_probe`].
    #[deprecated(since = "0.2.0", note = "renamed to `record_probe`")]
    pub fn knocked(&mut self, node: &str, result: crate::ProbeResult, now: std::time::Duration) {
        self.record_probe(node, result, now);
    }
}
