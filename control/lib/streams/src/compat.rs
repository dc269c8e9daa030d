//! Names of earlier releases.

/// The former name of [`crate::StreamOptions`].
#[deprecated(since = "0.2.0", note = "renamed to `StreamOptions`")]
pub type Asked = crate::StreamOptions;

/// The former name of [`crate::NegotiatedProtocol`].
#[deprecated(since = "0.2.0", note = "renamed to `NegotiatedProtocol`")]
pub type Agreed = crate::NegotiatedProtocol;
