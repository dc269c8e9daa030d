//! A certificate that nobody vouches for: what a server shows a client for whose name it has none.

use rcgen::{CertificateParams, DnType, KeyPair};

use crate::authority::issue;
use crate::{Identity, TlsError};

/// Makes a key and a certificate that it signs itself. Neither is stored.
///
/// # Errors
/// When there is no randomness.
pub fn throwaway(name: &str) -> Result<Identity, TlsError> {
    let key = KeyPair::generate().map_err(issue(name))?;
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    let certificate = params.self_signed(&key).map_err(issue(name))?;
    Ok(Identity {
        cert_pem: certificate.pem(),
        key_pem: key.serialize_pem(),
    })
}
