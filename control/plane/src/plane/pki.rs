//! The certificates of a control plane.

use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;

use anyhow::Context;
use euston_apiserver::{FrontProxy, MASTERS};
use euston_tls::{Authority, Identity};

use crate::certificate::Renewer;

/// The organization of the certificates that may act as a Raft member.
pub(crate) const SERVERS: &str = "euston:servers";

/// The CA and the identities of a control plane.
pub struct Pki {
    /// Signs everything.
    pub authority: Arc<Authority>,
    /// The API server's serving certificate.
    pub server: Identity,
    /// For the kubeconfig.
    pub admin: Identity,
    /// This server's client certificate for nodes and other servers.
    pub(crate) node_client: Identity,
    /// Its client certificate for aggregated API servers.
    pub(crate) front_proxy: Identity,
    /// Renews all identities. The fields above are their initial versions; TLS configurations built from them
    /// follow each renewal.
    pub renewer: Arc<Renewer>,
}

impl Pki {
    /// Loads what is in `dir`, and makes what is missing. The server is reached under `sans`.
    ///
    /// # Errors
    /// When files cannot be read or written.
    pub fn open(dir: &Path, sans: &[String]) -> anyhow::Result<Self> {
        let make = || {
            let authority = Arc::new(Authority::load_or_create(dir)?);
            let admin = authority.ensure_client(dir, "admin", "kubernetes-admin", &[MASTERS])?;
            anyhow::Ok(Self {
                server: authority.ensure_server(dir, "apiserver", "kube-apiserver", &[], sans)?,
                node_client: authority.ensure_client(
                    dir,
                    "apiserver-node-client",
                    "system:kube-apiserver",
                    &[MASTERS],
                )?,
                front_proxy: authority.ensure_client(dir, "front-proxy", FrontProxy::NAME, &[])?,
                renewer: Renewer::start(authority.clone(), dir, &admin)?,
                admin,
                authority,
            })
        };
        make().context("cannot prepare the cluster's certificates")
    }

    /// The identity of a server's Raft member.
    pub fn peer(&self, dir: &Path, name: &str, address: IpAddr) -> anyhow::Result<Identity> {
        let subject = format!("euston:server:{name}");
        let sans = [address.to_string()];
        Ok(self
            .authority
            .ensure_server(dir, "peer", &subject, &[SERVERS], &sans)?)
    }

    /// The identity of a node in this process, stored under the name `file`.
    pub fn node(
        &self,
        dir: &Path,
        file: &str,
        name: &str,
        address: IpAddr,
    ) -> anyhow::Result<Identity> {
        let subject = format!("system:node:{name}");
        let sans = [address.to_string(), name.to_owned()];
        Ok(self
            .authority
            .ensure_server(dir, file, &subject, &["system:nodes"], &sans)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn certificates_are_kept_over_a_restart() {
        let dir = tempfile::tempdir().unwrap();
        let sans = euston_tls::loopback_sans(3);
        let first = Pki::open(dir.path(), &sans).unwrap();
        let second = Pki::open(dir.path(), &sans).unwrap();
        assert_eq!(first.admin.cert_pem, second.admin.cert_pem);
        assert_eq!(first.server.cert_pem, second.server.cert_pem);
        let admin = first.admin.subject().unwrap();
        assert_eq!(
            (admin.common_name.as_str(), admin.organizations),
            ("kubernetes-admin", vec![MASTERS.to_owned()])
        );
    }
}
