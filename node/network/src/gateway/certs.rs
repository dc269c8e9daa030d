//! Certificates from Secrets, chosen by the name that a client asks for (SNI).

use arc_swap::ArcSwapOption;
use euston_api::gateway::{Precedence, Reservations, wildcard_of};
use parking_lot::RwLock;
use rustls::crypto::ring::sign::any_supported_type;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use std::collections::{BTreeMap, BTreeSet, HashMap};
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

/// The certificate of one Secret, which all its hosts share.
#[doc(hidden)]
#[derive(Debug, Clone, Default)]
pub struct CertificateSlot(Arc<ArcSwapOption<CertifiedKey>>);

impl CertificateSlot {
    /// Replaces the chain and the key, in PEM.
    ///
    /// # Errors
    /// They cannot be used. The slot is then empty.
    pub fn set(&self, pem: Option<(&[u8], &[u8])>) -> Result<(), BadCertificate> {
        let read = pem.map(|(chain, key)| read(chain, key)).transpose();
        self.0.store(read.clone().unwrap_or_default());
        read.map(drop)
    }
}

/// The Ingresses that name a host, the oldest first.
#[derive(Default)]
struct Claims {
    /// Those that can own it.
    owners: BTreeSet<Arc<Precedence>>,
    /// By namespace first.
    slots: BTreeMap<(Arc<str>, Arc<Precedence>), Vec<CertificateSlot>>,
    /// Those with a slot.
    providers: BTreeSet<Arc<Precedence>>,
}

impl Claims {
    /// The first usable certificate from the namespace of `ingress`.
    fn certificate(&self, ingress: &Precedence) -> Option<Arc<CertifiedKey>> {
        let from = self
            .slots
            .range((ingress.namespace.clone(), Arc::default())..);
        let own = from.take_while(|((namespace, _), _)| *namespace == ingress.namespace);
        own.flat_map(|(_, slots)| slots)
            .find_map(|slot| slot.0.load_full())
    }
}

#[derive(Default)]
struct Table {
    /// By lower-case host; `*.example.org` matches one label.
    hosts: HashMap<String, Claims>,
    /// By namespace and name.
    ingresses: HashMap<(Arc<str>, Arc<str>), Named>,
    reservations: Arc<Reservations>,
}

/// An Ingress and its hosts.
type Named = (Arc<Precedence>, Vec<String>);

impl Table {
    fn remove(&mut self, key: &(Arc<str>, Arc<str>)) {
        let Some((old, hosts)) = self.ingresses.remove(key) else {
            return;
        };
        for host in hosts {
            let Some(claims) = self.hosts.get_mut(&host) else {
                continue;
            };
            claims.owners.remove(&old);
            claims.providers.remove(&old);
            claims.slots.remove(&(old.namespace.clone(), old.clone()));
            if claims.owners.is_empty() && claims.providers.is_empty() {
                self.hosts.remove(&host);
            }
        }
    }

    fn find(&self, name: &str) -> Option<Arc<CertifiedKey>> {
        let exact = self.hosts.get(name);
        let wildcard = wildcard_of(name).and_then(|name| self.hosts.get(&name));
        let allowed = |one: &&Arc<Precedence>| self.reservations.allows(name, &one.namespace);
        let mut owners = [exact, wildcard].map(|claims| claims?.owners.iter().find(allowed));
        // An older wildcard rule has served the host before.
        owners.sort();
        let of_owner = owners.into_iter().flatten().find_map(|owner| {
            [exact, wildcard]
                .into_iter()
                .find_map(|claims| claims?.certificate(owner))
        });
        of_owner.or_else(|| wildcard?.certificate(wildcard?.providers.iter().find(allowed)?))
    }
}

/// The certificates of all hosts. A host gets the certificate of the namespace that owns it, or else a wildcard certificate.
pub struct Certificates {
    table: RwLock<Table>,
    /// For hosts without a certificate, and for clients without SNI.
    fallback: Arc<CertifiedKey>,
}

impl std::fmt::Debug for Certificates {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_set()
            .entries(self.table.read().hosts.keys())
            .finish()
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
            table: RwLock::default(),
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
        let (mut bad, mut good) = (Vec::new(), Vec::new());
        for (hosts, chain, key) in &pairs {
            let slot = CertificateSlot::default();
            match slot.set(Some((chain, key))) {
                Ok(()) => good.extend(hosts.iter().map(|host| (host.as_str(), slot.clone()))),
                Err(error) => bad.push(error),
            }
        }
        let ingress = Precedence {
            created: 0,
            namespace: namespace.into(),
            name: name.into(),
        };
        let exact = good
            .iter()
            .map(|(host, _)| *host)
            .filter(|host| !host.starts_with('*'));
        self.claim(ingress, exact.collect(), good);
        bad
    }

    /// Replaces the hosts that an Ingress can own, and the certificates that it provides.
    #[doc(hidden)]
    pub fn claim(
        &self,
        ingress: Precedence,
        hosts: BTreeSet<&str>,
        slots: Vec<(&str, CertificateSlot)>,
    ) {
        let key = (ingress.namespace.clone(), ingress.name.clone());
        let (ingress, mut named) = (Arc::new(ingress), Vec::new());
        let mut table = self.table.write();
        table.remove(&key);
        let owned = hosts.into_iter().map(|host| (host, None));
        for (host, slot) in owned.chain(slots.into_iter().map(|(host, slot)| (host, Some(slot)))) {
            named.push(host.to_ascii_lowercase());
            let claims = table.hosts.entry(host.to_ascii_lowercase()).or_default();
            if let Some(slot) = slot {
                claims.providers.insert(ingress.clone());
                claims
                    .slots
                    .entry((key.0.clone(), ingress.clone()))
                    .or_default()
                    .push(slot);
            } else {
                claims.owners.insert(ingress.clone());
            }
        }
        if !named.is_empty() {
            table.ingresses.insert(key, (ingress, named));
        }
    }

    /// Replaces the reserved hosts.
    #[doc(hidden)]
    pub fn reserve(&self, reservations: Arc<Reservations>) {
        self.table.write().reservations = reservations;
    }

    /// The certificate for a name.
    pub(super) fn find(&self, name: Option<&str>) -> Arc<CertifiedKey> {
        let name = name.map(|name| name.trim_end_matches('.').to_ascii_lowercase());
        let found = name.and_then(|name| self.table.read().find(&name));
        found.unwrap_or_else(|| self.fallback.clone())
    }
}

impl ResolvesServerCert for Certificates {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.find(hello.server_name()))
    }
}
