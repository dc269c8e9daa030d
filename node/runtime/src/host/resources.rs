//! What the components and triggers of one container share: its network identity, directories and connections.

use crate::error::ConfigResult;
use crate::host::blobs::ReplicatedBlobs;
use crate::host::bucket_client::Calls;
use crate::host::keyvalue;
use crate::host::messaging::{self, PodMessaging};
use crate::host::outbound::Outbound;
use crate::host::sqlite::{ReplicatedSqlite, broker_access};
use euston_data::names::Bindings;
use euston_data::{DataLog, Name};
use euston_data_node::Manager;
use euston_databases::Allow;
use euston_interfaces::policy::Capabilities;
use euston_interfaces::{Provider, uses};
use euston_sandbox::databases::{DatabasePools, Databases, SqliteFile, SqliteServices};
use euston_sandbox::sockets::{NoSockets, Sockets};
use euston_sandbox::{Blobstore, KeyValue, Mount, Output};
use k8s_openapi::api::core::v1::Pod;
use std::collections::BTreeMap;
use std::path::{Component, Path};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

/// The path in the container at which `wasi:blobstore` keeps its objects.
const BLOBSTORE_ANNOTATION: &str = "euston.dev/blobstore";
const BLOBSTORE_DEFAULT: &str = "/blobstore";

/// The innermost mount that contains a path of the container, and the path within it.
pub(crate) fn locate<'a>(mounts: &'a [Mount], path: &'a str) -> Option<(&'a Mount, &'a Path)> {
    let path = Path::new(path);
    if path.components().any(|part| part == Component::ParentDir) {
        return None;
    }
    let within = mounts
        .iter()
        .filter_map(|mount| Some((mount, path.strip_prefix(&mount.guest).ok()?)));
    within.min_by_key(|(_, rest)| rest.components().count())
}

/// The replicated databases that a pod's annotations name.
pub(crate) fn bindings(pod: &Pod) -> ConfigResult<Option<Bindings>> {
    let annotations = pod.metadata.annotations.as_ref();
    Ok(annotations.map_or(Ok(None), Bindings::of)?)
}

/// What a container's backends are made from.
pub(crate) struct PodResources<'a> {
    pub(crate) pod: &'a Pod,
    pub(crate) allowed: Capabilities,
    /// All of the container's mounts, whether or not its guests see them.
    pub(crate) mounts: Arc<[Mount]>,
    pub(crate) output: Arc<dyn Output>,
    pub(crate) network: Arc<Outbound>,
    pub(crate) key_value: &'a Arc<Calls>,
    pub(crate) messaging: &'a Arc<messaging::Client>,
    pub(crate) data_log: &'a Arc<dyn DataLog>,
    pub(crate) replicated_sqlite: &'a Manager,
    /// `None` if the pod's data is not replicated.
    pub(crate) bindings: Option<Bindings>,
    /// Whether a volume or a file of the image is at a path.
    pub(crate) is_supplied: &'a (dyn Fn(&str) -> bool + Sync),
    /// Set once a database or the blob store is found to be in files of the container.
    pub(crate) has_local_data: AtomicBool,
    /// Set once a component gets a SQLite database that a node runs.
    pub(crate) has_sqlite: AtomicBool,
    /// Created on first use.
    pub(crate) buckets: OnceLock<Arc<dyn KeyValue>>,
    pub(crate) pools: OnceLock<DatabasePools>,
}

impl PodResources<'_> {
    /// The buckets that the pod declares.
    pub(crate) fn buckets(&self) -> Arc<dyn KeyValue> {
        let open = || keyvalue::of_pod(self.key_value, self.pod, self.output.clone());
        self.buckets.get_or_init(open).clone()
    }

    /// The subjects of the pod's namespace.
    pub(crate) fn messaging(&self) -> PodMessaging {
        PodMessaging::new(self.messaging, &self.network)
    }

    /// The sockets of a client in the host, which needs `capability` instead of `sockets`.
    pub(crate) fn client_sockets(&self, capability: Capabilities) -> Arc<dyn Sockets> {
        match self.allowed.contains(capability) {
            true => self.network.clone(),
            false => Arc::new(NoSockets),
        }
    }

    /// The container's database connections.
    pub(crate) fn pools(&self) -> DatabasePools {
        let create = || {
            let sockets = self.client_sockets(Capabilities::DATABASES);
            DatabasePools::new(sockets, self.network.trust.tls(), self.output.clone())
        };
        self.pools.get_or_init(create).clone()
    }

    /// The replicated database, as `select` names it, that takes the place of the files at `path`. `None` if they stay files.
    pub(crate) fn replicated(
        &self,
        path: &str,
        select: impl FnOnce(&Bindings) -> String,
    ) -> ConfigResult<Option<Name>> {
        let Some(bindings) = self.bindings.as_ref().filter(|_| !(self.is_supplied)(path)) else {
            self.has_local_data.store(true, Ordering::Relaxed);
            return Ok(None);
        };
        let namespace = self.pod.metadata.namespace.as_deref().unwrap_or_default();
        Ok(Some(Name::new(namespace, &select(bindings))?))
    }

    /// Whether the backends that were built so far keep all their data in replicated databases.
    pub(crate) fn is_replicated(&self) -> bool {
        self.bindings.is_some() && !self.has_local_data.load(Ordering::Relaxed)
    }

    /// The databases of a component that may connect to what `allow` accepts, and has these SQLite labels and paths. A
    /// label without storage is an error if `is_required`. `services` are its databases on other servers.
    pub(crate) fn databases<'l>(
        &self,
        allow: Arc<Allow>,
        labels: impl IntoIterator<Item = (&'l str, String)>,
        mut services: SqliteServices,
        is_required: bool,
    ) -> ConfigResult<Arc<Databases>> {
        let mut sqlite = BTreeMap::from_iter(services.keys().map(|label| (label.clone(), None)));
        for (label, path) in labels {
            self.has_sqlite.store(true, Ordering::Relaxed);
            let mut file = None;
            if let Some(name) = self.replicated(&path, |bindings| bindings.sqlite(label))? {
                let service = ReplicatedSqlite {
                    manager: self.replicated_sqlite.clone(),
                    name,
                    permission: self.network.permission.clone(),
                    brokers: broker_access(&self.network, &*allow),
                };
                services.insert(label.to_owned(), Arc::new(service));
            } else {
                file = self.sqlite_file(&path);
                if file.is_none() && is_required {
                    let why =
                        format!("the SQLite database {label:?} at {path} needs a writable volume");
                    return Err(why.into());
                }
            }
            sqlite.insert(label.to_owned(), file);
        }
        Ok(Arc::new(Databases {
            pools: self.pools().with_sqlite(services),
            allow,
            sqlite,
        }))
    }

    /// The file of a SQLite database; `None` if the path is not writable.
    fn sqlite_file(&self, path: &str) -> Option<SqliteFile> {
        let (mount, path) = locate(&self.mounts, path).filter(|(mount, _)| !mount.read_only)?;
        Some(SqliteFile {
            dir: mount.host.clone(),
            path: path.to_owned(),
        })
    }

    /// The blob store, for a component that imports it.
    pub(crate) fn blobstore(&self, imports: &[String]) -> ConfigResult<Option<Arc<Blobstore>>> {
        if !uses(imports, Provider::Blobstore) {
            return Ok(None);
        }
        let annotations = self.pod.metadata.annotations.as_ref();
        let path = annotations
            .and_then(|all| all.get(BLOBSTORE_ANNOTATION))
            .map_or(BLOBSTORE_DEFAULT, String::as_str);
        if let Some(name) = self.replicated(path, Bindings::blobstore)? {
            let storage = ReplicatedBlobs::new(self.data_log.clone(), name);
            return Ok(Some(Arc::new(Blobstore::with_storage(storage))));
        }
        let (mount, within) = locate(&self.mounts, path).ok_or_else(|| {
            format!("wasi:blobstore has no storage at {path:?}: mount a volume there, or set the annotation {BLOBSTORE_ANNOTATION} to a volume's mount path")
        })?;
        let store = Blobstore::new(mount.host.clone(), within, mount.read_only);
        let namespace = self.pod.metadata.namespace.as_deref().unwrap_or_default();
        Ok(Some(Arc::new(
            store.for_tenant(euston_shares::Tenant::namespace(namespace)),
        )))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_belongs_to_the_innermost_mount() {
        let mounts = ["/", "/data/db", "/data/"].map(|guest| Mount {
            host: guest.into(),
            guest: guest.to_owned(),
            read_only: false,
        });
        for (path, expect) in [
            ("/data/db/a.db", Some(("/data/db", "a.db"))),
            ("/data/dbs", Some(("/data/", "dbs"))),
            ("/data", Some(("/data/", ""))),
            ("/.spin/a.db", Some(("/", ".spin/a.db"))),
            ("/data/../a", None),
            ("data", None),
        ] {
            let found = locate(&mounts, path)
                .map(|(mount, rest)| (mount.guest.as_str(), rest.to_str().unwrap()));
            assert_eq!(found, expect, "{path}");
        }
    }
}
