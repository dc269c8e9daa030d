//! Tokens: service accounts' signed ones, and the plain ones that nodes join with.
//!
//! ```text
//! key        a key pair that signs and verifies, and how it is published
//! ring       all of them: keys are exchanged while tokens of the old ones are around
//! claims     what a token says, and whether that is good now
//! request    what may be asked of a new token
//! bootstrap  tokens that are Secrets (`ID.SECRET`)
//! ```

pub mod bootstrap;
pub mod claims;
pub mod key;
pub mod request;
pub mod ring;

pub use claims::{Claims, Named};
pub use key::SigningKey;
pub use ring::KeyRing;

/// Whose tokens these are, and for whom, unless the request says so: the address at which pods know the API.
pub const ISSUER: &str = "https://kubernetes.default.svc.cluster.local";
