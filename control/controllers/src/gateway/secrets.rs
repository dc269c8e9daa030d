//! Checks the content of the Secrets that the gateway uses. Each version is read once.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::SystemTime;

use euston_client::{Api, ObjectKey};
use euston_gateway::passwords::Passwords;
use euston_gateway::policy::BasicAuth;
use euston_tls::Certificate;
use k8s_openapi::api::core::v1::Secret;
use parking_lot::Mutex;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;

use crate::Shared;
use crate::error::{Attempt, Error};

/// What is wrong with a Secret.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Fault {
    Missing,
    /// A sentence with the cause and the remedy.
    Invalid(String),
}

struct Checked {
    version: Option<String>,
    /// When it expires, if that can be read.
    certificate: Result<Option<SystemTime>, &'static str>,
    /// As a file, and as a map.
    passwords: [Option<String>; 2],
}

/// The results for the Secrets that exist and have been asked for.
pub(crate) struct SecretChecks {
    shared: Arc<Shared>,
    known: Arc<Mutex<HashMap<ObjectKey, Arc<Checked>>>>,
}

fn check_certificate(chain: &[u8], key: &[u8]) -> Result<Option<SystemTime>, &'static str> {
    let all = CertificateDer::pem_slice_iter(chain)
        .collect::<Result<Vec<_>, _>>()
        .ok();
    let all = all
        .filter(|all| !all.is_empty())
        .ok_or("tls.crt holds no certificate in PEM")?;
    let key = PrivateKeyDer::from_pem_slice(key).ok();
    let key = key.and_then(|key| rustls::crypto::ring::sign::any_supported_type(&key).ok());
    let both = CertifiedKey::new(
        all,
        key.ok_or("tls.key holds no private key that can be used")?,
    );
    both.keys_match()
        .map_err(|_| "tls.key does not belong to tls.crt")?;
    Ok(Certificate::parse(&String::from_utf8_lossy(chain))
        .ok()
        .map(|leaf| leaf.not_after))
}

fn check(secret: &Secret) -> Checked {
    let entries = || {
        secret
            .data
            .iter()
            .flatten()
            .map(|(key, value)| (&**key, &*value.0))
    };
    let part = |name| {
        entries()
            .find(|(key, _)| *key == name)
            .map_or(&[][..], |(_, value)| value)
    };
    Checked {
        version: secret.metadata.resource_version.clone(),
        certificate: check_certificate(part("tls.crt"), part("tls.key")),
        passwords: [false, true].map(|is_map| Passwords::read(entries(), is_map).problem()),
    }
}

impl SecretChecks {
    pub(crate) fn new(shared: Arc<Shared>) -> Self {
        let known = Arc::<Mutex<HashMap<_, _>>>::default();
        let forgetting = known.clone();
        shared.informers.secrets.on_change(move |delta| {
            if let Some(old) = delta.old {
                forgetting.lock().remove(&ObjectKey::of(&old.metadata));
            }
        });
        Self { shared, known }
    }

    async fn get(&self, namespace: &str, name: &str) -> Result<Option<Arc<Checked>>, Error> {
        let key = ObjectKey::new(namespace, name);
        let Some(cached) = self.shared.informers.secrets.get_key(&key) else {
            return Ok(None);
        };
        let known = self.known.lock().get(&key).cloned();
        if let Some(known) = known.filter(|known| known.version == cached.metadata.resource_version)
        {
            return Ok(Some(known));
        }
        let api = Api::<Secret>::namespaced(self.shared.client.clone(), namespace);
        let secret = api
            .get_opt(name)
            .await
            .attempting(|| format!("read Secret {key}"))?;
        let checked = secret.map(|secret| Arc::new(check(&secret)));
        self.known
            .lock()
            .extend(checked.clone().map(|checked| (key, checked)));
        Ok(checked)
    }

    pub(crate) async fn certificate(
        &self,
        namespace: &str,
        name: &str,
    ) -> Result<Option<Fault>, Error> {
        let why = match self
            .get(namespace, name)
            .await?
            .map(|checked| checked.certificate)
        {
            None => return Ok(Some(Fault::Missing)),
            Some(Err(why)) => why,
            Some(Ok(Some(end))) if end < SystemTime::now() => "its certificate has expired",
            Some(Ok(_)) => return Ok(None),
        };
        Ok(Some(Fault::Invalid(format!(
            "The Secret {name:?} must be replaced: {why}. Running nodes keep an earlier certificate while it is valid"
        ))))
    }

    pub(crate) async fn passwords(
        &self,
        namespace: &str,
        auth: &BasicAuth,
    ) -> Result<Option<Fault>, Error> {
        let Some(checked) = self.get(namespace, &auth.secret).await? else {
            return Ok(Some(Fault::Missing));
        };
        let why = checked.passwords[usize::from(auth.is_map)].as_ref();
        Ok(why.map(|why| {
            Fault::Invalid(format!(
                "Users in the Secret {:?} cannot sign in: {why}",
                &*auth.secret
            ))
        }))
    }
}
