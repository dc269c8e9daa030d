//! The disk space of pods: each write reserves its part first, and fails with "no space" at a limit.
//!
//! [`policy`] has the limits of a file system, [`meter`] the usage of a namespace or a claim, and [`account`] combines them.
//! Deletions are not tracked. Instead, usage is measured again before a write is refused.

mod account;
mod meter;
mod policy;
#[cfg(test)]
mod tests;

use super::tree::Size;
use super::{memory, standby};
use crate::eviction::threshold::{EvictionThresholds, Signal};
use account::{Account, Claim, FileSystem, Medium, Namespace, Owner, REFRESH_AGE};
use ahash::{AHashMap, AHashSet};
use euston_sandbox::space::{BLOCK_BYTES, Growth, Reservation, Space, no_space};
use euston_shares::Tenant;
use meter::Meter;
use parking_lot::Mutex;
use policy::Holder;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;

/// The age at which a claim without writes is measured again: the kubelet's `volumeStatsAggPeriod`.
const IDLE_AGE: Duration = Duration::from_secs(60);
/// A claim with this much available is not full, whatever write has failed.
const FULL_BELOW_BYTES: u64 = 16 << 20;

/// The file systems of a node, and what namespaces and claims have on them.
pub(crate) struct Disks {
    data: Arc<FileSystem>,
    device: Option<u64>,
    memory_threshold: u64,
    others: Mutex<AHashMap<Option<u64>, Arc<FileSystem>>>,
    /// By device and name.
    namespaces: Mutex<AHashMap<NamespaceKey, Arc<Account>>>,
    /// By directory.
    claims: Mutex<AHashMap<PathBuf, Arc<Claim>>>,
}

type NamespaceKey = (Option<u64>, Box<str>);

/// The usage of a claim.
pub(crate) struct ClaimUsage {
    pub(crate) used: Size,
    pub(crate) available: Size,
    pub(crate) full: Option<Full>,
}

/// Why writes to a claim fail.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Full {
    Size,
    Disk,
}

fn device(path: &Path) -> Option<u64> {
    path.metadata().ok().map(|found| found.dev())
}

impl Disks {
    /// Measurements run on the calling runtime.
    pub(crate) fn new(
        data_dir: &Path,
        thresholds: &EvictionThresholds,
        memory_bytes: u64,
    ) -> Arc<Self> {
        Arc::new(Self {
            data: Arc::new(FileSystem {
                path: data_dir.to_owned(),
                medium: Medium::Data(thresholds.clone()),
                totals: Mutex::default(),
                runtime: Handle::current(),
            }),
            device: device(data_dir),
            memory_threshold: thresholds.of(Signal::Memory, memory_bytes),
            others: Mutex::default(),
            namespaces: Mutex::default(),
            claims: Mutex::default(),
        })
    }

    /// The space of the directories of a namespace's pods.
    pub(crate) fn of_pods(self: &Arc<Self>, namespace: &str) -> Arc<dyn Space> {
        self.account(namespace, (self.device, self.data.clone()))
    }

    /// The space for the node's temporary files in `dir`.
    pub(crate) fn of_node(&self, dir: &Path) -> Arc<dyn Space> {
        unmeasured(self.file_system(dir).1, Holder::Node)
    }

    /// The space of a pod's volume, which is `dir` or its target. `file` is the inode of a file of it that is mounted alone.
    /// `None` for a host path on another file system.
    pub(crate) fn of_volume(
        self: &Arc<Self>,
        namespace: &str,
        dir: &Path,
        file: Option<u64>,
    ) -> Option<Arc<dyn Space>> {
        let Ok(target) = dir.read_link() else {
            return Some(self.of_pods(namespace));
        };
        let is_memory =
            memory::root(&self.data.path.join("pods")).is_ok_and(|root| target.starts_with(root));
        if is_memory || target.parent() == Some(&self.data.path.join("volumes")) {
            let claim = (!is_memory).then(|| self.claim(&target, namespace));
            let account = self.claim_account(namespace, &target, claim);
            if let (Some(inode), Some(claim), Some(owner)) =
                (file, &account.claim, account.namespace())
            {
                let mut linked = owner.linked.lock();
                linked.retain(|_, claim| claim.strong_count() > 0);
                linked.insert(inode, Arc::downgrade(claim));
            }
            return Some(Arc::new(account));
        }
        let is_shared = device(&target) == self.device || self.data.path.starts_with(&target);
        is_shared.then(|| unmeasured(self.data.clone(), Holder::HostPath))
    }

    /// The space of an upload in `dir`.
    pub(crate) fn of_upload(
        self: &Arc<Self>,
        namespace: &str,
        dir: &Path,
        bytes_max: Option<u64>,
    ) -> Arc<dyn Space> {
        let claim = self.claim(dir, namespace);
        *claim.bytes_max.lock() = bytes_max;
        Arc::new(self.claim_account(namespace, dir, Some(claim)))
    }

    /// Counts the directory of a claim for its namespace, and sets the size that is enforced.
    pub(crate) fn set_claim(&self, dir: &Path, namespace: &str, bytes_max: Option<u64>) {
        *self.claim(dir, namespace).bytes_max.lock() = bytes_max;
    }

    /// The namespace of the claim in `dir`.
    pub(crate) fn tenant_of(&self, dir: &Path) -> Option<Tenant> {
        Some(self.claims.lock().get(dir)?.meter.tenant.clone())
    }

    /// Measures a claim whose content was replaced.
    pub(crate) async fn measure_claim(&self, dir: &Path) {
        let claim = self.claims.lock().get(dir).cloned();
        if let Some(claim) = claim {
            claim.meter.clone().measure().await;
        }
    }

    /// The last measurement of the claim in `dir`. Starts the next if it is due. Blocks.
    pub(crate) fn usage(self: &Arc<Self>, dir: &Path) -> Option<ClaimUsage> {
        let claim = self.claims.lock().get(dir)?.clone();
        let (measured, since) = claim.meter.read();
        let age = if since == Size::default() {
            IDLE_AGE
        } else {
            REFRESH_AGE
        };
        claim.meter.refresh(&self.data.runtime, age);
        let (used, namespace) = (measured?, claim.meter.tenant.namespace_name()?);
        let account = self.claim_account(namespace, dir, Some(claim.clone()));
        let (by_size, by_disk) = account.available(used);
        let mut refused = claim.refused.lock();
        let bytes = refused
            .unwrap_or_default()
            .bytes
            .clamp(BLOCK_BYTES, FULL_BELOW_BYTES);
        let needed = Size { bytes, files: 1 };
        let full = match by_size {
            Some(left) if !needed.fits(left) => Some(Full::Size),
            _ => (!needed.fits(by_disk)).then_some(Full::Disk),
        };
        refused.take_if(|_| full.is_none() || used == Size::default());
        for meter in account
            .meters()
            .filter(|meter| full.is_some() || meter.read().0.is_none())
        {
            meter.refresh(&self.data.runtime, REFRESH_AGE);
        }
        let available = by_size.map_or(by_disk, |left| left.combine(by_disk, u64::min));
        Some(ClaimUsage {
            used,
            available,
            full,
        })
    }

    /// Forgets unused claims that are not `listed`, and then unused namespaces without claims.
    pub(crate) fn prune(&self, listed: impl Fn(&Path) -> bool) {
        let mut claims = self.claims.lock();
        claims.retain(|dir, claim| Arc::strong_count(claim) > 1 || listed(dir) || dir.exists());
        let owners: AHashSet<_> = claims
            .values()
            .filter_map(|claim| claim.meter.tenant.namespace_name())
            .collect();
        self.namespaces.lock().retain(|(_, name), account| {
            let is_shared =
                matches!(&account.owner, Owner::Namespace(own) if Arc::strong_count(own) > 1);
            is_shared || Arc::strong_count(account) > 1 || owners.contains(&**name)
        });
    }

    fn claim(&self, dir: &Path, namespace: &str) -> Arc<Claim> {
        let (mut claims, tenant) = (self.claims.lock(), Tenant::namespace(namespace));
        // A retained volume can pass to another namespace.
        if let Some(claim) = claims.get(dir).filter(|claim| claim.meter.tenant == tenant) {
            return claim.clone();
        }
        let dirs = vec![dir.to_owned()];
        let claim = Arc::new(Claim {
            meter: Meter::new(tenant, move || dirs.clone()),
            bytes_max: Mutex::default(),
            refused: Mutex::default(),
        });
        claims.insert(dir.to_owned(), claim.clone());
        claim
    }

    fn claim_account(
        self: &Arc<Self>,
        namespace: &str,
        dir: &Path,
        claim: Option<Arc<Claim>>,
    ) -> Account {
        Account {
            claim,
            ..Account::clone(&self.account(namespace, self.file_system(dir)))
        }
    }

    fn account(
        self: &Arc<Self>,
        namespace: &str,
        (device, disk): (Option<u64>, Arc<FileSystem>),
    ) -> Arc<Account> {
        let create = || {
            let (disks, name) = (Arc::downgrade(self), namespace.to_owned());
            let dirs = move || {
                disks
                    .upgrade()
                    .map_or_else(Vec::new, |disks| disks.dirs(&name, device))
            };
            let owner = Owner::Namespace(Arc::new(Namespace {
                meter: Meter::new(Tenant::namespace(namespace), dirs),
                linked: Mutex::default(),
            }));
            Arc::new(Account {
                disk,
                owner,
                claim: None,
            })
        };
        self.namespaces
            .lock()
            .entry((device, namespace.into()))
            .or_insert_with(create)
            .clone()
    }

    /// The device and the file system of `dir`.
    fn file_system(&self, dir: &Path) -> (Option<u64>, Arc<FileSystem>) {
        let own = device(dir).or(self.device);
        if own == self.device {
            return (own, self.data.clone());
        }
        let create = || {
            let top = dir.ancestors().take_while(|dir| device(dir) == own).last();
            Arc::new(FileSystem {
                path: top.unwrap_or(dir).to_owned(),
                medium: match euston_platform::files::shared_memory().and_then(device) == own {
                    true => Medium::Memory(self.memory_threshold, Mutex::default()),
                    false => Medium::Other,
                },
                totals: Mutex::default(),
                runtime: self.data.runtime.clone(),
            })
        };
        (
            own,
            self.others.lock().entry(own).or_insert_with(create).clone(),
        )
    }

    /// The directories of a namespace's pods, warm standbys and claims on a device.
    fn dirs(&self, namespace: &str, on: Option<u64>) -> Vec<PathBuf> {
        let pods = self.data.path.join("pods");
        let roots = memory::root(&pods).into_iter().chain([pods.clone()]);
        let entries = roots.flat_map(std::fs::read_dir).flatten().flatten();
        let mut dirs: Vec<_> = entries
            .map(|entry| entry.path())
            .filter(|dir| namespace_of(dir) == namespace)
            .collect();
        for (dir, claim) in self.claims.lock().iter() {
            if claim.meter.tenant.namespace_name() == Some(namespace) {
                dirs.push(dir.clone());
            }
        }
        dirs.retain(|dir| device(dir) == on);
        dirs
    }
}

fn unmeasured(disk: Arc<FileSystem>, holder: Holder<'static>) -> Arc<dyn Space> {
    Arc::new(Account {
        disk,
        owner: Owner::Unmeasured(holder),
        claim: None,
    })
}

fn namespace_of(pod_dir: &Path) -> &str {
    let name = pod_dir
        .file_name()
        .and_then(|name| name.to_str())
        .unwrap_or_default();
    name.trim_start_matches(standby::PREFIX)
        .split('_')
        .next()
        .unwrap_or_default()
}

/// The namespace that has the directory of a pod or of a warm standby.
pub(crate) fn tenant(pod_dir: &Path) -> Tenant {
    Tenant::namespace(namespace_of(pod_dir))
}

/// Reserves the space for files that the node copies for a container. It does not wait for a measurement, which would need
/// another of the threads for disk operations.
pub(super) fn reserve_copy(
    space: Option<&dyn Space>,
    bytes: u64,
    files: u64,
) -> std::io::Result<Option<Reservation>> {
    let growth = Growth::new(bytes, files).overhead();
    space
        .map(|space| space.try_reserve(growth).ok_or_else(no_space))
        .transpose()
}
