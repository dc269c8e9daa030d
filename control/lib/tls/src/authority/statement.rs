//! Signatures of the CA on data other than certificates. Only servers hold its key, so they prove that a server vouches for the data.

use super::{Authority, Usage};
use crate::config::provider;
use crate::renewable::lock;
use crate::{Certificate, TlsError};

/// No certificate begins with this, so a signature on a statement is never valid for a certificate.
const PREFIX: &[u8] = b"euston statement\0";

impl Authority {
    /// Signs a statement with the key that signs servers' certificates.
    ///
    /// # Errors
    /// When the key cannot sign.
    pub fn sign_statement(&self, statement: &[u8]) -> Result<Vec<u8>, TlsError> {
        let signers = lock(&self.signers);
        signers
            .signer(Usage::Server)
            .sign(&[PREFIX, statement].concat())
    }
}

/// Whether a CA of the bundle `ca_pem` [signed](Authority::sign_statement) the statement.
pub fn verify_statement(ca_pem: &str, statement: &[u8], signature: &[u8]) -> bool {
    let message = [PREFIX, statement].concat();
    let algorithms = provider().signature_verification_algorithms.all;
    let authorities = Certificate::parse_all(ca_pem).unwrap_or_default();
    authorities.iter().filter_map(Certificate::x509).any(|ca| {
        let key = &ca.public_key().subject_public_key.data;
        let mut algorithms = algorithms.iter();
        algorithms.any(|algorithm| algorithm.verify_signature(key, &message, signature).is_ok())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_signature_holds_for_one_statement_and_one_authority() {
        let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let [ours, other] = dirs
            .each_ref()
            .map(|dir| Authority::load_or_create(dir.path()).unwrap());
        let signature = ours.sign_statement(b"this").unwrap();
        let both = format!("{}{}", other.ca_pem(), ours.ca_pem());
        assert!(verify_statement(&both, b"this", &signature));
        assert!(!verify_statement(ours.ca_pem(), b"that", &signature));
        assert!(!verify_statement(other.ca_pem(), b"this", &signature));
        assert!(!verify_statement(ours.ca_pem(), b"this", b""));
    }
}
