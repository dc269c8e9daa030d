//! Identities and trust bundles that are replaced while connections are served.
//!
//! [`Identity`] and CA bundles are plain values that are copied throughout the workspace. So that no copy can go
//! stale, the process keeps an index from each certificate to its [`Renewable`], and
//! [`server_config`](crate::server_config) and [`client_config`](crate::client_config) consult it: a configuration
//! built from any past or present version of a renewable identity uses the present one in each handshake.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use rustls::RootCertStore;
use rustls::server::danger::ClientCertVerifier;
use rustls::sign::CertifiedKey;
use tokio::sync::{Notify, watch};

use crate::config::{ClientAuth, client_verifier, provider, roots};
use crate::{Identity, TlsError};

/// By certificate PEM. It grows by one entry per renewal.
static INDEX: Mutex<BTreeMap<String, Weak<Slot>>> = Mutex::new(BTreeMap::new());

/// For locks whose data is valid after every single assignment.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A replaceable bundle of CA certificates. Clones share it.
#[derive(Clone, Debug)]
pub struct Trust(Arc<Bundles>);

#[derive(Debug)]
struct Bundles {
    current: watch::Sender<Arc<Anchors>>,
    /// Every text that the bundle has had, including the present one.
    versions: Mutex<Vec<String>>,
}

#[derive(Debug)]
pub(crate) struct Anchors {
    pem: String,
    pub(crate) servers: RootCertStore,
    pub(crate) clients: Arc<dyn ClientCertVerifier>,
}

impl Anchors {
    fn new(pem: &str) -> Result<Arc<Self>, TlsError> {
        Ok(Arc::new(Self {
            pem: pem.to_owned(),
            servers: roots(pem)?,
            clients: client_verifier(pem, ClientAuth::Required)?,
        }))
    }
}

impl Trust {
    /// A bundle of the certificates in `pem`.
    ///
    /// # Errors
    /// When the text holds no usable certificate.
    pub fn new(pem: &str) -> Result<Self, TlsError> {
        Ok(Self(Arc::new(Bundles {
            current: watch::Sender::new(Anchors::new(pem)?),
            versions: Mutex::new(vec![pem.to_owned()]),
        })))
    }

    /// The present version of the bundle that once was `pem`; `pem` itself if no [`Renewable`] has such a bundle.
    pub fn latest(pem: &str) -> String {
        let index = lock(&INDEX);
        let mut slots = index.values().filter_map(Weak::upgrade);
        match slots.find(|slot| slot.trust.was(pem)) {
            Some(slot) => slot.trust.pem(),
            None => pem.to_owned(),
        }
    }

    /// The present certificates, in PEM.
    pub fn pem(&self) -> String {
        self.anchors().pem.clone()
    }

    /// Verifies all later handshakes against `pem`. Established connections stay open.
    ///
    /// # Errors
    /// When the text holds no usable certificate; the bundle is then unchanged.
    pub fn replace(&self, pem: &str) -> Result<(), TlsError> {
        if self.anchors().pem != pem {
            let anchors = Anchors::new(pem)?;
            if !self.was(pem) {
                lock(&self.0.versions).push(pem.to_owned());
            }
            self.0.current.send_replace(anchors);
        }
        Ok(())
    }

    /// Waits until the bundle differs from `pem`.
    pub async fn changed_from(&self, pem: &str) {
        let mut current = self.0.current.subscribe();
        // Cannot fail: `self` holds the sender.
        let _ = current.wait_for(|anchors| anchors.pem != pem).await;
    }

    pub(crate) fn was(&self, pem: &str) -> bool {
        lock(&self.0.versions).iter().any(|version| version == pem)
    }

    pub(crate) fn anchors(&self) -> Arc<Anchors> {
        self.0.current.borrow().clone()
    }
}

/// An identity that is replaced in a running process, with the bundle that verifies its peers. Clones share it.
#[derive(Clone, Debug)]
pub struct Renewable(Arc<Slot>);

#[derive(Debug)]
struct Slot {
    trust: Trust,
    current: Mutex<(Identity, Arc<CertifiedKey>)>,
    requested: Notify,
    forced: AtomicBool,
}

pub(crate) fn certified_key(identity: &Identity) -> Result<Arc<CertifiedKey>, TlsError> {
    CertifiedKey::from_der(identity.chain()?, identity.key()?, &provider())
        .map(Arc::new)
        .map_err(|e| TlsError::unusable("the certificate and its key", e))
}

impl Renewable {
    /// Makes `identity` renewable. TLS configurations that are built from it afterwards follow
    /// [`replace`](Self::replace), and follow `trust` if they are built from a version of that bundle.
    ///
    /// # Errors
    /// When certificate and key are unusable or do not match.
    pub fn new(identity: &Identity, trust: Trust) -> Result<Self, TlsError> {
        let renewable = Self(Arc::new(Slot {
            trust,
            current: Mutex::new((identity.clone(), certified_key(identity)?)),
            requested: Notify::new(),
            forced: AtomicBool::new(false),
        }));
        renewable.index(identity);
        Ok(renewable)
    }

    /// The renewable identity of which `identity` is the present or a past version.
    pub fn find(identity: &Identity) -> Option<Self> {
        lock(&INDEX).get(&identity.cert_pem)?.upgrade().map(Self)
    }

    /// The present certificate and key.
    pub fn current(&self) -> Identity {
        lock(&self.0.current).0.clone()
    }

    /// The bundle that verifies peers.
    pub fn trust(&self) -> &Trust {
        &self.0.trust
    }

    /// Presents `identity` in all later handshakes.
    ///
    /// # Errors
    /// When certificate and key are unusable or do not match; the previous ones then stay.
    pub fn replace(&self, identity: &Identity) -> Result<(), TlsError> {
        let key = certified_key(identity)?;
        self.index(identity);
        *lock(&self.0.current) = (identity.clone(), key);
        Ok(())
    }

    /// Wakes the task that renews this identity. With `force` it renews a certificate that is not due.
    pub fn request_check(&self, force: bool) {
        self.0.forced.fetch_or(force, Ordering::SeqCst);
        self.0.requested.notify_one();
    }

    /// Waits for [`request_check`](Self::request_check) and returns its `force`. Cancel safe.
    pub async fn check_requested(&self) -> bool {
        self.0.requested.notified().await;
        self.0.forced.swap(false, Ordering::SeqCst)
    }

    pub(crate) fn key(&self) -> Arc<CertifiedKey> {
        lock(&self.0.current).1.clone()
    }

    fn index(&self, identity: &Identity) {
        let mut index = lock(&INDEX);
        index.retain(|_, slot| slot.strong_count() > 0);
        index.insert(identity.cert_pem.clone(), Arc::downgrade(&self.0));
    }
}
