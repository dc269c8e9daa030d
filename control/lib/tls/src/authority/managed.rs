//! The certificates of this process that the authority stores and renews.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use rustls::client::verify_server_name;
use rustls::server::ParsedCertificate;
use rustls_pki_types::ServerName;

use super::{Authority, Usage};
use crate::renewable::{certified_key, lock};
use crate::{Certificate, Identity, Renewable, TlsError};

/// What a certificate is for, and where it is stored.
struct Spec {
    dir: PathBuf,
    name: String,
    common_name: String,
    organizations: Vec<String>,
    sans: Vec<String>,
    usage: Usage,
}

pub(super) struct Managed {
    spec: Spec,
    identity: Renewable,
}

impl Authority {
    /// As [`ensure_server`](Self::ensure_server), for a client certificate.
    ///
    /// # Errors
    /// When files cannot be read or written, or issuing fails.
    pub fn ensure_client(
        &self,
        dir: &Path,
        name: &str,
        common_name: &str,
        organizations: &[&str],
    ) -> Result<Identity, TlsError> {
        self.ensure(Spec::new(dir, name, common_name, organizations))
    }

    /// The server identity stored as `name` in `dir` where it still fits (this CA, these names, not
    /// [due](Certificate::is_due), key and certificate a pair), else a new one, stored. It is [`Renewable`], and
    /// [`renew`](Self::renew) keeps it valid.
    ///
    /// # Errors
    /// When files cannot be read or written, or issuing fails.
    pub fn ensure_server(
        &self,
        dir: &Path,
        name: &str,
        common_name: &str,
        organizations: &[&str],
        sans: &[String],
    ) -> Result<Identity, TlsError> {
        self.ensure(Spec {
            sans: sans.to_vec(),
            usage: Usage::Server,
            ..Spec::new(dir, name, common_name, organizations)
        })
    }

    /// Names and present certificates (PEM) of the managed identities.
    pub fn certificates(&self) -> Vec<(String, String)> {
        let entry = |one: &Arc<Managed>| (one.spec.name.clone(), one.identity.current().cert_pem);
        lock(&self.managed).iter().map(entry).collect()
    }

    /// Replaces each managed certificate that is due by the wall clock or is signed by a CA that a rotation has
    /// superseded; with `force`, all. Returns their names. Blocks on the disk.
    ///
    /// # Errors
    /// When issuing fails. A certificate that cannot be stored is used anyway, with a warning.
    pub fn renew(&self, force: bool) -> Result<Vec<String>, TlsError> {
        let _writing = lock(&self.writing);
        let managed = lock(&self.managed).clone();
        let mut renewed = Vec::new();
        for one in &managed {
            if force || self.check_age(&one.identity.current(), &one.spec).is_err() {
                let issued = self.issue_for(&one.spec)?;
                one.identity.replace(&issued)?;
                renewed.push((&one.spec, issued));
            }
        }
        // After all replacements, so that a slow disk delays no handshake.
        for (spec, issued) in &renewed {
            if let Err(error) = issued.save(&spec.dir, &spec.name) {
                tracing::warn!(%error, name = %spec.name, "a renewed certificate is in use but was not stored");
            }
        }
        Ok(renewed.iter().map(|(spec, _)| spec.name.clone()).collect())
    }

    fn ensure(&self, spec: Spec) -> Result<Identity, TlsError> {
        let _writing = lock(&self.writing);
        let stored = Identity::load(&spec.dir, &spec.name)?.filter(|stored| {
            let checked = spec.check(stored).and_then(|()| self.check_age(stored, &spec));
            let log = |reason: &TlsError| tracing::info!(name = %spec.name, %reason, "replacing a stored certificate");
            checked.inspect_err(log).is_ok()
        });
        let current = match stored {
            Some(stored) => stored,
            None => {
                let issued = self.issue_for(&spec)?;
                issued.save(&spec.dir, &spec.name)?;
                issued
            }
        };
        let mut managed = lock(&self.managed);
        let is_same = |one: &Arc<Managed>| one.spec.dir == spec.dir && one.spec.name == spec.name;
        let identity = match managed.iter().position(is_same) {
            Some(at) => {
                managed[at].identity.replace(&current)?;
                managed.remove(at).identity.clone()
            }
            None => Renewable::new(&current, self.trust.clone())?,
        };
        managed.push(Arc::new(Managed { spec, identity }));
        Ok(current)
    }

    fn check_age(&self, identity: &Identity, spec: &Spec) -> Result<(), TlsError> {
        let certificate = Certificate::parse(&identity.cert_pem)?;
        if certificate.is_due(SystemTime::now()) {
            return Err(spec.unusable("it is due for renewal"));
        }
        if !certificate.is_issued_by(&self.signers().signer(spec.usage).certificate) {
            return Err(spec.unusable("it is signed by another CA"));
        }
        Ok(())
    }

    fn issue_for(&self, spec: &Spec) -> Result<Identity, TlsError> {
        let organizations: Vec<&str> = spec.organizations.iter().map(String::as_str).collect();
        self.issue(&spec.common_name, &organizations, &spec.sans, spec.usage)
    }
}

impl Spec {
    fn new(dir: &Path, name: &str, common_name: &str, organizations: &[&str]) -> Self {
        Self {
            dir: dir.to_owned(),
            name: name.to_owned(),
            common_name: common_name.to_owned(),
            organizations: organizations.iter().map(|o| (*o).to_owned()).collect(),
            sans: Vec::new(),
            usage: Usage::Client,
        }
    }

    /// Checks subject, names, and that key and certificate are a pair.
    fn check(&self, identity: &Identity) -> Result<(), TlsError> {
        let subject = identity.subject()?;
        if subject.common_name != self.common_name || subject.organizations != self.organizations {
            return Err(self.unusable(format!("it is for {subject:?}")));
        }
        certified_key(identity)?;
        let chain = identity.chain()?;
        let leaf = ParsedCertificate::try_from(&chain[0]).map_err(|e| self.unusable(e))?;
        for san in &self.sans {
            let host = ServerName::try_from(san.as_str())
                .map_err(|e| self.unusable(format!("{san:?} is not a server name: {e}")))?;
            verify_server_name(&leaf, &host).map_err(|e| self.unusable(e))?;
        }
        Ok(())
    }

    fn unusable(&self, why: impl ToString) -> TlsError {
        TlsError::unusable(format!("certificate {}", self.common_name), why)
    }
}
