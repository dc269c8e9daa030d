//! The files that a base image would provide: trusted CAs and time zones.
//!
//! The node has one copy, which containers mount read-only. It is written when the first container needs it.

use super::image_files::ImageFiles;
use super::{ContainerMounts, zone_files};
use base64::prelude::{BASE64_STANDARD, Engine};
use euston_runtime::disk::on_disk;
use euston_sandbox::{HostDir, LazyPopulator, Mount};
use euston_tls::Trust;
use futures::future::BoxFuture;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use std::{fs, io};
use tokio_util::sync::CancellationToken;

pub(super) const CERTIFICATES: &str = "etc/ssl/certs";
const TIME_ZONES: &str = "usr/share/zoneinfo";
/// The path of the CA bundle below a root.
pub(super) const CA_BUNDLE: &str = "etc/ssl/certs/ca-certificates.crt";
/// Bytes in a line of PEM (RFC 7468).
const PEM_LINE_BYTES: usize = 48;
/// How long a sandbox waits for the files.
const WRITE_MAX: Duration = Duration::from_secs(30);
const RETRY: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(crate) struct SystemFiles {
    dir: PathBuf,
    /// The host's CAs in PEM. Read once, as for the requests of handlers.
    host_cas: OnceLock<String>,
    needed: CancellationToken,
    /// The first attempt to write the files has ended.
    attempted: CancellationToken,
    /// The same without a lock, for each new sandbox.
    is_attempted: AtomicBool,
}

/// What one container gets.
#[derive(Default)]
pub(crate) struct Provided {
    pub(crate) mounts: Vec<Mount>,
    /// The CA bundle, if the container has files in the same directory, which a mount would hide.
    pub(crate) ca_bundle: Option<PathBuf>,
}

impl SystemFiles {
    pub(crate) fn new(data_dir: &Path) -> Arc<Self> {
        Arc::new(Self {
            dir: data_dir.join("system-files"),
            ..Self::default()
        })
    }

    /// What neither a container's volumes nor its image replace.
    pub(crate) fn provide(
        self: &Arc<Self>,
        volumes: &ContainerMounts,
        image: Option<&ImageFiles>,
    ) -> Provided {
        self.needed.cancel();
        let mut provided = Provided::default();
        for dir in [CERTIFICATES, TIME_ZONES] {
            let guest = format!("/{dir}");
            if volumes.covers(&guest) {
                continue;
            }
            if !volumes.has_files_in(&guest) && !image.is_some_and(|image| image.contains(dir)) {
                provided.mounts.push(Mount {
                    host: HostDir::filled(self.dir.join(dir), self.clone()).node_wide(),
                    guest,
                    read_only: true,
                });
            } else if dir == CERTIFICATES {
                provided.ca_bundle = Some(self.dir.join(CA_BUNDLE));
            }
        }
        provided
    }

    /// Waits for the first attempt to write the files.
    pub(crate) async fn written(&self) -> Result<(), String> {
        let attempted = tokio::time::timeout(WRITE_MAX, self.attempted.cancelled()).await;
        attempted.map_err(|_| {
            format!("the node did not write its CAs and time zones within {WRITE_MAX:?}")
        })
    }

    /// Writes the files once they are needed, and again when the cluster's CAs change. Never returns.
    pub(crate) async fn maintain(self: Arc<Self>, cluster: Trust) {
        let _stopped = self.attempted.clone().drop_guard();
        self.needed.cancelled().await;
        loop {
            let (files, pem) = (self.clone(), cluster.pem());
            let written = on_disk(move || files.write(&pem).map(|()| pem)).await;
            self.attempted.cancel();
            self.is_attempted.store(true, Ordering::Release);
            match written.map_err(io::Error::other).flatten() {
                Ok(pem) => cluster.changed_from(&pem).await,
                Err(error) => {
                    tracing::warn!(dir = %self.dir.display(), %error, "cannot write the CAs and time zones for containers; retrying");
                    tokio::time::sleep(RETRY).await;
                }
            }
        }
    }

    fn write(&self, cluster_cas: &str) -> io::Result<()> {
        let host_cas = self.host_cas.get_or_init(|| {
            let certificates = rustls_native_certs::load_native_certs().certs;
            certificates.iter().map(|der| to_pem(der)).collect()
        });
        self.replace(CA_BUNDLE, format!("{host_cas}{cluster_cas}").as_bytes())?;
        zone_files::all().try_for_each(|(name, file)| {
            let file =
                file.ok_or_else(|| io::Error::other(format!("the zone {name} is invalid")))?;
            self.replace(&format!("{TIME_ZONES}/{name}"), &file)
        })
    }

    /// Replaces a file atomically if it differs. Does not sync, since the comparison repairs the file after a power loss.
    fn replace(&self, path: &str, bytes: &[u8]) -> io::Result<()> {
        let path = self.dir.join(path);
        if fs::read(&path).is_ok_and(|found| found == bytes) {
            return Ok(());
        }
        fs::create_dir_all(path.parent().unwrap_or(&self.dir))?;
        let mut fresh = tempfile::NamedTempFile::new_in(&self.dir)?;
        io::Write::write_all(&mut fresh, bytes)?;
        fresh.persist(path)?;
        Ok(())
    }
}

impl LazyPopulator for SystemFiles {
    fn fill(&self) -> Option<BoxFuture<'_, Result<(), String>>> {
        (!self.is_attempted.load(Ordering::Acquire)).then(|| Box::pin(self.written()) as _)
    }
}

fn to_pem(der: &[u8]) -> String {
    let lines = der.chunks(PEM_LINE_BYTES);
    let lines: String = lines
        .map(|line| BASE64_STANDARD.encode(line) + "\n")
        .collect();
    format!("-----BEGIN CERTIFICATE-----\n{lines}-----END CERTIFICATE-----\n")
}

#[cfg(test)]
mod tests {
    use super::*;
    use euston_tls::Authority;

    #[test]
    fn the_files_of_an_image_are_not_hidden() {
        let image = tempfile::tempdir().unwrap();
        let files = SystemFiles::new(Path::new("/data"));
        let provide_with = |dir: &str| {
            fs::create_dir_all(image.path().join(dir)).unwrap();
            let image = ImageFiles::new(image.path().into(), ());
            let provided = files.provide(&ContainerMounts::default(), Some(&image));
            (provided.mounts.len(), provided.ca_bundle.is_some())
        };
        assert_eq!(provide_with("etc/ssl/private"), (2, false));
        assert_eq!(provide_with(TIME_ZONES), (1, false));
        assert_eq!(provide_with(CERTIFICATES), (0, true));
    }

    #[tokio::test]
    async fn the_bundle_has_the_hosts_cas_and_follows_a_rotation() {
        let dir = tempfile::tempdir().unwrap();
        let [old, new] = ["old", "new"].map(|name| {
            let authority = Authority::load_or_create(&dir.path().join(name)).unwrap();
            authority.ca_pem().to_owned()
        });
        let (files, trust) = (SystemFiles::new(dir.path()), Trust::new(&old).unwrap());
        tokio::spawn(files.clone().maintain(trust.clone()));
        files.provide(&ContainerMounts::default(), None);
        files.written().await.unwrap();
        let path = files.dir.join(CA_BUNDLE);
        let found = rustls_native_certs::load_certs_from_paths(Some(&path), None).certs;
        let of_host = rustls_native_certs::load_native_certs().certs;
        assert!(of_host.iter().all(|ca| found.contains(ca)));
        let has = |pem: &str| fs::read_to_string(&path).unwrap().contains(pem);
        assert!(has(&old));
        trust.replace(&new).unwrap();
        let rotated = async {
            while !has(&new) {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        tokio::time::timeout(WRITE_MAX, rotated).await.unwrap();
        assert!(!has(&old));
    }
}
