//! What a CA certificate is recognised by.

use std::fmt;
use std::str::FromStr;

use sha2::{Digest, Sha256};

use crate::TlsError;
use crate::identity::certificates;

/// The SHA-256 of a CA certificate's DER encoding. Shown as 64 hexadecimal digits, as
/// `openssl x509 -fingerprint -sha256` has them, without colons.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Fingerprint([u8; 32]);

impl Fingerprint {
    /// The fingerprint of the single certificate in a PEM text.
    ///
    /// # Errors
    /// If there is no certificate or more than one, because the fingerprint would not cover the
    /// others.
    pub fn of_ca(ca_pem: &str) -> Result<Self, TlsError> {
        let what = "the CA certificate";
        match certificates(ca_pem, what)?.as_slice() {
            [certificate] => Ok(Self::of_der(certificate)),
            several => Err(TlsError::unusable(
                what,
                format!("there are {} certificates instead of one", several.len()),
            )),
        }
    }

    pub(crate) fn of_der(der: &[u8]) -> Self {
        Self(Sha256::digest(der).into())
    }
}

impl fmt::Display for Fingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(self.0))
    }
}

impl fmt::Debug for Fingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl FromStr for Fingerprint {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut bytes = [0; 32];
        hex::decode_to_slice(text, &mut bytes)
            .map_err(|_| format!("invalid fingerprint {text:?}: expected 64 hexadecimal digits"))?;
        Ok(Self(bytes))
    }
}
