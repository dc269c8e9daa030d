//! The CA bundle of a container, trusted for its outgoing TLS in addition to the node's CAs.

use crate::disk::on_disk;
use cap_std::fs::{Dir, OpenOptions, OpenOptionsExt};
use euston_network::{PodNet, PodTls};
use euston_sandbox::{LogLevel, Mount, Output};
use parking_lot::Mutex;
use rustls::ClientConfig;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use std::io::{self, ErrorKind, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

const DEFAULT_PATH: &str = "/etc/ssl/certs/ca-certificates.crt";
const PATH_VARIABLE: &str = "SSL_CERT_FILE";
/// Debian's bundle of all public CAs has a fifth of this size.
const BUNDLE_BYTES_MAX: u64 = 1 << 20;
/// The bundle is read again when it is needed after this time, so that a rotated CA takes effect.
const CACHE_TIME: Duration = Duration::from_secs(10);

type Certificates = Arc<[CertificateDer<'static>]>;

pub(crate) struct Trust {
    bundle: Arc<Bundle>,
    tls: PodTls,
}

impl Trust {
    /// Reads nothing until the container first uses TLS.
    pub(crate) fn new(
        net: &PodNet,
        mounts: Arc<[Mount]>,
        env: &[(String, String)],
        output: Arc<dyn Output>,
    ) -> Arc<Self> {
        let configured = env
            .iter()
            .rfind(|(name, value)| name == PATH_VARIABLE && !value.is_empty());
        let bundle = Arc::new(Bundle {
            mounts,
            configured: configured.map(|(_, path)| Path::new("/").join(path)),
            output,
            cache: Mutex::default(),
        });
        let source = bundle.clone();
        Arc::new(Self {
            bundle,
            tls: net.pod_tls(Arc::new(move || source.load())),
        })
    }

    /// The configuration for databases and `wasi:tls`.
    pub(crate) fn tls(&self) -> Arc<ClientConfig> {
        self.tls.config()
    }

    /// The container's own HTTPS clients, if it has a bundle. Otherwise it shares those of the node.
    pub(crate) async fn https(&self) -> Option<PodTls> {
        let bundle = self.bundle.clone();
        let certificates = match bundle.cached() {
            Some(certificates) => certificates,
            None => on_disk(move || bundle.load()).await.ok()?,
        };
        (!certificates.is_empty()).then(|| self.tls.clone())
    }

    /// Writes a rejected certificate to the container's log.
    pub(crate) fn log_rejection(&self, reason: &str) {
        let path = self.bundle.path();
        self.bundle
            .warn(&format!("{reason}; private CAs are read from {path:?}"));
    }
}

struct Bundle {
    mounts: Arc<[Mount]>,
    configured: Option<PathBuf>,
    output: Arc<dyn Output>,
    cache: Mutex<Option<(Instant, Certificates)>>,
}

impl Bundle {
    fn path(&self) -> &Path {
        self.configured
            .as_deref()
            .unwrap_or(Path::new(DEFAULT_PATH))
    }

    fn warn(&self, message: &str) {
        self.output.log(LogLevel::Warn, "tls", message);
    }

    fn cached(&self) -> Option<Certificates> {
        let (loaded, certificates) = self.cache.lock().clone()?;
        (loaded.elapsed() < CACHE_TIME).then_some(certificates)
    }

    fn load(&self) -> Certificates {
        self.cached().unwrap_or_else(|| {
            let certificates = read(&self.mounts, self.path()).unwrap_or_else(|error| {
                if self.configured.is_some() || error.kind() != ErrorKind::NotFound {
                    self.warn(&format!(
                        "cannot read the CA bundle {:?}: {error}",
                        self.path()
                    ));
                }
                Arc::default()
            });
            *self.cache.lock() = Some((Instant::now(), certificates.clone()));
            certificates
        })
    }
}

/// Reads a PEM file as the guest would: from the innermost mount, which links cannot leave.
fn read(mounts: &[Mount], path: &Path) -> io::Result<Certificates> {
    let containing = mounts
        .iter()
        .filter_map(|mount| Some((mount, path.strip_prefix(&mount.guest).ok()?)));
    let (mount, relative) = containing
        .max_by_key(|(mount, _)| mount.guest.len())
        .ok_or(ErrorKind::NotFound)?;
    if mount.host.is_node_wide() && path == Path::new(DEFAULT_PATH) {
        // It has the node's CAs, so the container can share the node's connections.
        return Ok(Arc::default());
    }
    let directory = Dir::open_ambient_dir(mount.host.ready()?, cap_std::ambient_authority())?;
    // A host path may hold a FIFO.
    let nonblocking = rustix::fs::OFlags::NONBLOCK.bits().cast_signed();
    let file = directory.open_with(
        relative,
        OpenOptions::new().read(true).custom_flags(nonblocking),
    )?;
    let mut pem = Vec::new();
    if file.take(BUNDLE_BYTES_MAX + 1).read_to_end(&mut pem)? as u64 > BUNDLE_BYTES_MAX {
        return Err(io::Error::other("it is larger than 1 MiB"));
    }
    let certificates: Certificates = CertificateDer::pem_slice_iter(&pem)
        .collect::<Result<_, _>>()
        .map_err(io::Error::other)?;
    if certificates.is_empty() {
        return Err(io::Error::other("it contains no PEM certificate"));
    }
    Ok(certificates)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[test]
    fn a_bundle_is_read_from_the_innermost_mount_and_never_from_outside() {
        let dir = tempfile::tempdir().unwrap();
        let at = |path: &str| dir.path().join(path);
        let pem = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";
        for (path, copies) in [
            ("outside", 1),
            ("root/ca/bundle", 1),
            ("volume/bundle", 2),
            ("root/empty", 0),
            ("root/large", 20_000),
        ] {
            fs::create_dir_all(at(path).parent().unwrap()).unwrap();
            fs::write(at(path), pem.repeat(copies)).unwrap();
        }
        std::os::unix::fs::symlink(at("outside"), at("root/link")).unwrap();
        let mounts = [("volume", "/ca"), ("root", "/")].map(|(host, guest)| Mount {
            host: at(host).into(),
            guest: guest.into(),
            read_only: true,
        });
        assert_eq!(read(&mounts, Path::new("/ca/bundle")).unwrap().len(), 2);
        fs::write(at("volume/ca-certificates.crt"), pem).unwrap();
        let of_node = [Mount {
            host: mounts[0].host.clone().node_wide(),
            guest: "/etc/ssl/certs".into(),
            read_only: true,
        }];
        assert!(read(&of_node, Path::new(DEFAULT_PATH)).unwrap().is_empty());
        for path in [
            "/link",
            "/../outside",
            "/empty",
            "/large",
            "/ca",
            at("outside").to_str().unwrap(),
        ] {
            assert!(read(&mounts, Path::new(path)).is_err(), "{path}");
        }
    }
}
