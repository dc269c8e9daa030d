//! Volumes: directories of the host that containers see.
//!
//! Each is at `volumes~/NAME` in the pod's directory: a directory, or a link to one that outlives
//! the pod.
//!
//! - [`files`] writes the files of ConfigMaps, Secrets and the like.
//! - [`populate`] provides their contents and keeps them current, including service account
//!   [`tokens`].
//! - [`claims`] resolves a PersistentVolumeClaim, and [`local_path`] manages this node's local
//!   volumes.
//! - [`mounts`] is a container's view of the volumes, and [`layer`] its root directory.
//!   [`standby`] keeps both for a warm standby. [`system_files`] adds CAs and time zones.
//! - [`space`] refuses writes that would fill a disk or exceed a claim.
//! - [`limits`] evicts pods that store too much, and [`orphans`] removes the directories of deleted
//!   pods.

pub(crate) mod claims;
mod files;
pub(crate) mod image_files;
pub(crate) mod layer;
pub(crate) mod limits;
pub(crate) mod local_path;
mod memory;
mod mounts;
pub(crate) mod orphans;
pub(crate) mod populate;
pub(crate) mod space;
mod standby;
pub(crate) mod system_files;
pub(crate) mod tokens;
pub(crate) mod tree;
mod zone_files;

use crate::configs::{ConfigKey, ConfigKind};
use crate::env::Sources;
use crate::env::downward::{Fields, resource};
use crate::layout::{VOLUMES, volume_dir};
use crate::volumes::tokens::Tokens;
use bytes::Bytes;
use claims::Claimed;
use euston_platform::modes;
use files::{DATA, File, Files};
use k8s_openapi::api::core::v1 as core;
use std::collections::HashSet;
use std::fs;
use std::io;
use std::os::unix::fs::symlink;
use std::path::{Component, Path, PathBuf};

pub(crate) use memory::{of_pod as memory_of_pod, sweep as sweep_memory};
pub(crate) use mounts::{ContainerMounts, SpaceOf, expanded, mounts};
pub(crate) use standby::{StandbyDir, again};

/// The largest log file that an evicted pod keeps, or any ended pod under disk pressure.
pub(crate) const KEPT_LOG_BYTES_MAX: u64 = 1 << 20;
/// The default file mode.
const MODE_DEFAULT: i32 = 0o644;
const EMPTY_DIR_MODE: u32 = 0o777;

/// The objects that volumes are made from.
pub(crate) fn needs<'a>(
    namespace: &str,
    volumes: impl IntoIterator<Item = &'a core::Volume>,
) -> Vec<ConfigKey> {
    let mut keys = Vec::new();
    let mut add = |kind, name: &str| {
        let key = ConfigKey::new(kind, namespace, name);
        if !name.is_empty() && !keys.contains(&key) {
            keys.push(key);
        }
    };
    for volume in volumes {
        if let Some(map) = &volume.config_map {
            add(ConfigKind::ConfigMap, &map.name);
        }
        if let Some(name) = volume
            .secret
            .as_ref()
            .and_then(|secret| secret.secret_name.as_ref())
        {
            add(ConfigKind::Secret, name);
        }
        for source in volume
            .projected
            .iter()
            .flat_map(|p| p.sources.iter().flatten())
        {
            if let Some(map) = &source.config_map {
                add(ConfigKind::ConfigMap, &map.name);
            }
            if let Some(secret) = &source.secret {
                add(ConfigKind::Secret, &secret.name);
            }
        }
    }
    keys
}

/// What a volume is on this node.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Content {
    /// A directory of the pod's own.
    Empty,
    /// The same in memory.
    Memory,
    /// Files that this node writes and keeps current.
    Files(Files),
    /// A host path that outlives the pod.
    Elsewhere(PathBuf),
}

/// Works out what a volume holds.
///
/// # Errors
/// What is missing, or that this node has no such volumes.
pub(crate) fn content(
    volume: &core::Volume,
    fields: &Fields<'_>,
    sources: &Sources,
    tokens: &Tokens,
    claimed: &Claimed,
    allow_host_path: bool,
) -> Result<Content, String> {
    let fail = |why: String| format!("the volume {:?} cannot be set up: {why}", volume.name);
    let mut files = Files::new();
    if let Some(empty) = &volume.empty_dir {
        let memory = empty.medium.as_deref() == Some("Memory");
        return Ok(if memory {
            Content::Memory
        } else {
            Content::Empty
        });
    }
    if let Some(host) = &volume.host_path {
        if !allow_host_path {
            return Err(fail(
                "hostPath is disabled on this node; enable it with --allow-host-path".into(),
            ));
        }
        let path = claims::host_path(host).map_err(fail)?;
        return Ok(Content::Elsewhere(path));
    }
    if let Some(path) = claimed.get(&volume.name) {
        return Ok(Content::Elsewhere(path.clone()));
    }
    if let Some(map) = &volume.config_map {
        let key = ConfigKey::new(ConfigKind::ConfigMap, fields.namespace(), &map.name);
        project(
            &mut files,
            &key,
            map.items.as_deref(),
            map.optional,
            map.default_mode,
            sources,
        )
        .map_err(fail)?;
    } else if let Some(secret) = &volume.secret {
        let name = secret.secret_name.as_deref().unwrap_or_default();
        let key = ConfigKey::new(ConfigKind::Secret, fields.namespace(), name);
        project(
            &mut files,
            &key,
            secret.items.as_deref(),
            secret.optional,
            secret.default_mode,
            sources,
        )
        .map_err(fail)?;
    } else if let Some(downward) = &volume.downward_api {
        for item in downward.items.iter().flatten() {
            downward_file(&mut files, item, downward.default_mode, fields).map_err(fail)?;
        }
    } else if let Some(projected) = &volume.projected {
        for source in projected.sources.iter().flatten() {
            if let Some(map) = &source.config_map {
                let key = ConfigKey::new(ConfigKind::ConfigMap, fields.namespace(), &map.name);
                project(
                    &mut files,
                    &key,
                    map.items.as_deref(),
                    map.optional,
                    projected.default_mode,
                    sources,
                )
                .map_err(fail)?;
            } else if let Some(secret) = &source.secret {
                let key = ConfigKey::new(ConfigKind::Secret, fields.namespace(), &secret.name);
                project(
                    &mut files,
                    &key,
                    secret.items.as_deref(),
                    secret.optional,
                    projected.default_mode,
                    sources,
                )
                .map_err(fail)?;
            } else if let Some(downward) = &source.downward_api {
                for item in downward.items.iter().flatten() {
                    downward_file(&mut files, item, projected.default_mode, fields)
                        .map_err(fail)?;
                }
            } else if let Some(token) = &source.service_account_token {
                let bytes = tokens.get(&(volume.name.clone(), token.path.clone()));
                let bytes = bytes.ok_or_else(|| fail(format!("no token for {:?}", token.path)))?;
                let file = file_of(bytes, None, projected.default_mode);
                files.insert(inner_path(&token.path).map_err(fail)?, file);
            } else {
                return Err(fail(
                    "this node projects configMap, secret, downwardAPI and serviceAccountToken \
                     sources only"
                        .into(),
                ));
            }
        }
    } else {
        return Err(fail(
            "this node supports emptyDir, configMap, secret, projected, downwardAPI, image, hostPath, persistentVolumeClaim \
             and ephemeral volumes only"
                .into(),
        ));
    }
    Ok(Content::Files(files))
}

fn file_of(bytes: &Bytes, own: Option<i32>, of_volume: Option<i32>) -> File {
    let mode = own.or(of_volume).unwrap_or(MODE_DEFAULT);
    File {
        bytes: bytes.clone(),
        // The API rejects negative modes.
        mode: u32::try_from(mode).unwrap_or_default() & 0o777,
    }
}

fn project(
    files: &mut Files,
    key: &ConfigKey,
    items: Option<&[core::KeyToPath]>,
    optional: Option<bool>,
    mode: Option<i32>,
    sources: &Sources,
) -> Result<(), String> {
    let optional = optional == Some(true);
    let Some(Some(data)) = sources.get(key) else {
        return if optional {
            Ok(())
        } else {
            Err(format!("{key} not found"))
        };
    };
    match items {
        None | Some([]) => {
            files.extend(
                data.iter()
                    .map(|(name, bytes)| (name.clone(), file_of(bytes, None, mode))),
            );
        }
        Some(items) => {
            for item in items {
                match data.get(&item.key) {
                    Some(bytes) => {
                        let file = file_of(bytes, item.mode, mode);
                        files.insert(inner_path(&item.path)?, file);
                    }
                    None if optional => {}
                    None => return Err(format!("{key} has no key {:?}", item.key)),
                }
            }
        }
    }
    Ok(())
}

fn downward_file(
    files: &mut Files,
    item: &core::DownwardAPIVolumeFile,
    mode: Option<i32>,
    fields: &Fields<'_>,
) -> Result<(), String> {
    let text = match (&item.field_ref, &item.resource_field_ref) {
        (Some(field), _) => fields.field(&field.field_path)?,
        (_, Some(wanted)) => resource(fields, &core::Container::default(), wanted)?,
        _ => return Err(format!("the file {:?} has no source", item.path)),
    };
    let file = file_of(&Bytes::from(text), item.mode, mode);
    files.insert(inner_path(&item.path)?, file);
    Ok(())
}

/// A relative path without any way out of the volume.
fn inner_path(path: &str) -> Result<String, String> {
    let inside = !path.is_empty()
        && !path.starts_with("..")
        && Path::new(path)
            .components()
            .all(|part| matches!(part, Component::Normal(_)));
    if inside {
        Ok(path.to_owned())
    } else {
        Err(format!("{path:?} is not a path inside the volume"))
    }
}

/// A file of a volume, as it is now.
pub(crate) fn file(pod_dir: &Path, volume: &str, path: &str) -> PathBuf {
    volume_dir(pod_dir, volume).join(DATA).join(path)
}

/// Creates or updates a volume's directory. Called again when its files change.
pub(crate) fn write(pod_dir: &Path, volume: &str, content: &Content) -> io::Result<()> {
    let dir = volume_dir(pod_dir, volume);
    match content {
        Content::Empty | Content::Memory => {
            let is_new = !dir.exists();
            let place = match content {
                Content::Memory => memory::place(pod_dir, volume)?,
                _ => None,
            };
            match place {
                Some(place) => link(&dir, &place)?,
                None => fs::create_dir_all(&dir)?,
            }
            if is_new {
                // Modes restrict no guest, so a file system without them is usable too.
                let _ = modes::set(&fs::File::open(&dir)?, EMPTY_DIR_MODE);
            }
            Ok(())
        }
        Content::Files(files) => files::write(&dir, files),
        Content::Elsewhere(path) => link(&dir, path),
    }
}

fn link(from: &Path, to: &Path) -> io::Result<()> {
    match fs::read_link(from) {
        Ok(there) if there == to => return Ok(()),
        // The claim of a pod never changes; this is what a crash or an older version left.
        Ok(_) => fs::remove_file(from)?,
        Err(_) => {}
    }
    if let Some(parent) = from.parent() {
        fs::create_dir_all(parent)?;
    }
    symlink(to, from)
}

/// The targets of all volume symlinks. `pods` contains the pods' directories.
pub(crate) fn linked(pods: &Path) -> io::Result<HashSet<PathBuf>> {
    let mut linked = HashSet::new();
    for pod in fs::read_dir(pods)? {
        let volumes = match fs::read_dir(pod?.path().join(VOLUMES)) {
            // It has none, or has just ended.
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            volumes => volumes?,
        };
        for volume in volumes {
            let volume = volume?;
            if volume.file_type()?.is_symlink() {
                linked.insert(fs::read_link(volume.path())?);
            }
        }
    }
    Ok(linked)
}

/// Removes what a pod that has ended has on this node, apart from its claims and its logs. Log files of more than
/// `log_bytes_max` are removed too; returns whether there were any.
pub(crate) fn release_pod(pod_dir: &Path, log_bytes_max: u64) -> io::Result<bool> {
    memory::remove(pod_dir)?;
    tree::remove(&pod_dir.join(VOLUMES))?;
    let mut had_large_logs = false;
    for container in fs::read_dir(pod_dir)? {
        for entry in fs::read_dir(container?.path())? {
            let path = entry?.path();
            match path.symlink_metadata() {
                Ok(found) if found.is_dir() => tree::remove(&path)?,
                Ok(found) if found.len() > log_bytes_max => {
                    had_large_logs |= fs::remove_file(path).is_ok()
                }
                _ => {}
            }
        }
    }
    // Succeeds only if it has no logs.
    let _ = fs::remove_dir(pod_dir);
    Ok(had_large_logs)
}

/// Removes all that a pod has on this node but the data of its claims.
pub(crate) fn remove_pod(pod_dir: &Path) -> io::Result<()> {
    memory::remove(pod_dir)?;
    tree::remove(pod_dir)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::configs::ConfigData;
    use serde_json::json;
    use std::sync::Arc;

    fn sources() -> Sources {
        let entries = [("a.conf", "1"), ("b.conf", "2")];
        let data =
            ConfigData::of(entries.map(|(k, v)| (k.to_owned(), Bytes::from_static(v.as_bytes()))));
        [(
            ConfigKey::new(ConfigKind::ConfigMap, "shop", "cm"),
            Some(Arc::new(data)),
        )]
        .into()
    }

    #[test]
    fn an_empty_dir_is_open_to_all_until_a_guest_changes_that() {
        use std::os::unix::fs::MetadataExt;
        let pod = tempfile::tempdir().unwrap();
        let written = || {
            write(pod.path(), "v", &Content::Empty).unwrap();
            let dir = fs::File::open(volume_dir(pod.path(), "v")).unwrap();
            let real = dir.metadata().unwrap().mode();
            (modes::visible(&dir, real) & 0o777, dir)
        };
        let (mode, dir) = written();
        assert_eq!(mode, 0o777);
        modes::set(&dir, 0o700).unwrap();
        assert_eq!(written().0, 0o700);
    }

    fn tokens() -> Tokens {
        [(
            ("v".to_owned(), "token".to_owned()),
            Bytes::from_static(b"t"),
        )]
        .into()
    }

    #[test]
    fn volumes_are_made_from_their_sources() {
        let pod: core::Pod = serde_json::from_value(json!({
            "metadata": {"name": "p", "namespace": "shop", "labels": {"app": "web"}},
            "spec": {"containers": []}
        }))
        .unwrap();
        let fields = Fields::new(&pod, None, "127.0.0.1", (1000, 1 << 30));
        let claimed = [("claimed".to_owned(), PathBuf::from("/volumes/pv"))].into();
        for (volume, expect) in [
            (
                json!({"name": "v", "configMap": {"name": "cm"}}),
                Ok("a.conf=1 b.conf=2"),
            ),
            (
                json!({"name": "v", "projected": {"sources": [
                    {"serviceAccountToken": {"path": "token"}},
                    {"configMap": {"name": "cm", "items": [{"key": "a.conf", "path": "ca.crt"}]}},
                ]}}),
                Ok("ca.crt=1 token=t"),
            ),
            (
                json!({"name": "v", "configMap": {"name": "cm", "items": [{"key": "a.conf", "path": "x/y"}]}}),
                Ok("x/y=1"),
            ),
            (
                json!({"name": "v", "configMap": {"name": "cm", "items": [{"key": "a.conf", "path": "../y"}]}}),
                Err("\"../y\" is not a path inside the volume"),
            ),
            (
                json!({"name": "v", "configMap": {"name": "cm", "items": [{"key": "zz", "path": "y"}]}}),
                Err("configmap \"shop/cm\" has no key \"zz\""),
            ),
            (
                json!({"name": "v", "configMap": {"name": "no"}}),
                Err("configmap \"shop/no\" not found"),
            ),
            (
                json!({"name": "v", "configMap": {"name": "no", "optional": true}}),
                Ok(""),
            ),
            (
                json!({"name": "v", "downwardAPI": {"items": [{"path": "l", "fieldRef": {"fieldPath": "metadata.labels['app']"}}]}}),
                Ok("l=web"),
            ),
            (
                json!({"name": "v", "projected": {"sources": [{"configMap": {"name": "cm"}},
                    {"downwardAPI": {"items": [{"path": "n", "fieldRef": {"fieldPath": "metadata.name"}}]}}]}}),
                Ok("a.conf=1 b.conf=2 n=p"),
            ),
            (
                json!({"name": "v", "configMap": {"name": "cm", "defaultMode": 256, "items": [
                    {"key": "a.conf", "path": "a"}, {"key": "b.conf", "path": "b", "mode": 511}]}}),
                Ok("a=1 (400) b=2 (777)"),
            ),
            (
                json!({"name": "v", "projected": {"defaultMode": 384, "sources": [{"serviceAccountToken": {"path": "token"}}]}}),
                Ok("token=t (600)"),
            ),
            (
                json!({"name": "claimed", "persistentVolumeClaim": {"claimName": "data"}}),
                Ok("Elsewhere(\"/volumes/pv\")"),
            ),
            (
                json!({"name": "v", "hostPath": {"path": "/"}}),
                Err("hostPath is disabled on this node; enable it with --allow-host-path"),
            ),
            (
                json!({"name": "v", "nfs": {"path": "/", "server": "s"}}),
                Err(
                    "this node supports emptyDir, configMap, secret, projected, downwardAPI, image, hostPath, persistentVolumeClaim and ephemeral volumes only",
                ),
            ),
        ] {
            let parsed: core::Volume = serde_json::from_value(volume.clone()).unwrap();
            let got =
                content(&parsed, &fields, &sources(), &tokens(), &claimed, false).map(|content| {
                    match content {
                        Content::Files(files) => files
                            .iter()
                            .map(|(path, file)| {
                                let text = String::from_utf8_lossy(&file.bytes);
                                match file.mode {
                                    0o644 => format!("{path}={text}"),
                                    mode => format!("{path}={text} ({mode:o})"),
                                }
                            })
                            .collect::<Vec<_>>()
                            .join(" "),
                        other => format!("{other:?}"),
                    }
                });
            let expect = expect
                .map(str::to_owned)
                .map_err(|why| format!("the volume \"v\" cannot be set up: {why}"));
            assert_eq!(got, expect, "{volume}");
        }
    }
}
