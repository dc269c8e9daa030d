//! Why a server's certificate was rejected, and what the operator can do about it.

use std::fmt;
use std::sync::Arc;

use rustls::pki_types::ServerName;
use rustls::{CertificateError, Error, OtherError};

/// A rejected server certificate. Its text has the failed check and the remedy.
#[derive(Debug)]
pub struct Rejection {
    reason: CertificateError,
    remedy: String,
}

impl Rejection {
    /// The rejection that caused `error`, if one did.
    pub fn find<'a>(error: &'a (dyn std::error::Error + 'static)) -> Option<&'a Self> {
        if let Some(Error::Other(other)) = error.downcast_ref() {
            return other.0.downcast_ref();
        }
        match error.downcast_ref::<std::io::Error>() {
            // Its `source` skips the wrapped error.
            Some(io) => Self::find(io.get_ref()?),
            None => Self::find(error.source()?),
        }
    }

    /// The failed check.
    pub fn reason(&self) -> &CertificateError {
        &self.reason
    }

    /// The failed check and the remedy, without an introduction.
    pub fn why(&self) -> String {
        let remedy = &self.remedy;
        match &self.reason {
            CertificateError::Other(other) => format!("{other}; {remedy}"),
            reason => format!("{reason}; {remedy}"),
        }
    }
}

impl fmt::Display for Rejection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "invalid peer certificate: {}", self.why())
    }
}

impl std::error::Error for Rejection {}

/// Adds the remedy to a certificate error. `Error::InvalidCertificate` cannot carry text.
pub(crate) fn explain(error: Error, leaf: &[u8], name: &ServerName<'_>) -> Error {
    let Error::InvalidCertificate(reason) = error else {
        return error;
    };
    let remedy = remedy(&reason, leaf, name);
    Error::Other(OtherError(Arc::new(Rejection { reason, remedy })))
}

fn remedy(reason: &CertificateError, leaf: &[u8], name: &ServerName<'_>) -> String {
    use CertificateError as Reason;
    let certificate = x509_parser::parse_x509_certificate(leaf).ok();
    let certificate = certificate.map(|(_, certificate)| certificate);
    let is_ca = certificate.as_ref().is_some_and(|leaf| leaf.is_ca());
    let is_self_issued = certificate.is_some_and(|leaf| leaf.subject() == leaf.issuer());
    let remedy = match reason {
        Reason::NotValidForName | Reason::NotValidForNameContext { .. } => {
            let kind = match name {
                ServerName::IpAddress(_) => "IP",
                _ => "DNS",
            };
            return format!(
                "connect by a name in the certificate, or reissue it with subjectAltName={kind}:{} (the common name is not used)",
                name.to_str()
            );
        }
        Reason::Expired
        | Reason::ExpiredContext { .. }
        | Reason::NotValidYet
        | Reason::NotValidYetContext { .. } => {
            "check this machine's clock, or renew the server's certificates"
        }
        Reason::InvalidPurpose | Reason::InvalidPurposeContext { .. } => {
            "reissue it with extendedKeyUsage=serverAuth"
        }
        Reason::UnknownIssuer | Reason::BadSignature | Reason::Other(_)
            if is_self_issued && (is_ca || !matches!(reason, Reason::Other(_))) =>
        {
            "it is self-signed: to trust it, add the certificate itself to this client's CAs"
        }
        Reason::Other(_) if is_ca => {
            "reissue it with basicConstraints=CA:FALSE, or add the certificate itself to this client's CAs"
        }
        Reason::UnknownIssuer | Reason::BadSignature => {
            "add the CA that issued it to this client's CAs, and check that the server sends its intermediate certificates"
        }
        _ => {
            "reissue it as an X.509 v3 certificate with a subjectAltName, a SHA-256 signature and a P-256 or 2048-bit RSA key"
        }
    };
    remedy.to_owned()
}
