//! A private CA and a server certificate for tests.

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};

/// All in PEM.
pub struct Identity {
    /// The certificate of a new CA.
    pub ca: String,
    /// The server's certificate, signed by the CA.
    pub certificate: String,
    /// The server's private key.
    pub key: String,
}

impl Identity {
    /// For a server with these host names or IP addresses.
    pub fn new(names: &[&str]) -> Self {
        let generate = || {
            let mut ca = CertificateParams::default();
            ca.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
            ca.distinguished_name
                .push(DnType::CommonName, format!("CA for {}", names.join(" ")));
            let ca = CertifiedIssuer::self_signed(ca, KeyPair::generate()?)?;
            let (names, key): (Vec<_>, _) = (
                names.iter().map(ToString::to_string).collect(),
                KeyPair::generate()?,
            );
            let certificate = CertificateParams::new(names)?.signed_by(&key, &ca)?;
            Ok::<_, rcgen::Error>(Self {
                ca: ca.pem(),
                certificate: certificate.pem(),
                key: key.serialize_pem(),
            })
        };
        generate().expect("certificates")
    }

    /// As from `openssl req -x509`: the server's certificate is self-signed and marked as a CA, and is also [`ca`](Self::ca).
    pub fn self_signed(names: &[&str]) -> Self {
        let generate = || {
            let names: Vec<_> = names.iter().map(ToString::to_string).collect();
            let (mut params, key) = (CertificateParams::new(names)?, KeyPair::generate()?);
            params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
            let certificate = params.self_signed(&key)?.pem();
            Ok::<_, rcgen::Error>(Self {
                ca: certificate.clone(),
                certificate,
                key: key.serialize_pem(),
            })
        };
        generate().expect("a certificate")
    }
}
