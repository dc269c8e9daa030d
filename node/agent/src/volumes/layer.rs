//! A container's root directory: the files of its image, and what it writes outside volumes.
//!
//! The root is a directory beside the container's logs and is removed when the container terminates. It is created when a
//! sandbox first needs it, so that idle servers use no disk.

use super::ContainerMounts;
use super::image_files::{self, ImageFiles};
use super::space::reserve_copy;
use super::system_files::{CA_BUNDLE, CERTIFICATES};
use crate::env::hosts::{self, Hosts};
use cap_std::ambient_authority;
use cap_std::fs::Dir;
use euston_runtime::disk::on_disk_for;
use euston_sandbox::space::Space;
use euston_sandbox::{HostDir, Mount};
use euston_shares::Tenant;
use k8s_openapi::api::core::v1::Container;
use parking_lot::Mutex;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Directories that programs take for granted.
const USUAL: &[&str] = &["etc", "tmp"];

fn place(container_dir: &Path, attempt: i32) -> PathBuf {
    container_dir.join(format!("{attempt}.root"))
}

fn tenant(layer: &Path) -> Tenant {
    super::space::tenant(layer.ancestors().nth(2).unwrap_or(layer))
}

/// The pod's files in `/etc`.
#[derive(Clone, Default)]
pub(crate) struct Etc {
    pub(crate) hosts: Hosts,
    pub(crate) hostname: String,
    pub(crate) resolv_conf: String,
}

impl Etc {
    /// Writes the files whose names are not taken.
    fn add_to(&self, etc: &Dir) -> io::Result<()> {
        add_file(etc, "hosts", || Ok(hosts::file(&self.hosts).into()))?;
        add_file(etc, "hostname", || Ok(self.hostname.clone().into()))?;
        add_file(etc, "resolv.conf", || Ok(self.resolv_conf.clone().into()))
    }
}

/// What a root contains apart from volumes.
#[derive(Default)]
pub(crate) struct Base {
    pub(crate) etc: Etc,
    /// The node's CA bundle, if it has to be copied.
    pub(crate) ca_bundle: Option<PathBuf>,
    pub(crate) image: Option<ImageFiles>,
    /// Created if it is missing, as container runtimes do.
    pub(crate) work_dir: Option<String>,
    /// Limits the copy of the image, and what guests write.
    pub(crate) space: Option<Arc<dyn Space>>,
}

/// The initial contents of a root.
struct Contents {
    base: Base,
    read_only: bool,
    /// Held while the root is created, so that concurrent requests copy the image once.
    making: Mutex<()>,
    /// Mount points, created so that they appear in directory listings.
    points: Box<[String]>,
    /// Single-file mounts, grouped by directory.
    files: Vec<Mount>,
}

fn make(layer: &Path, contents: &Contents) -> io::Result<()> {
    let _making = contents.making.lock();
    if fs::symlink_metadata(layer).is_ok() {
        return Ok(());
    }
    // Built under another name, so that guests never see a partial root or add links to it.
    let fresh = layer.with_extension("root~");
    super::tree::remove(&fresh)?;
    let made = fill(&fresh, contents).and_then(|()| fs::rename(&fresh, layer));
    // Anything that remains is removed with the pod.
    made.inspect_err(|_| drop(super::tree::remove(&fresh)))
}

fn fill(fresh: &Path, contents: &Contents) -> io::Result<()> {
    let Base {
        etc,
        ca_bundle,
        image,
        work_dir,
        space,
    } = &contents.base;
    fs::create_dir_all(fresh)?;
    if let Some(image) = image {
        let size = image.size()?;
        let bytes = if contents.read_only { 0 } else { size.bytes };
        let _reserved = reserve_copy(space.as_deref(), bytes, size.files)?;
        image.populate(fresh, size.bytes, contents.read_only)?;
    }
    let root = Dir::open_ambient_dir(fresh, ambient_authority())?;
    for dir in USUAL
        .iter()
        .copied()
        .chain(contents.points.iter().map(String::as_str))
    {
        // The image may have a file of this name. A mount works without its mount point.
        let _ = root.create_dir_all(dir.trim_start_matches('/'));
    }
    if let Some(dir) = work_dir {
        root.create_dir_all(dir.trim_matches('/'))
            .map_err(|error| {
                io::Error::new(
                    error.kind(),
                    format!("cannot create the workingDir {dir:?}: {error}"),
                )
            })?;
    }
    if let Ok(dir) = root.open_dir("etc") {
        vacate(&dir, Path::new("hosts"))?;
        vacate(&dir, Path::new("hostname"))?;
        // An image's own resolver configuration stays. Docker leaves an empty file in its place.
        if dir.metadata("resolv.conf").is_ok_and(|old| old.len() == 0) {
            vacate(&dir, Path::new("resolv.conf"))?;
        }
        etc.add_to(&dir)?;
    }
    for files in &contents.files {
        let inner = Path::new(files.guest.trim_start_matches('/'));
        root.create_dir_all(inner)?;
        let from = Dir::open_ambient_dir(files.host.path(), ambient_authority())?;
        for file in from.entries()? {
            let name = file?.file_name();
            let to = inner.join(&name);
            if files.read_only && !contents.read_only {
                let _reserved = reserve_copy(space.as_deref(), from.metadata(&name)?.len(), 1)?;
                from.copy(&name, &root, vacate(&root, &to)?)?;
            } else {
                from.hard_link(&name, &root, vacate(&root, &to)?)?;
            }
        }
    }
    if let Some(bundle) = ca_bundle.as_ref().filter(|_| root.is_dir(CERTIFICATES)) {
        add_file(&root, CA_BUNDLE, || fs::read(bundle))?;
    }
    match work_dir {
        Some(dir) if image.is_some() => link_work_dir(&root, dir, &contents.points),
        _ => Ok(()),
    }
}

/// Writes a file unless its name is taken.
fn add_file(dir: &Dir, path: &str, read: impl FnOnce() -> io::Result<Vec<u8>>) -> io::Result<()> {
    match dir.symlink_metadata(path) {
        Ok(_) => Ok(()),
        Err(_) => dir.write(path, read()?),
    }
}

/// Provides the pod's files and the CA bundle where the root cannot: there is none, or a directory of single files hides its own.
/// Returns a read-only `/etc` if the container has no other.
pub(crate) fn beside_root(
    container_dir: &Path,
    attempt: i32,
    seen: &ContainerMounts,
    has_root: bool,
    files: Etc,
    ca_bundle: Option<&Path>,
) -> io::Result<Option<Mount>> {
    let open = |path: &Path| Dir::open_ambient_dir(path, ambient_authority());
    let find = |dir: &str| {
        seen.file_dirs()
            .find(|mount| mount.guest.strip_prefix('/') == Some(dir))
    };
    if let Some((files, bundle)) = find(CERTIFICATES).zip(ca_bundle) {
        add_file(&open(files.host.path())?, "ca-certificates.crt", || {
            fs::read(bundle)
        })?;
    }
    let files = Mutex::new(files);
    let make = move |etc: &Path| {
        let files = files.lock();
        fs::create_dir_all(etc)?;
        files.add_to(&open(etc)?)
    };
    if let Some(files) = find("etc") {
        return make(files.host.path()).map(|()| None);
    }
    Ok((!has_root && !seen.covers("/etc")).then(|| Mount {
        host: HostDir::made(place(container_dir, attempt), make),
        guest: "/etc".to_owned(),
        read_only: true,
    }))
}

/// Links the working directory's entries into `/`, where their names are free. Guests built on wasi-libc resolve
/// relative paths from `/`, and the host cannot tell those from absolute ones.
fn link_work_dir(root: &Dir, work_dir: &str, mount_points: &[String]) -> io::Result<()> {
    let dir = Path::new(".").join(work_dir.trim_matches('/'));
    for entry in root.read_dir(&dir)? {
        let name = entry?.file_name();
        let path = Path::new("/").join(work_dir).join(&name);
        let is_hidden = mount_points.iter().any(|point| path.starts_with(point));
        if !is_hidden && root.symlink_metadata(&name).is_err() {
            root.symlink(dir.join(&name), &name)?;
        }
    }
    Ok(())
}

/// Unlinks a file that is about to be replaced. Writing into it could modify the shared image.
fn vacate<'a>(root: &Dir, path: &'a Path) -> io::Result<&'a Path> {
    match root.remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(path),
    }
}

/// The root for a container's `attempt`th start. Single files of volumes move into it from `seen`. `None` if a volume is
/// mounted at `/`, or the root would be read-only and empty.
pub(crate) fn root(
    container_dir: &Path,
    attempt: i32,
    container: &Container,
    seen: &mut ContainerMounts,
    base: Base,
) -> Option<Mount> {
    let security = container.security_context.as_ref();
    let read_only = security.is_some_and(|s| s.read_only_root_filesystem == Some(true));
    if base.image.is_some() {
        // As separate mounts they would hide the image's files in the same directory.
        let is_live = |mount: &mut Mount| seen.live_files.contains(&mount.guest);
        seen.files.extend(seen.mounts.extract_if(.., is_live));
    }
    if (read_only && base.image.is_none()) || seen.mounts.iter().any(|mount| mount.guest == "/") {
        return None;
    }
    let contents = Contents {
        base,
        read_only,
        making: Mutex::default(),
        points: seen
            .mounts
            .iter()
            .map(|mount| mount.guest.clone())
            .collect(),
        files: seen
            .files
            .extract_if(.., |files| files.read_only || !read_only)
            .collect(),
    };
    let space = contents.base.space.clone();
    let mut host = HostDir::made(place(container_dir, attempt), move |layer| {
        make(layer, &contents)
    });
    host.set_space(space);
    Some(Mount {
        host,
        guest: "/".to_owned(),
        read_only,
    })
}

/// Creates the root now, for a container that runs immediately.
///
/// # Errors
/// A message for the pod's status.
pub(crate) async fn make_now(root: &Mount) -> Result<(), String> {
    let dir = root.host.clone();
    let made = on_disk_for(&tenant(dir.path()), move || dir.ready().map(drop))
        .await
        .map_err(|e| e.to_string())?;
    made.map_err(|error| format!("cannot create the container's root directory: {error}"))
}

/// Removes what the `attempt`th start of a container has left.
pub(crate) async fn remove(container_dir: &Path, attempt: i32) {
    let layer = place(container_dir, attempt);
    // Usually there is none, and checking here is faster than on another thread.
    if fs::symlink_metadata(&layer).is_err() {
        return;
    }
    let tenant = tenant(&layer);
    let removal = on_disk_for(&tenant, move || (image_files::remove(&layer), layer));
    if let Ok((Err(error), layer)) = removal.await {
        // It is removed with the pod.
        tracing::warn!(dir = %layer.display(), %error, "cannot remove the files of a terminated container");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    #[tokio::test]
    async fn a_container_has_a_root_of_its_own_until_it_ends() {
        let dir = tempfile::tempdir().unwrap();
        let at = |guest: &str| {
            [Mount {
                host: dir.path().into(),
                guest: guest.to_owned(),
                read_only: true,
            }]
        };
        let hosts: Hosts = [("db-0".to_owned(), "10.128.0.2".parse().unwrap())].into();
        let read_only = json!({"readOnlyRootFilesystem": true});
        let check = |security: Value, mounts: &[Mount], expect: bool| {
            let container = json!({"name": "c", "securityContext": security});
            let container = serde_json::from_value(container).unwrap();
            let mut seen = ContainerMounts {
                mounts: mounts.to_vec(),
                ..ContainerMounts::default()
            };
            let base = Base {
                etc: Etc {
                    hosts: hosts.clone(),
                    ..Etc::default()
                },
                work_dir: Some("/srv/app/".into()),
                ..Base::default()
            };
            let root = root(dir.path(), 3, &container, &mut seen, base);
            assert_eq!(root.is_some(), expect, "{mounts:?}");
            root
        };
        check(read_only, &[], false);
        check(Value::Null, &at("/"), false);
        check(Value::Null, &[], true);
        let root = check(json!({}), &at("/data"), true).unwrap();
        assert!(!root.host.path().exists());
        // Called once for each sandbox.
        for _ in 0..2 {
            assert!(root.host.ready().unwrap().join("tmp").is_dir());
        }
        let file = root.host.path().join("etc/hosts");
        assert!(fs::read_to_string(&file).unwrap().contains("\tdb-0\n"));
        // A guest's changes are kept, and its symlinks are not followed.
        fs::remove_dir_all(root.host.path().join("etc")).unwrap();
        std::os::unix::fs::symlink(dir.path(), root.host.path().join("etc")).unwrap();
        root.host.ready().unwrap();
        assert!(!dir.path().join("hosts").exists());
        fs::write(root.host.path().join("tmp/f"), "x").unwrap();
        assert!(root.host.path().join("srv/app").is_dir());
        let base = Base {
            work_dir: Some("/../../out".into()),
            ..Base::default()
        };
        let outside = super::root(
            dir.path(),
            4,
            &Container::default(),
            &mut ContainerMounts::default(),
            base,
        );
        let out = make_now(&outside.unwrap()).await.unwrap_err();
        assert!(out.contains("\"/../../out\""), "{out}");
        remove(dir.path(), 2).await;
        assert!(root.host.path().exists());
        remove(dir.path(), 3).await;
        assert!(!root.host.path().exists());
    }

    #[test]
    fn an_image_keeps_its_resolver_configuration_unless_that_is_empty() {
        for (own, expected) in [("", "pod"), ("image", "image")] {
            let dir = tempfile::tempdir().unwrap();
            let image = dir.path().join("image");
            fs::create_dir_all(image.join("etc")).unwrap();
            fs::write(image.join("etc/resolv.conf"), own).unwrap();
            let base = Base {
                etc: Etc {
                    resolv_conf: "pod".into(),
                    ..Etc::default()
                },
                image: Some(ImageFiles::new(image, ())),
                ..Base::default()
            };
            let (container, mut seen) = Default::default();
            let root = root(dir.path(), 0, &container, &mut seen, base).unwrap();
            let file = root.host.ready().unwrap().join("etc/resolv.conf");
            assert_eq!(fs::read_to_string(file).unwrap(), expected);
        }
    }

    #[test]
    fn single_files_of_volumes_have_others_beside_them() {
        let dir = tempfile::tempdir().unwrap();
        let files = |guest: &str, name: &str, read_only: bool| {
            let host = dir.path().join(name);
            fs::create_dir(&host).unwrap();
            fs::write(host.join(name), name).unwrap();
            Mount {
                host: host.into(),
                guest: guest.to_owned(),
                read_only,
            }
        };
        let mut seen = ContainerMounts {
            mounts: vec![
                files("/var/data", "data", false),
                files("/../out", "out", true),
            ],
            files: vec![
                files("/", "app.conf", true),
                files("/etc", "hosts", true),
                files("/srv/app", "shared", false),
            ],
            ..ContainerMounts::default()
        };
        let container = serde_json::from_value(json!({"name": "c"})).unwrap();
        let root = root(dir.path(), 0, &container, &mut seen, Base::default()).unwrap();
        assert!(seen.files.is_empty() && seen.mounts.len() == 2);
        let root = root.host.ready().unwrap();
        for (path, text) in [("app.conf", "app.conf"), ("etc/hosts", "hosts")] {
            assert_eq!(fs::read_to_string(root.join(path)).unwrap(), text);
            fs::write(root.join(path), "changed").unwrap();
            assert_eq!(
                fs::read_to_string(dir.path().join(text).join(text)).unwrap(),
                text
            );
        }
        // A writable file is the volume's own, not a copy.
        fs::write(root.join("srv/app/shared"), "changed").unwrap();
        let shared = fs::read_to_string(dir.path().join("shared/shared"));
        assert_eq!(shared.unwrap(), "changed");
        assert!(root.join("var/data").is_dir() && root.join("tmp").is_dir());
        assert_eq!(fs::read_dir(root.join("var/data")).unwrap().count(), 0);
    }

    #[test]
    fn only_a_read_only_root_shares_files_with_the_image() {
        use std::os::unix::fs::MetadataExt;
        let dir = tempfile::tempdir().unwrap();
        let (image, volume) = (dir.path().join("image"), dir.path().join("volume"));
        fs::create_dir_all(image.join("etc")).unwrap();
        for name in ["data", "conf", "etc/hosts"] {
            fs::write(image.join(name), "image").unwrap();
        }
        fs::hard_link(image.join("data"), image.join("same")).unwrap();
        fs::create_dir(&volume).unwrap();
        fs::write(volume.join("conf"), "volume").unwrap();
        let stat = |dir: &Path, name| dir.join(name).metadata().unwrap();
        let read = |dir: &Path, name| fs::read_to_string(dir.join(name)).unwrap();
        for read_only in [false, true] {
            let container =
                json!({"name": "c", "securityContext": {"readOnlyRootFilesystem": read_only}});
            let container = serde_json::from_value(container).unwrap();
            let mut seen = ContainerMounts {
                mounts: vec![Mount {
                    host: (&volume).into(),
                    guest: "/".into(),
                    read_only: true,
                }],
                live_files: vec!["/".into()],
                ..ContainerMounts::default()
            };
            let base = Base {
                image: Some(ImageFiles::new(image.clone(), ())),
                work_dir: Some("/".into()),
                ..Base::default()
            };
            let mount = root(dir.path(), read_only.into(), &container, &mut seen, base).unwrap();
            assert!(mount.read_only == read_only && !mount.host.path().exists());
            let root = mount.host.ready().unwrap();
            let (own, shared) = (stat(root, "data"), stat(&image, "data"));
            assert_eq!(own.ino() == shared.ino(), read_only);
            assert_eq!(own.modified().unwrap(), shared.modified().unwrap());
            assert_eq!(own.ino(), stat(root, "same").ino());
            assert_eq!(read(root, "conf"), "volume");
            assert!(read(root, "etc/hosts").contains("localhost"));
            assert_eq!(
                [read(&image, "conf"), read(&image, "etc/hosts")],
                ["image"; 2]
            );
        }
    }
}
