//! Certificates from Secrets, chosen by the name that a client asks for (SNI).

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use rustls::crypto::ring::sign::any_supported_type;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

/// Why a Secret cannot be served.
#[derive(Debug, Clone, thiserror::Error)]
pub enum BadCertificate {
    /// `tls.crt`
    #[error("tls.crt holds no certificate in PEM")]
    Certificate,
    /// `tls.key`
    #[error("tls.key holds no private key that can be used: {0}")]
    Key(String),
    /// The certificate and the key are valid, but do not match.
    #[error("tls.key does not belong to tls.crt: {0}")]
    Mismatch(String),
}

/// The namespace and name of the Ingress that provides a certificate.
type Owner = (String, String);
/// Hosts and their certificate.
type NamedCertificate = (Vec<String>, Arc<CertifiedKey>);

/// The certificates of all hosts.
pub struct Certificates {
    /// By lower-case host; `*.example.org` matches one label. If several Ingresses name a host, the
    /// first by namespace and name wins.
    hosts: ArcSwap<HashMap<String, Arc<CertifiedKey>>>,
    owners: Mutex<BTreeMap<Owner, Vec<NamedCertificate>>>,
    /// For hosts without a certificate, and for clients without SNI.
    fallback: Arc<CertifiedKey>,
}

impl std::fmt::Debug for Certificates {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let hosts = self.hosts.load();
        f.debug_set().entries(hosts.keys()).finish()
    }
}

/// Reads a certificate chain and its key, both in PEM.
///
/// # Errors
/// See [`BadCertificate`].
pub(super) fn read(chain: &[u8], key: &[u8]) -> Result<Arc<CertifiedKey>, BadCertificate> {
    let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(chain).collect();
    let chain = chain.map_err(|_| BadCertificate::Certificate)?;
    if chain.is_empty() {
        return Err(BadCertificate::Certificate);
    }
    let key = PrivateKeyDer::from_pem_slice(key);
    let key = key.map_err(|error| BadCertificate::Key(error.to_string()))?;
    let key = any_supported_type(&key).map_err(|error| BadCertificate::Key(error.to_string()))?;
    let certified = CertifiedKey::new(chain, key);
    let matching = certified.keys_match();
    matching.map_err(|error| BadCertificate::Mismatch(error.to_string()))?;
    Ok(Arc::new(certified))
}

impl Certificates {
    /// An empty set with this fallback certificate and key, in PEM.
    ///
    /// # Errors
    /// The fallback cannot be used.
    pub fn new(chain: &str, key: &str) -> Result<Self, BadCertificate> {
        Ok(Self {
            hosts: ArcSwap::default(),
            owners: Mutex::default(),
            fallback: read(chain.as_bytes(), key.as_bytes())?,
        })
    }

    /// Replaces the certificates of an Ingress: hosts, chain and key in PEM. Invalid pairs are
    /// skipped and returned as errors. For a TLS entry without hosts, the caller passes the hosts
    /// of the Ingress's rules.
    pub fn set(
        &self,
        (namespace, name): (&str, &str),
        pairs: Vec<(Vec<String>, &[u8], &[u8])>,
    ) -> Vec<BadCertificate> {
        let mut bad = Vec::new();
        let mut good = Vec::new();
        for (hosts, chain, key) in pairs {
            match read(chain, key) {
                Ok(certified) => good.push((hosts, certified)),
                Err(error) => bad.push(error),
            }
        }
        let mut owners = self.owners.lock();
        let owner = (namespace.to_owned(), name.to_owned());
        if good.is_empty() {
            if owners.remove(&owner).is_none() {
                return bad;
            }
        } else {
            owners.insert(owner, good);
        }
        let mut all = HashMap::new();
        for (hosts, certified) in owners.values().flatten() {
            for host in hosts {
                let host = host.to_ascii_lowercase();
                all.entry(host).or_insert_with(|| certified.clone());
            }
        }
        self.hosts.store(Arc::new(all));
        bad
    }

    /// The certificate for a name.
    pub(super) fn find(&self, name: Option<&str>) -> Arc<CertifiedKey> {
        let hosts = self.hosts.load();
        let found = name.and_then(|name| {
            let name = name.to_ascii_lowercase();
            let wildcard = || {
                let (_, rest) = name.split_once('.')?;
                hosts.get(&format!("*.{rest}"))
            };
            hosts.get(&name).or_else(wildcard)
        });
        found.unwrap_or(&self.fallback).clone()
    }
}

impl ResolvesServerCert for Certificates {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.find(hello.server_name()))
    }
}
