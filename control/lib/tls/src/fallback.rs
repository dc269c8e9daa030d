//! A self-signed certificate, which a server presents when it has none for the requested name.

use rcgen::{CertificateParams, DnType, KeyPair};

use crate::authority::issue;
use crate::{Identity, TlsError};

/// Creates a key and a self-signed certificate. Neither is stored.
///
/// # Errors
/// When there is no randomness.
pub fn self_signed(name: &str) -> Result<Identity, TlsError> {
    let key = KeyPair::generate().map_err(issue(name))?;
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    let certificate = params.self_signed(&key).map_err(issue(name))?;
    Ok(Identity {
        cert_pem: certificate.pem(),
        key_pem: key.serialize_pem(),
    })
}
