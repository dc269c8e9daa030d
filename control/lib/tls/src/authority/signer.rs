//! One CA certificate with its key.

use std::path::Path;
use std::time::{Duration, SystemTime};

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, PublicKeyData, SigningKey,
};

use super::{Usage, issue};
use crate::identity::certificates;
use crate::{Certificate, TlsError};

const DAY: Duration = Duration::from_secs(24 * 60 * 60);
/// Long enough that a CA does not expire unexpectedly; its key never leaves the control plane.
const CA_LIFETIME: Duration = Duration::from_secs(3650 * 24 * 60 * 60);
/// Clocks of two machines differ; a certificate must not be "not yet valid" on the other one.
const BACKDATE: Duration = Duration::from_secs(5 * 60);
/// rcgen keeps one value per attribute type, and an organization can be spelled as two types.
const MAX_ORGANIZATIONS: usize = 2;

pub(super) struct Signer {
    pub(super) ca_pem: String,
    pub(super) certificate: Certificate,
    issuer: Issuer<'static, KeyPair>,
}

impl Signer {
    /// Makes a self-signed certificate for `key`.
    pub(super) fn create(key: KeyPair) -> Result<Self, TlsError> {
        let params = ca_params(&key);
        let certificate = params.self_signed(&key).map_err(issue("euston-ca"))?;
        let ca_pem = certificate.pem();
        Ok(Self {
            certificate: Certificate::parse(&ca_pem)?,
            ca_pem,
            issuer: Issuer::new(params, key),
        })
    }

    pub(super) fn open(
        cert_path: &Path,
        ca_pem: String,
        key_path: &Path,
        key_pem: &str,
    ) -> Result<Self, TlsError> {
        let what = cert_path.display().to_string();
        let key = parse_key(key_path, key_pem)?;
        let chain = certificates(&ca_pem, &what)?;
        let (_, certificate) = x509_parser::parse_x509_certificate(&chain[0])
            .map_err(|e| TlsError::unusable(&what, e))?;
        if !certificate.is_ca() {
            return Err(TlsError::unusable(what, "it is not a CA certificate"));
        }
        if certificate.public_key().subject_public_key.data != key.public_key_raw() {
            return Err(TlsError::unusable(
                what,
                format!("it does not belong to the key {}", key_path.display()),
            ));
        }
        if !certificate.validity().is_valid() {
            return Err(TlsError::unusable(
                what,
                format!(
                    "it is valid from {} to {} and now is outside of that; check this machine's \
                     clock, or remove it to start a new CA certificate with the same key",
                    certificate.validity().not_before,
                    certificate.validity().not_after
                ),
            ));
        }
        let issuer = Issuer::from_ca_cert_der(&chain[0], key).map_err(issue("euston-ca"))?;
        Ok(Self {
            certificate: Certificate::parse(&ca_pem)?,
            ca_pem,
            issuer,
        })
    }

    pub(super) fn key_pem(&self) -> String {
        self.issuer.key().serialize_pem()
    }

    pub(super) fn sign(&self, message: &[u8]) -> Result<Vec<u8>, TlsError> {
        let signature = self.issuer.key().sign(message);
        signature.map_err(|e| TlsError::unusable("the CA's key", e))
    }

    /// A CA certificate for the key of `next`, in PEM: the proof that `next` succeeds this CA.
    pub(super) fn endorse(&self, next: &Self) -> Result<String, TlsError> {
        let key = next.issuer.key();
        let signed = ca_params(key).signed_by(key, &self.issuer);
        Ok(signed.map_err(issue("euston-ca"))?.pem())
    }

    /// A certificate for a public key, in PEM.
    pub(super) fn certify(
        &self,
        key: &impl PublicKeyData,
        common_name: &str,
        organizations: &[&str],
        sans: &[String],
        usage: Usage,
        lifetime: Duration,
    ) -> Result<String, TlsError> {
        if organizations.len() > MAX_ORGANIZATIONS {
            return Err(TlsError::unusable(
                format!("certificate {common_name}"),
                format!(
                    "{} groups were asked for and at most {MAX_ORGANIZATIONS} fit",
                    organizations.len()
                ),
            ));
        }
        let mut params = CertificateParams::new(sans.to_vec()).map_err(issue(common_name))?;
        params.distinguished_name = name(common_name, organizations);
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = match usage {
            Usage::Client => vec![ExtendedKeyUsagePurpose::ClientAuth],
            Usage::ServerOnly => vec![ExtendedKeyUsagePurpose::ServerAuth],
            Usage::Server => vec![
                ExtendedKeyUsagePurpose::ServerAuth,
                ExtendedKeyUsagePurpose::ClientAuth,
            ],
        };
        params.use_authority_key_identifier_extension = true;
        set_validity(&mut params, lifetime);
        let certificate = params
            .signed_by(key, &self.issuer)
            .map_err(issue(common_name))?;
        Ok(certificate.pem())
    }
}

fn ca_params(key: &KeyPair) -> CertificateParams {
    let mut params = CertificateParams::default();
    // A name of its own per CA: a certificate of another cluster is then refused as "unknown
    // issuer" and not as a puzzling "bad signature".
    let fingerprint = hex::encode(&params.key_identifier(key)[..4]);
    params.distinguished_name = name(&format!("euston-ca-{fingerprint}"), &[]);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![
        KeyUsagePurpose::KeyCertSign,
        KeyUsagePurpose::CrlSign,
        KeyUsagePurpose::DigitalSignature,
    ];
    set_validity(&mut params, CA_LIFETIME);
    // A CA is not renewed, so it must stay valid when the clock that created it is set back.
    params.not_before = params.not_before.min(rcgen::date_time_ymd(2020, 1, 1));
    params
}

pub(super) fn parse_key(path: &Path, pem: &str) -> Result<KeyPair, TlsError> {
    KeyPair::from_pem(pem).map_err(|e| TlsError::unusable(path.display().to_string(), e))
}

fn name(common_name: &str, organizations: &[&str]) -> DistinguishedName {
    let mut name = DistinguishedName::new();
    // The second one is spelled as the bare object identifier, see MAX_ORGANIZATIONS.
    for (index, organization) in organizations.iter().enumerate() {
        let kind = if index == 0 {
            DnType::OrganizationName
        } else {
            DnType::CustomDnType(vec![2, 5, 4, 10])
        };
        name.push(kind, *organization);
    }
    name.push(DnType::CommonName, common_name);
    name
}

fn set_validity(params: &mut CertificateParams, lifetime: Duration) {
    let epoch = rcgen::date_time_ymd(1970, 1, 1);
    let now = SystemTime::now()
        .duration_since(SystemTime::UNIX_EPOCH)
        .unwrap_or(DAY);
    params.not_before = epoch + now.saturating_sub(BACKDATE);
    params.not_after = epoch + now + lifetime;
}
