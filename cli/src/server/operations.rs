//! A server's certificates, and its routes and tasks beside the Kubernetes API.

use std::net::SocketAddr;
use std::sync::Arc;

use axum::Router;
use clap::Args;
use euston_apiserver::{ApiServer, MASTERS};
use euston_images::Registry;
use euston_join::JoinService;

use super::group::StoreGroup;
use super::member::Member;
use super::{backup, may_everything};
use crate::args::ServerArgs;
use crate::kubeconfig;
use crate::place::Place;
use crate::plane::{Parts, Pki, Plane};

/// The `kubernetes` Service's address, under which pods reach the API.
const SERVICE_IP: &str = "10.96.0.1";

/// Flags for certificates and backups.
#[derive(Args, Debug, Clone)]
pub(crate) struct OperationsOptions {}

/// Opens the server's certificates and writes the admin kubeconfig.
pub(super) fn open_pki(
    args: &ServerArgs,
    name: &str,
    api: SocketAddr,
    place: &Place,
) -> anyhow::Result<Pki> {
    let pki = Pki::open(&place.pki(), &sans(args, name, api))?;
    let text = kubeconfig::render(
        &format!("https://{api}"),
        pki.authority.ca_pem(),
        &pki.admin,
    );
    kubeconfig::write(&place.kubeconfig(), &text)?;
    Ok(pki)
}

/// The parts of a server that the routes and tasks use.
pub(super) struct Operations<'a> {
    pub(super) options: &'a OperationsOptions,
    pub(super) place: &'a Place,
    pub(super) pki: &'a Pki,
    pub(super) member: &'a Member,
    pub(super) images: &'a Registry,
}

impl Operations<'_> {
    /// The routes that are served on the API's port.
    pub(super) fn routes(&self, api: &ApiServer) -> Router {
        let client = api.client("system:euston:join", &[MASTERS]);
        let store = &self.member.store;
        let group = Arc::new(StoreGroup(store.clone()));
        JoinService::new(self.pki.authority.clone(), client, group)
            .router()
            .merge(backup::router(store.clone()))
            .merge(self.images.sibling_router(may_everything))
    }

    /// Starts the background tasks.
    pub(super) fn start(&self, _plane: &Plane, _parts: &mut Parts) -> anyhow::Result<()> {
        let _ = (self.options, self.place);
        Ok(())
    }
}

/// What the API server's certificate is good for.
fn sans(args: &ServerArgs, name: &str, api: SocketAddr) -> Vec<String> {
    let mut sans = euston_tls::loopback_sans(1);
    sans.extend([api.ip().to_string(), name.to_owned(), SERVICE_IP.to_owned()]);
    sans.extend(args.tls_san.iter().cloned());
    sans.sort();
    sans.dedup();
    sans
}
