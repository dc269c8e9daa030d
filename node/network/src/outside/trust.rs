//! The CAs that outgoing TLS connections trust: the host's, the cluster's, and those of one pod.

use rustls::client::Resumption;
use rustls::{ClientConfig, Error, RootCertStore};
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

/// The certificates for TLS cannot be used.
#[derive(Debug, Clone, thiserror::Error)]
#[error("cannot set up TLS for requests that leave the cluster: {0}")]
pub struct TlsSetupError(pub(super) String);

/// Returns the current CA certificates of a pod. Called during a handshake that the node's CAs do not verify.
pub type PodRoots = Arc<dyn Fn() -> Arc<[CertificateDer<'static>]> + Send + Sync>;

/// The CAs that all pods of a node trust.
pub(super) struct NodeRoots {
    extra_pem: String,
    /// Loaded on first use: reading the host's certificates takes longer than the rest of a node's start.
    host: OnceLock<RootCertStore>,
    /// The host's CAs with a version of the cluster's bundle, and that version.
    merged: Mutex<Option<(String, Arc<RootCertStore>)>>,
}

impl NodeRoots {
    pub(super) fn new(extra_pem: String) -> Self {
        Self {
            extra_pem,
            host: OnceLock::new(),
            merged: Mutex::default(),
        }
    }

    /// The present CAs, which change with a rotation of the cluster's.
    pub(super) fn load(&self) -> Result<Arc<RootCertStore>, TlsSetupError> {
        let host = self.host.get_or_init(|| {
            let mut roots = RootCertStore::empty();
            // A host without certificates can still reach the cluster's own endpoints.
            roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
            roots
        });
        let bundle = euston_tls::Trust::latest(&self.extra_pem);
        let mut merged = self.merged.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((_, roots)) = merged.as_ref().filter(|(known, _)| *known == bundle) {
            return Ok(roots.clone());
        }
        let mut roots = host.clone();
        for certificate in CertificateDer::pem_slice_iter(bundle.as_bytes()) {
            let certificate = certificate.map_err(|error| TlsSetupError(error.to_string()))?;
            roots
                .add(certificate)
                .map_err(|error| TlsSetupError(error.to_string()))?;
        }
        Ok(merged.insert((bundle, Arc::new(roots))).1.clone())
    }
}

/// A client configuration. Building it does no I/O.
pub(super) fn client_config(node: Arc<NodeRoots>, pod: Option<PodRoots>) -> ClientConfig {
    let is_shared = pod.is_none();
    let mut config = euston_trust::client(AllRoots { node, pod })
        .expect("ring supports the default protocol versions")
        .with_no_client_auth();
    if !is_shared {
        // A resumed session would outlive the removal of its CA, and each pod would hold a cache.
        config.resumption = Resumption::disabled();
    }
    config
}

/// The node's CAs, and then the pod's. Both are loaded when they are needed.
struct AllRoots {
    node: Arc<NodeRoots>,
    pod: Option<PodRoots>,
}

impl euston_trust::Roots for AllRoots {
    fn with(&self, verify: &dyn Fn(&RootCertStore) -> Result<(), Error>) -> Result<(), Error> {
        let node = self.node.load();
        let node = node.map_err(|error| Error::General(error.to_string()))?;
        verify(&node).or_else(|error| {
            let own = self.pod.as_ref().map(|roots| roots());
            let own = own.filter(|own| !own.is_empty()).ok_or(error)?;
            let mut roots = RootCertStore::empty();
            roots.add_parsable_certificates(own.iter().cloned());
            verify(&roots)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};

    fn authority(expires: i32) -> CertifiedIssuer<'static, KeyPair> {
        let mut params = CertificateParams::new(["db".to_owned()]).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.not_after = rcgen::date_time_ymd(expires, 1, 1);
        CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap()
    }

    #[test]
    fn pod_roots_add_to_those_of_the_node() {
        let [cluster, own, other, expired] = [3000, 3000, 3000, 2000].map(authority);
        let issue = |ca: &CertifiedIssuer<'_, KeyPair>| {
            let params = CertificateParams::new(["db".to_owned()]).unwrap();
            params
                .signed_by(&KeyPair::generate().unwrap(), ca)
                .unwrap()
                .der()
                .clone()
        };
        let roots: Arc<[_]> = [own.der().clone(), expired.der().clone()].into();
        let roots = AllRoots {
            node: Arc::new(NodeRoots::new(cluster.pem())),
            pod: Some(Arc::new(move || roots.clone())),
        };
        for (case, leaf, name, accepted) in [
            ("the cluster's CA", issue(&cluster), "db", true),
            ("the pod's CA", issue(&own), "db", true),
            ("wrong name", issue(&own), "web", false),
            ("unknown CA", issue(&other), "db", false),
            ("self-signed", own.der().clone(), "db", true),
            ("self-signed, wrong name", own.der().clone(), "web", false),
            ("self-signed, unknown", other.der().clone(), "db", false),
            ("self-signed, expired", expired.der().clone(), "db", false),
        ] {
            let (name, now) = (name.try_into().unwrap(), rustls_pki_types::UnixTime::now());
            let result = euston_trust::verify(&roots, &leaf, &[], &name, now);
            assert_eq!(result.is_ok(), accepted, "{case}: {result:?}");
        }
    }
}
