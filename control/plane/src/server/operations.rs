//! A server's certificates, and its routes and tasks beside the Kubernetes API.

use std::net::SocketAddr;
use std::sync::Arc;

use euston_apiserver::routes::Routes;
use euston_apiserver::{ApiServer, MASTERS};
use euston_backup::volume_transfer::Transfers;
use euston_backup::{Recovery, Schedule, ScheduleOptions, Source, VolumeSource};
use euston_data_log::Service;
use euston_images::Registry;
use euston_join::JoinService;
use euston_machine::data_dir::DataDir;
use euston_machine::kubeconfig;
use raft_store::Store;

use super::config::Config;
use super::group::StoreGroup;
use super::member::Member;
use super::removal::{self, Removals, Sources};
use super::retirement;
use crate::library_routes;
use crate::plane::{Parts, Pki, Plane};

/// The `kubernetes` Service's address, under which pods reach the API.
const SERVICE_IP: &str = "10.96.0.1";

/// Opens the server's certificates and writes the admin kubeconfig.
pub(super) fn open_pki(
    config: &Config<'_>,
    name: &str,
    api: SocketAddr,
    place: &DataDir,
) -> anyhow::Result<Pki> {
    let pki = Pki::open(&place.pki(), &sans(config, name, api))?;
    let url = format!("https://{api}");
    let text = kubeconfig::render(&url, pki.authority.ca_pem(), &pki.admin);
    kubeconfig::write(&place.kubeconfig(), &text)?;
    pki.renewer.keep_kubeconfig(url, &pki.admin);
    Ok(pki)
}

/// The routes through which agents join a cluster that never has a second server, and those of `euston member`.
pub fn join_routes(pki: &Pki, store: &Store, api: &ApiServer, data: &Service) -> Routes {
    let group = StoreGroup {
        store: store.clone(),
        data: data.clone(),
        removals: None,
    };
    group_routes(pki, api, Arc::new(group))
}

fn group_routes(pki: &Pki, api: &ApiServer, group: Arc<StoreGroup>) -> Routes {
    let client = api.client("system:euston:join", &[MASTERS]);
    library_routes::join(&JoinService::new(pki.authority.clone(), client, group))
}

/// The parts of a server that the routes and tasks use.
pub(super) struct Operations<'a> {
    pub(super) place: &'a DataDir,
    pub(super) pki: &'a Pki,
    pub(super) member: &'a Member,
    pub(super) images: &'a Registry,
    /// For requests to nodes.
    pub(super) peers: euston_tls::HttpsClient,
}

impl Operations<'_> {
    /// The routes that are served on the API's port.
    pub(super) fn routes(&self, api: &ApiServer, data: &Service) -> Routes {
        let store = &self.member.store;
        let sources = Sources {
            data: data.clone(),
            images: self.images.clone(),
            peers: self.peers.clone(),
        };
        let client = api.client("system:euston:removal", &[MASTERS]);
        let removals = Arc::new(Removals::new(store.clone(), client, sources));
        let group = Arc::new(StoreGroup {
            store: store.clone(),
            data: data.clone(),
            removals: Some(removals.clone()),
        });
        group_routes(self.pki, api, group.clone())
            .merge(removal::routes(removals, group, data.clone()))
            .merge(retirement::service::routes(
                store.clone(),
                self.pki.authority.clone(),
            ))
            .merge(euston_backup::service::routes(
                store.clone(),
                self.source(api, data),
            ))
            .merge(library_routes::image_peers(self.images))
    }

    /// Starts the background tasks.
    pub(super) fn start(
        &self,
        backups: Option<ScheduleOptions>,
        plane: &Plane,
        parts: &mut Parts,
    ) -> anyhow::Result<()> {
        let source = self.source(&plane.api, &plane.data);
        let recovery = Recovery::pending(self.place.path(), source.volumes.clone())?;
        if let Some(options) = backups {
            let schedule = Schedule::new(options, source)?;
            plane.api.add_metrics(schedule.metrics());
            plane.health.follow_backups(schedule.status());
            parts.spawn("backup schedule", until(plane, schedule.run()));
        }
        if let Some(recovery) = recovery {
            parts.spawn("recovery after a restore", until(plane, recovery.run()));
        }
        Ok(())
    }

    fn source(&self, api: &ApiServer, data: &Service) -> Source {
        let transfers = Transfers::new(api, self.peers.clone());
        Source {
            store: self.member.store.clone(),
            data: data.clone(),
            images: self.images.clone(),
            authority: self.pki.authority.clone(),
            tokens: self.place.tokens(),
            volumes: VolumeSource::new(transfers, self.place.path()),
        }
    }
}

/// Runs `task` as a part that ends with the control plane, and no earlier.
fn until<F: Future<Output = ()>>(
    plane: &Plane,
    task: F,
) -> impl Future<Output = anyhow::Result<()>> + use<F> {
    let (ending, task) = (plane.ending(), Box::pin(task));
    async move {
        ending.run_until_cancelled(task).await;
        ending.cancelled().await;
        Ok(())
    }
}

/// The subject alternative names of the API server's certificate.
fn sans(config: &Config<'_>, name: &str, api: SocketAddr) -> Vec<String> {
    let mut sans = euston_tls::loopback_sans(1);
    sans.extend([api.ip().to_string(), name.to_owned(), SERVICE_IP.to_owned()]);
    sans.extend(config.tls_san.iter().cloned());
    sans.sort();
    sans.dedup();
    sans
}
