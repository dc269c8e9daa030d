//! Names of earlier releases.

/// The former name of [`crate::keyvalue::CallResponse`].
#[deprecated(since = "0.2.0", note = "renamed to `CallResponse`")]
pub type Answer = crate::keyvalue::CallResponse;
