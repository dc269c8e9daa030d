//! A container's view of its pod's volumes.
//!
//! Guests are given directories. A `subPath` is opened as guests open files, so that no symlink of
//! a guest leads out of the volume. It stays open, so replacing the path later has no effect.
//!
//! A single file is hard-linked into a private directory that is mounted as its parent. As with
//! Kubernetes' bind mounts, it remains the volume's original file even if the name is reused. If
//! the container has its own root, such files are placed there (`super::layer`), beside other
//! files.

use super::space::reserve_copy;
use crate::env::{self, Env};
use crate::layout::volume_dir;
use cap_std::ambient_authority;
use cap_std::fs::{Dir, MetadataExt};
use euston_sandbox::space::Space;
use euston_sandbox::{HostDir, Mount, Sharing};
use k8s_openapi::api::core::v1 as core;
use std::borrow::Cow;
use std::cell::RefCell;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// Private directories of containers, in the pod's directory; no container can have this name.
const PRIVATE: &str = "files~";

/// A directory that is removed with the last mount that shows it.
struct Private(PathBuf);

impl Private {
    fn new(pod_dir: &Path) -> io::Result<Self> {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        let number = NEXT.fetch_add(1, Ordering::Relaxed);
        let path = pod_dir.join(PRIVATE).join(number.to_string());
        // An earlier agent may have left one of this name.
        let _ = fs::remove_dir_all(&path);
        fs::create_dir_all(&path)?;
        Ok(Self(path))
    }
}

impl Drop for Private {
    fn drop(&mut self) {
        // Anything left is removed with the pod's directory.
        let _ = fs::remove_dir_all(&self.0);
    }
}

/// The container with every `subPathExpr` replaced by the `subPath` that it makes.
///
/// # Errors
/// When it names a variable that the container does not have.
pub(crate) fn expanded<'a>(
    container: &'a core::Container,
    env: &Env,
) -> Result<Cow<'a, core::Container>, String> {
    let wants =
        |mount: &core::VolumeMount| mount.sub_path_expr.as_ref().is_some_and(|e| !e.is_empty());
    if !container.volume_mounts.iter().flatten().any(wants) {
        return Ok(Cow::Borrowed(container));
    }
    let mut container = container.clone();
    for mount in container
        .volume_mounts
        .iter_mut()
        .flatten()
        .filter(|m| wants(m))
    {
        let text = mount.sub_path_expr.take().unwrap_or_default();
        let missing = RefCell::new(None);
        let path = env::expand(&text, |name| {
            let found = env.get(name);
            if found.is_none() {
                *missing.borrow_mut() = Some(name.to_owned());
            }
            found
        });
        if let Some(name) = missing.into_inner() {
            return Err(format!(
                "missing value for {name:?} in subPathExpr {text:?}"
            ));
        }
        mount.sub_path = Some(path);
    }
    Ok(Cow::Owned(container))
}

/// What a container sees of its pod's volumes.
#[derive(Debug, Default)]
pub(crate) struct ContainerMounts {
    pub(crate) mounts: Vec<Mount>,
    /// Directories that hold only single files, which can also be placed in the container's root.
    /// Their read-only files are private copies.
    pub(crate) files: Vec<Mount>,
    /// Guest paths of the `mounts` that hold only read-only single files of writable volumes.
    pub(crate) live_files: Vec<String>,
}

impl ContainerMounts {
    fn is_of_files(&self, mount: &Mount) -> bool {
        self.live_files.contains(&mount.guest)
    }

    /// Whether a volume is mounted at this guest path or above it.
    pub(super) fn covers(&self, path: &str) -> bool {
        let mut volumes = self.mounts.iter().filter(|mount| !self.is_of_files(mount));
        volumes.any(|mount| Path::new(path).starts_with(&mount.guest))
    }

    /// The private directories that hold single files.
    pub(super) fn file_dirs(&self) -> impl Iterator<Item = &Mount> {
        let live = self.mounts.iter().filter(|mount| self.is_of_files(mount));
        live.chain(&self.files)
    }

    /// Whether a single file is mounted below this guest path.
    pub(super) fn has_files_in(&self, path: &str) -> bool {
        self.file_dirs()
            .any(|mount| Path::new(&mount.guest).starts_with(path))
    }
}

/// A single-file mount.
struct Single {
    /// Its parent directory in the guest, and its name there.
    parent: String,
    name: String,
    volume: String,
    from: Dir,
    /// Its path in `from`, without links.
    path: PathBuf,
    read_only: bool,
    is_generated: bool,
}

/// Finds the space of a directory; see [`super::space::Disks::of_volume`].
pub(crate) type SpaceOf<'a> = &'a dyn Fn(&Path, Option<u64>) -> Option<Arc<dyn Space>>;

/// Resolves a container's mounts.
///
/// # Errors
/// A mount names no volume, or its `subPath` is missing or outside the volume.
pub(crate) fn mounts(
    pod_dir: &Path,
    spec: &core::PodSpec,
    container: &core::Container,
    space_of: SpaceOf<'_>,
) -> Result<ContainerMounts, String> {
    let mut seen = ContainerMounts::default();
    let mut singles = Vec::new();
    for mount in container.volume_mounts.iter().flatten() {
        let mut volumes = spec.volumes.iter().flatten();
        let volume = volumes
            .find(|volume| volume.name == mount.name)
            .ok_or_else(|| format!("no volume of the pod is named {:?}", mount.name))?;
        let space = |file| space_of(&volume_dir(pod_dir, &volume.name), file);
        match mount_one(pod_dir, volume, mount)? {
            Mounted::Dir(mut mount) => {
                if !mount.read_only {
                    mount.host.set_space(space(None));
                }
                *mount.host.sharing_mut() = sharing(pod_dir, volume);
                seen.mounts.push(mount);
            }
            Mounted::File(file) => {
                if !file.read_only {
                    space(file.from.metadata(&file.path).ok().map(|found| found.ino()));
                }
                singles.push(file);
            }
        }
    }
    add_files(pod_dir, singles, space_of, &mut seen)?;
    for files in &mut seen.files {
        files.host.set_space(space_of(pod_dir, None));
    }
    Ok(seen)
}

/// What can use a volume's files.
fn sharing(pod_dir: &Path, volume: &core::Volume) -> Sharing {
    if volume.image.is_some() || is_generated(volume) {
        return Sharing::Container;
    }
    // A claim may also be bound to a directory of the machine.
    let is_provisioned = || {
        let own = pod_dir.parent().map(|pods| pods.with_file_name("volumes"));
        let target = volume_dir(pod_dir, &volume.name).read_link();
        target.is_ok_and(|target| target.parent() == own.as_deref())
    };
    match volume.empty_dir.is_some() || is_provisioned() {
        true => Sharing::Pods(None),
        false => Sharing::Machine,
    }
}

enum Mounted {
    Dir(Mount),
    File(Single),
}

/// Whether only the node writes the volume's files.
fn is_generated(volume: &core::Volume) -> bool {
    volume.config_map.is_some()
        || volume.secret.is_some()
        || volume.projected.is_some()
        || volume.downward_api.is_some()
}

/// Whether a guest may never write into a volume, whatever the mount says.
fn never_written(volume: &core::Volume) -> bool {
    let claim = volume.persistent_volume_claim.as_ref();
    is_generated(volume)
        || volume.image.is_some()
        || claim.is_some_and(|claim| claim.read_only == Some(true))
}

/// Validates a `subPath`, with Kubernetes' error messages.
fn part_of_volume(sub: &str) -> Result<PathBuf, String> {
    let mut path = PathBuf::new();
    for part in Path::new(sub).components() {
        match part {
            Component::Normal(name) => path.push(name),
            Component::CurDir => {}
            Component::ParentDir => return Err(format!("subPath {sub:?} must not contain '..'")),
            _ => return Err(format!("subPath {sub:?} must not be an absolute path")),
        }
    }
    Ok(path)
}

fn mount_one(
    pod_dir: &Path,
    volume: &core::Volume,
    mount: &core::VolumeMount,
) -> Result<Mounted, String> {
    let read_only = mount.read_only == Some(true) || never_written(volume);
    let guest = format!("/{}", mount.mount_path.trim_matches('/'));
    let host = volume_dir(pod_dir, &volume.name);
    let sub = mount.sub_path.as_deref().filter(|sub| !sub.is_empty());
    let fail = |what: &str, error: &dyn std::fmt::Display| {
        format!("cannot {what} the volume {:?}: {error}", volume.name)
    };
    // False for a single file of the host.
    let whole = !host.is_file();
    let sub = sub.map(part_of_volume).transpose()?.unwrap_or_default();
    if whole && sub.as_os_str().is_empty() {
        return Ok(Mounted::Dir(Mount {
            host: host.into(),
            guest,
            read_only,
        }));
    }
    let (root, path) = if whole {
        (host, sub.clone())
    } else {
        let file = fs::canonicalize(&host).map_err(|e| fail("find", &e))?;
        let name = file.file_name().map(PathBuf::from).unwrap_or_default();
        (file.parent().unwrap_or(&file).to_owned(), name)
    };
    let root = Dir::open_ambient_dir(&root, ambient_authority()).map_err(|e| fail("open", &e))?;
    let part =
        |error: &dyn std::fmt::Display| fail(&format!("mount the subPath {sub:?} of"), error);
    if !root.try_exists(&path).map_err(|e| part(&e))? {
        if never_written(volume) || !whole {
            return Err(part(&"there is no such file or directory in it"));
        }
        // As Kubernetes does it.
        root.create_dir_all(&path).map_err(|e| part(&e))?;
    }
    if root.is_dir(&path) && !is_generated(volume) {
        let opened = root.open_dir(&path).map_err(|e| part(&e))?;
        let path = euston_platform::files::directory_path(&opened).map_err(|e| part(&e))?;
        return Ok(Mounted::Dir(Mount {
            host: HostDir::kept(path, opened),
            guest,
            read_only,
        }));
    }
    if root.is_dir(&path) {
        // The node replaces this volume's directories when its files change. A `subPath` keeps its
        // contents, as in Kubernetes.
        let private = Private::new(pod_dir).map_err(|e| part(&e))?;
        let to = Dir::open_ambient_dir(&private.0, ambient_authority()).map_err(|e| part(&e))?;
        let from = root.open_dir(&path).map_err(|e| part(&e))?;
        copy_dir(&from, &to).map_err(|e| part(&e))?;
        return Ok(Mounted::Dir(Mount {
            host: HostDir::kept(private.0.clone(), private),
            guest,
            read_only: true,
        }));
    }
    let path = root.canonicalize(&path).map_err(|e| part(&e))?;
    let (parent, name) = guest.rsplit_once('/').unwrap_or(("", &guest));
    Ok(Mounted::File(Single {
        parent: if parent.is_empty() { "/" } else { parent }.to_owned(),
        name: name.to_owned(),
        volume: volume.name.clone(),
        from: root,
        path,
        read_only,
        is_generated: is_generated(volume),
    }))
}

/// Copies files; the node has written them, and directories in them are few.
fn copy_dir(from: &Dir, to: &Dir) -> io::Result<()> {
    for entry in from.entries()? {
        let entry = entry?;
        let name = entry.file_name();
        if entry.file_type()?.is_dir() {
            to.create_dir(&name)?;
            copy_dir(&from.open_dir(&name)?, &to.open_dir(&name)?)?;
        } else {
            from.copy(&name, to, &name)?;
        }
    }
    Ok(())
}

/// One private directory for all files that are shown in one place.
fn add_files(
    pod_dir: &Path,
    singles: Vec<Single>,
    space_of: SpaceOf<'_>,
    seen: &mut ContainerMounts,
) -> Result<(), String> {
    let mut places: Vec<(String, Vec<Single>)> = Vec::new();
    for file in singles {
        if seen.mounts.iter().any(|mount| mount.guest == file.parent) {
            return Err(format!(
                "the file {:?} of the volume {:?} cannot be mounted into {}, where another volume is; Wasm containers mount directories",
                file.name, file.volume, file.parent
            ));
        }
        match places.iter_mut().find(|(parent, _)| *parent == file.parent) {
            Some((_, files)) => files.push(file),
            None => places.push((file.parent.clone(), vec![file])),
        }
    }
    for (guest, files) in places {
        let fail = |file: &Single, error: io::Error| {
            format!(
                "cannot mount the file {:?} of the volume {:?}: {error}",
                file.path, file.volume
            )
        };
        let fail_all = |error: io::Error| format!("cannot create a directory for {guest}: {error}");
        let private = Private::new(pod_dir).map_err(fail_all)?;
        let to = Dir::open_ambient_dir(&private.0, ambient_authority()).map_err(fail_all)?;
        let read_only = files.iter().all(|file| file.read_only);
        for file in &files {
            let copy = || {
                let _reserved = reserve_copy(
                    space_of(pod_dir, None).as_deref(),
                    file.from.metadata(&file.path)?.len(),
                    1,
                )?;
                file.from.copy(&file.path, &to, &file.name).map(drop)
            };
            // A read-only file in a writable directory must be a copy.
            let shown = if file.read_only && !read_only {
                copy()
            } else {
                match file.from.hard_link(&file.path, &to, &file.name) {
                    Err(error) if read_only && error.kind() == ErrorKind::CrossesDevices => copy(),
                    linked => linked,
                }
            };
            shown.map_err(|error| fail(file, error))?;
        }
        let mount = Mount {
            host: HostDir::kept(private.0.clone(), private),
            guest,
            read_only,
        };
        // Such a file may be large, and other writers may change it, so a copy cannot replace it.
        if read_only && files.iter().any(|file| !file.is_generated) {
            seen.live_files.push(mount.guest.clone());
            seen.mounts.push(mount);
        } else {
            seen.files.push(mount);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};
    use std::os::unix::fs::symlink;

    struct Pod {
        root: tempfile::TempDir,
        volumes: Vec<Value>,
    }

    impl Pod {
        /// Has the volumes `work` (written by guests) and `config` (written by the node), and a
        /// file outside the pod that must stay hidden.
        fn new() -> Self {
            let root = tempfile::tempdir().unwrap();
            fs::write(root.path().join("secret"), "the host's own").unwrap();
            let pod = Self {
                root,
                volumes: vec![
                    json!({"name": "work", "emptyDir": {}}),
                    json!({"name": "config", "configMap": {"name": "c"}}),
                ],
            };
            let work = volume_dir(&pod.dir(), "work");
            fs::create_dir_all(work.join("sub/deep")).unwrap();
            fs::write(work.join("sub/file"), "old").unwrap();
            let file = |text: &'static str| super::super::files::File {
                bytes: text.into(),
                mode: 0o644,
            };
            let files = [("app.conf", "a"), ("tls/key", "k")]
                .map(|(path, text)| (path.to_owned(), file(text)));
            super::super::files::write(&volume_dir(&pod.dir(), "config"), &files.into()).unwrap();
            pod
        }

        fn dir(&self) -> PathBuf {
            self.root.path().join("pod")
        }

        fn mounts(&self, mounts: Value) -> Result<Vec<Mount>, String> {
            let spec = json!({"containers": [], "volumes": self.volumes});
            let container = json!({"name": "c", "volumeMounts": mounts});
            super::mounts(
                &self.dir(),
                &serde_json::from_value(spec).unwrap(),
                &serde_json::from_value(container).unwrap(),
                &|_, _| None,
            )
            .map(|seen| [seen.mounts, seen.files].concat())
        }

        fn one(&self, volume: &str, sub: &str) -> Result<Mount, String> {
            let mount = json!([{"name": volume, "mountPath": "/m/f", "subPath": sub}]);
            self.mounts(mount).map(|mut all| all.remove(0))
        }
    }

    #[test]
    fn no_path_and_no_link_leads_out_of_a_volume() {
        let pod = Pod::new();
        let work = volume_dir(&pod.dir(), "work");
        // What a guest can make, by itself or by kubectl cp.
        symlink("../../..", work.join("up")).unwrap();
        symlink(pod.root.path(), work.join("away")).unwrap();
        symlink("../../../secret", work.join("leak")).unwrap();
        symlink("loop", work.join("loop")).unwrap();
        symlink("sub", work.join("inside")).unwrap();
        for sub in [
            "up",
            "up/pod",
            "away",
            "away/secret",
            "leak",
            "loop",
            "sub/../../..",
            "..",
            "/etc",
            "/",
            "inside/../up",
        ] {
            let got = pod.one("work", sub);
            assert!(got.is_err(), "{sub}: {got:?}");
        }
        // Symlinks within the volume are followed.
        assert!(pod.one("work", "inside/deep").is_ok());
        assert!(!fs::exists(pod.root.path().join("etc")).unwrap());
        assert_eq!(
            fs::read_to_string(pod.root.path().join("secret")).unwrap(),
            "the host's own"
        );
    }

    #[test]
    fn what_is_mounted_stays_when_something_else_takes_its_name() {
        let pod = Pod::new();
        let work = volume_dir(&pod.dir(), "work");
        let mount = pod.one("work", "sub").unwrap();
        fs::rename(work.join("sub"), work.join("moved")).unwrap();
        symlink(pod.root.path(), work.join("sub")).unwrap();
        let seen: Vec<_> = fs::read_dir(mount.host.path())
            .unwrap()
            .map(|e| e.unwrap().file_name())
            .collect();
        assert_eq!(seen.len(), 2, "{seen:?}");
        assert!(!seen.iter().any(|name| name == "secret"));
    }

    #[test]
    fn a_single_file_is_the_volumes_own() {
        let pod = Pod::new();
        let work = volume_dir(&pod.dir(), "work");
        let mount = pod.one("work", "sub/file").unwrap();
        assert_eq!((mount.guest.as_str(), mount.read_only), ("/m", false));
        fs::write(mount.host.path().join("f"), "new").unwrap();
        assert_eq!(fs::read_to_string(work.join("sub/file")).unwrap(), "new");
        let private = mount.host.path().to_owned();
        drop(mount);
        assert!(
            !private.exists(),
            "nothing is left when the container is gone"
        );
    }

    #[test]
    fn files_of_several_volumes_can_be_in_one_place() {
        let pod = Pod::new();
        let read_only =
            json!({"name": "work", "mountPath": "/m/ro", "subPath": "sub/file", "readOnly": true});
        let config = json!({"name": "config", "mountPath": "/m/app.conf", "subPath": "app.conf"});
        let mounts = pod.mounts(json!([read_only, config])).unwrap();
        assert_eq!(mounts.len(), 1);
        assert!(mounts[0].read_only);
        let read = |name: &str| fs::read_to_string(mounts[0].host.path().join(name)).unwrap();
        assert_eq!(
            (read("ro").as_str(), read("app.conf").as_str()),
            ("old", "a")
        );
        // Beside one that may be written, a read-only file is a copy.
        let written = json!({"name": "work", "mountPath": "/m/rw", "subPath": "other/file"});
        fs::create_dir(volume_dir(&pod.dir(), "work").join("other")).unwrap();
        fs::write(volume_dir(&pod.dir(), "work").join("other/file"), "").unwrap();
        let mounts = pod.mounts(json!([read_only, written])).unwrap();
        assert!(!mounts[0].read_only);
        fs::write(mounts[0].host.path().join("ro"), "changed").unwrap();
        assert_eq!(
            fs::read_to_string(volume_dir(&pod.dir(), "work").join("sub/file")).unwrap(),
            "old"
        );
        let whole = json!({"name": "work", "mountPath": "/m"});
        let error = pod.mounts(json!([whole, config])).unwrap_err();
        assert!(
            error.contains("cannot be mounted into /m, where another volume is"),
            "{error}"
        );
    }

    #[test]
    fn parts_of_the_nodes_own_files_outlive_their_replacement() {
        let pod = Pod::new();
        let (key, conf) = (
            pod.one("config", "tls").unwrap(),
            pod.one("config", "app.conf").unwrap(),
        );
        super::super::files::write(&volume_dir(&pod.dir(), "config"), &Default::default()).unwrap();
        assert_eq!(
            fs::read_to_string(key.host.path().join("key")).unwrap(),
            "k"
        );
        assert_eq!(fs::read_to_string(conf.host.path().join("f")).unwrap(), "a");
        assert!(key.read_only && conf.read_only);
        let error = pod.one("config", "none").unwrap_err();
        assert!(error.contains("no such file or directory"), "{error}");
        assert!(
            pod.one("work", "new/dir").is_ok(),
            "a guest's own volume gets what it lacks"
        );
    }

    #[test]
    fn a_sub_path_is_made_of_the_containers_variables() {
        let container = |expr: &str| -> core::Container {
            serde_json::from_value(json!({"name": "c", "volumeMounts": [{"name": "v", "mountPath": "/m", "subPathExpr": expr}]})).unwrap()
        };
        let env = Env {
            own: vec![
                ("POD".to_owned(), "web-0".to_owned()),
                ("UP".to_owned(), "..".to_owned()),
            ],
            ..Env::default()
        };
        let check = |expr: &str, expect: Result<&str, &str>| {
            let container = container(expr);
            let got = expanded(&container, &env).map(|c| {
                let mounts = c.volume_mounts.clone().unwrap_or_default();
                mounts[0].sub_path.clone().unwrap_or_default()
            });
            assert_eq!(
                got,
                expect.map(str::to_owned).map_err(str::to_owned),
                "{expr}"
            );
        };
        check("logs/$(POD)", Ok("logs/web-0"));
        check("$$(POD)", Ok("$(POD)"));
        check(
            "$(NONE)",
            Err("missing value for \"NONE\" in subPathExpr \"$(NONE)\""),
        );
        assert!(part_of_volume("$(UP)").is_ok() && part_of_volume("..").is_err());
    }
}
