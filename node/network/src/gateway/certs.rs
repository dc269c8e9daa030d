//! Certificates from Secrets, chosen by the name that a client asks for (SNI).

use arc_swap::ArcSwap;
use euston_api::gateway::{Precedence, Reservations, wildcard_of};
use euston_tls::Certificate;
use parking_lot::RwLock;
use rustls::crypto::ring::sign::any_supported_type;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::Range;
use std::sync::Arc;
use std::time::SystemTime;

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

/// A certificate, and when it is valid.
#[derive(Debug)]
struct Dated {
    key: Arc<CertifiedKey>,
    validity: Option<Range<SystemTime>>,
}

impl Dated {
    fn is_valid(&self) -> bool {
        self.validity
            .as_ref()
            .is_none_or(|dates| dates.contains(&SystemTime::now()))
    }
}

/// The certificates of one Secret, which all its hosts share: the latest usable one, and the valid one before it.
#[doc(hidden)]
#[derive(Debug, Clone, Default)]
pub struct CertificateSlot(Arc<ArcSwap<Vec<Arc<Dated>>>>);

impl CertificateSlot {
    /// Takes a new chain and key, in PEM. A valid certificate stays until another valid one replaces it.
    ///
    /// # Errors
    /// They cannot be used.
    pub fn set(&self, pem: Option<(&[u8], &[u8])>) -> Result<(), BadCertificate> {
        let Some((chain, key)) = pem else {
            return Ok(());
        };
        let key = read(chain, key)?;
        // Clients decide about a chain whose dates cannot be read.
        let dates = Certificate::parse(&String::from_utf8_lossy(chain)).ok();
        let validity = dates.map(|leaf| leaf.not_before..leaf.not_after);
        let new = Arc::new(Dated { key, validity });
        let kept = self.valid().filter(|_| !new.is_valid());
        self.0
            .store(Arc::new([new].into_iter().chain(kept).collect()));
        Ok(())
    }

    fn valid(&self) -> Option<Arc<Dated>> {
        self.0.load().iter().find(|one| one.is_valid()).cloned()
    }

    fn get(&self, must_be_valid: bool) -> Option<Arc<CertifiedKey>> {
        let all = self.0.load();
        let found = all.iter().find(|one| !must_be_valid || one.is_valid());
        found.map(|one| one.key.clone())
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
    fn certificate(&self, ingress: &Precedence, must_be_valid: bool) -> Option<Arc<CertifiedKey>> {
        let from = self
            .slots
            .range((ingress.namespace.clone(), Arc::default())..);
        let own = from.take_while(|((namespace, _), _)| *namespace == ingress.namespace);
        own.flat_map(|(_, slots)| slots)
            .find_map(|slot| slot.get(must_be_valid))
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

    /// A copy of the valid certificate that an object provides for a host.
    fn provided(&self, by: &Arc<Precedence>, host: &str) -> Option<CertificateSlot> {
        let slots = self
            .hosts
            .get(host)?
            .slots
            .get(&(by.namespace.clone(), by.clone()))?;
        let valid = slots.iter().find_map(CertificateSlot::valid)?;
        Some(CertificateSlot(Arc::new(ArcSwap::from_pointee(vec![
            valid,
        ]))))
    }

    fn find(&self, name: &str, must_be_valid: bool) -> Option<Arc<CertifiedKey>> {
        let exact = self.hosts.get(name);
        let wildcard = wildcard_of(name).and_then(|name| self.hosts.get(&name));
        let allowed = |one: &&Arc<Precedence>| self.reservations.allows(name, &one.namespace);
        let mut owners = [exact, wildcard].map(|claims| claims?.owners.iter().find(allowed));
        // An older wildcard rule has served the host before.
        owners.sort();
        let of_owner = owners.into_iter().flatten().find_map(|owner| {
            [exact, wildcard]
                .into_iter()
                .find_map(|claims| claims?.certificate(owner, must_be_valid))
        });
        // A listener without a host name is for all.
        of_owner.or_else(|| {
            let mut wider = [wildcard, self.hosts.get("")].into_iter().flatten();
            wider.find_map(|claims| {
                claims.certificate(claims.providers.iter().find(allowed)?, must_be_valid)
            })
        })
    }
}

/// The certificates of all hosts. A host gets the certificate of the namespace that owns it, or else a wildcard certificate.
/// A valid certificate comes before any that is not.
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

    /// An empty set with the same fallback and reservations, for another socket.
    #[doc(hidden)]
    pub fn sibling(&self) -> Self {
        let reservations = self.table.read().reservations.clone();
        Self {
            table: RwLock::new(Table {
                reservations,
                ..Table::default()
            }),
            fallback: self.fallback.clone(),
        }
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
        mut slots: Vec<(&str, CertificateSlot)>,
    ) {
        let key = (ingress.namespace.clone(), ingress.name.clone());
        let (ingress, mut named) = (Arc::new(ingress), Vec::new());
        let mut table = self.table.write();
        // A host whose Secret is exchanged keeps its certificate until the new Secret has a valid one.
        let waiting = slots.iter().filter(|(_, slot)| slot.valid().is_none());
        let waiting = BTreeSet::from_iter(waiting.map(|(host, _)| *host));
        let kept = |host| {
            Some((
                host,
                table.provided(&ingress, &str::to_ascii_lowercase(host))?,
            ))
        };
        slots.extend(waiting.into_iter().filter_map(kept));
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
        let (name, table) = (name.unwrap_or_default(), self.table.read());
        let found = table.find(&name, true).or_else(|| table.find(&name, false));
        found.unwrap_or_else(|| self.fallback.clone())
    }
}

impl ResolvesServerCert for Certificates {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.find(hello.server_name()))
    }
}
