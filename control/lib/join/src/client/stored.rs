//! The credentials that a machine stores after joining, in a directory that only its owner can
//! read.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use euston_client::ServerAddress;
use euston_tls::files::{self, Access};
use euston_tls::{Certificate, Fingerprint, Identity, TlsError};

use super::JoinError;
use crate::group::GroupId;
use crate::secret::Secret;

/// The name under which [`Identity::save`] keeps certificate and key.
pub(super) const IDENTITY: &str = "node";

/// Fingerprints, one on a line.
const FORMER_CAS: &str = "ca.former";

const CLUSTER_ID: &str = "cluster-id";

/// An agent's folder.
pub(super) struct Stored<'a>(pub(super) &'a Path);

impl Stored<'_> {
    fn path(&self, file: &str) -> PathBuf {
        self.0.join(file)
    }

    pub(super) fn ca(&self) -> Result<Option<String>, TlsError> {
        files::read(&self.path("ca.crt"))
    }

    pub(super) fn save_ca(&self, pem: &str) -> Result<(), TlsError> {
        files::write(&self.path("ca.crt"), pem, Access::Everyone)
    }

    /// The fingerprints of the CAs that this cluster has or had: its tokens name one of them.
    pub(super) fn known_cas(&self) -> Result<Vec<Fingerprint>, TlsError> {
        let mut known = Vec::new();
        if let Some(pem) = self.ca()? {
            let bundle = Certificate::parse_all(&pem)?;
            known.extend(bundle.iter().map(Certificate::fingerprint));
        }
        let former = files::read(&self.path(FORMER_CAS))?.unwrap_or_default();
        known.extend(former.lines().filter_map(|l| l.parse::<Fingerprint>().ok()));
        Ok(known)
    }

    /// Keeps `more` and all known CAs in [`known_cas`](Self::known_cas) when the bundle changes.
    pub(super) fn remember_cas(
        &self,
        more: impl IntoIterator<Item = Fingerprint>,
    ) -> Result<(), TlsError> {
        let known = self.known_cas()?.into_iter().chain(more);
        let lines: BTreeSet<String> = known.map(|ca| format!("{ca}\n")).collect();
        let text: String = lines.into_iter().collect();
        files::write(&self.path(FORMER_CAS), &text, Access::Everyone)
    }

    pub(super) fn identity(&self) -> Result<Option<Identity>, TlsError> {
        Identity::load(self.0, IDENTITY)
    }

    /// The secret that proves ownership of the node's name; generated on first use.
    pub(super) fn node_secret(&self) -> Result<Secret, JoinError> {
        let path = self.path("node.secret");
        if let Some(text) = files::read(&path)? {
            return text
                .trim()
                .parse()
                .map_err(|why| JoinError::Answer(format!("{} is damaged: {why}", path.display())));
        }
        let secret = Secret::generate();
        files::write(&path, &format!("{secret}\n"), Access::Owner)?;
        Ok(secret)
    }

    /// The cluster that last confirmed this machine as the owner of its node name.
    pub(super) fn cluster_id(&self) -> Option<GroupId> {
        let text = files::read(&self.path(CLUSTER_ID)).ok()??;
        text.trim().parse().ok()
    }

    pub(super) fn save_cluster_id(&self, id: GroupId) -> Result<(), TlsError> {
        files::write(&self.path(CLUSTER_ID), &format!("{id}\n"), Access::Everyone)
    }

    /// The servers that the cluster last reported, one per line.
    pub(super) fn servers(&self) -> Result<Vec<ServerAddress>, TlsError> {
        let text = files::read(&self.path("servers"))?.unwrap_or_default();
        Ok(text.lines().filter_map(|line| line.parse().ok()).collect())
    }

    pub(super) fn save_servers(&self, servers: &[ServerAddress]) -> Result<(), TlsError> {
        let text: String = servers.iter().map(|s| format!("https://{s}\n")).collect();
        files::write(&self.path("servers"), &text, Access::Everyone)
    }
}

/// Refuses a token that is for another cluster than the one whose CA is stored.
pub(super) fn same_cluster(
    name: &str,
    dir: &Path,
    stored_ca: &str,
    token: Option<&crate::JoinToken>,
    is_known: impl Fn(Fingerprint) -> bool,
) -> Result<(), JoinError> {
    let stored = Certificate::parse(stored_ca)?.fingerprint();
    match token {
        Some(token) if !is_known(token.ca) => Err(JoinError::OtherData {
            name: name.to_owned(),
            dir: dir.display().to_string(),
            why: format!(
                "belongs to the cluster with the CA {stored}, and the token is for {}",
                token.ca
            ),
        }),
        _ => Ok(()),
    }
}

/// The given and the discovered servers, without duplicates.
pub(super) fn union(given: &[ServerAddress], learnt: &[ServerAddress]) -> Vec<ServerAddress> {
    let mut all = given.to_vec();
    for server in learnt {
        if !all.contains(server) {
            all.push(server.clone());
        }
    }
    all
}
