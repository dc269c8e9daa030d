//! Reading certificates: validity, issuer, and the chain from a former CA to the present one.

use std::time::{Duration, SystemTime};

use rustls_pki_types::CertificateDer;
use x509_parser::certificate::X509Certificate;

use crate::identity::certificates;
use crate::{Fingerprint, PeerIdentity, TlsError};

/// A parsed certificate. Parsing verifies nothing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Certificate {
    /// The subject's common name, or empty.
    pub subject: String,
    /// The issuer's common name, or empty.
    pub issuer: String,
    /// The start of its validity.
    pub not_before: SystemTime,
    /// The end of its validity.
    pub not_after: SystemTime,
    der: CertificateDer<'static>,
}

impl Certificate {
    /// The first certificate in a PEM text.
    ///
    /// # Errors
    /// When there is none, or one is malformed.
    pub fn parse(pem: &str) -> Result<Self, TlsError> {
        Ok(Self::parse_all(pem)?.swap_remove(0))
    }

    /// Every certificate in a PEM text; at least one.
    ///
    /// # Errors
    /// When there is none, or one is malformed.
    pub fn parse_all(pem: &str) -> Result<Vec<Self>, TlsError> {
        let all = certificates(pem, "the certificate")?;
        all.into_iter().map(Self::from_der).collect()
    }

    pub(crate) fn from_der(der: CertificateDer<'static>) -> Result<Self, TlsError> {
        let (_, parsed) = x509_parser::parse_x509_certificate(&der)
            .map_err(|e| TlsError::unusable("the certificate", e))?;
        let time = |at: x509_parser::time::ASN1Time| {
            let seconds = u64::try_from(at.timestamp()).unwrap_or_default();
            SystemTime::UNIX_EPOCH + Duration::from_secs(seconds)
        };
        let common_name = |name: &x509_parser::x509::X509Name<'_>| {
            let first = name.iter_common_name().next();
            let text = first.and_then(|name| name.as_str().ok());
            text.unwrap_or_default().to_owned()
        };
        Ok(Self {
            subject: common_name(parsed.subject()),
            issuer: common_name(parsed.issuer()),
            not_before: time(parsed.validity().not_before),
            not_after: time(parsed.validity().not_after),
            der: der.clone(),
        })
    }

    /// The SHA-256 of its encoding.
    pub fn fingerprint(&self) -> Fingerprint {
        Fingerprint::of_der(&self.der)
    }

    /// The user and groups that it names.
    pub fn identity(&self) -> Option<PeerIdentity> {
        PeerIdentity::from_certificate(&self.der)
    }

    /// Its DNS names and IP addresses.
    ///
    /// # Errors
    /// When it carries names of another type.
    pub fn names(&self) -> Result<Vec<String>, TlsError> {
        crate::identity::alternative_names(&self.der)
    }

    /// Whether `now` is within its validity.
    pub fn is_valid(&self, now: SystemTime) -> bool {
        (self.not_before..self.not_after).contains(&now)
    }

    /// Whether it should be replaced: at most a third of its lifetime is left, or the clock was set back to before
    /// its start.
    pub fn is_due(&self, now: SystemTime) -> bool {
        let life = self.not_after.duration_since(self.not_before);
        let left = self.not_after.duration_since(now).unwrap_or_default();
        now < self.not_before || left <= life.unwrap_or_default() / 3
    }

    /// Whether the key of `ca` signed it. Validity periods are ignored.
    pub fn is_issued_by(&self, ca: &Self) -> bool {
        let both = self.x509().zip(ca.x509());
        both.is_some_and(|(own, ca)| own.verify_signature(Some(ca.public_key())).is_ok())
    }

    /// Whether it is a CA certificate that `former` endorsed, directly or through others. `history` holds the
    /// endorsements: the key of each new CA in a CA certificate signed by its predecessor.
    pub fn succeeds(&self, former: &Self, history: &[Self]) -> bool {
        let mut reached = former;
        for link in history {
            if !self.is_issued_by(reached) && link.is_ca() && link.is_issued_by(reached) {
                reached = link;
            }
        }
        // Self-signed with the endorsed key.
        self.is_ca() && self.is_issued_by(reached) && self.is_issued_by(self)
    }

    fn is_ca(&self) -> bool {
        self.x509().is_some_and(|parsed| parsed.is_ca())
    }

    pub(crate) fn x509(&self) -> Option<X509Certificate<'_>> {
        let parsed = x509_parser::parse_x509_certificate(&self.der);
        parsed.ok().map(|(_, certificate)| certificate)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_is_due_in_the_last_third_of_its_life_and_before_its_start() {
        let at = |seconds| SystemTime::UNIX_EPOCH + Duration::from_secs(seconds);
        let certificate = Certificate {
            not_before: at(100),
            not_after: at(550),
            ..Certificate::parse(&crate::self_signed("a").unwrap().cert_pem).unwrap()
        };
        for (now, due) in [
            (99, true),
            (100, false),
            (399, false),
            (400, true),
            (900, true),
        ] {
            assert_eq!(certificate.is_due(at(now)), due, "{now}");
        }
    }
}
