//! Signed service account tokens, and the plain bootstrap tokens that nodes join with.
//!
//! - `key`: one signing key, and its published form.
//! - `ring`: all keys, so that old tokens stay valid during a rotation.
//! - `claims`: a token's claims and their validation.
//! - `request`: defaults and validation for token requests.
//! - `bootstrap`: tokens stored in Secrets (`ID.SECRET`).

pub mod bootstrap;
pub mod claims;
pub mod key;
pub mod request;
pub mod ring;

pub use claims::{Claims, Named};
pub use key::SigningKey;
pub use ring::KeyRing;

/// The issuer and default audience of tokens: the API's address as pods see it.
pub const ISSUER: &str = "https://kubernetes.default.svc.cluster.local";
