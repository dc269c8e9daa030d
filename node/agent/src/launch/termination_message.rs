//! A command's termination message: `terminationMessagePath` and `terminationMessagePolicy`
//! (<https://kubernetes.io/docs/tasks/debug/debug-application/determine-reason-pod-failure/>).
//!
//! The file is in the container's root, or in the volume that contains its path. A container
//! without its own root gets a directory with only this file.

use crate::logs::reader;
use cap_std::ambient_authority;
use cap_std::fs::Dir;
use euston_runtime::disk::on_disk;
use euston_sandbox::{HostDir, Mount};
use k8s_openapi::api::core::v1::Container;
use std::io::Read;
use std::path::{Path, PathBuf};

const PATH: &str = "/dev/termination-log";
/// Bytes of a message from the file, and from the log; and lines of the log.
const FILE_BYTES_MAX: u64 = 4096;
const LOG_BYTES_MAX: usize = 2048;
const LOG_LINES_MAX: u64 = 80;
/// The name of that directory in the container's own, beside its logs.
const OWN_DIR: &str = "message";

/// Where to read the message after the container exits.
pub(crate) struct TerminationMessage {
    /// A directory of the host, and the file in it. None for a container that opens no files.
    file: Option<(HostDir, PathBuf)>,
    /// The log to read if there is no file and the command failed.
    log: Option<(PathBuf, i32)>,
}

impl TerminationMessage {
    /// Creates an empty file, and mounts its directory if nothing is mounted there. Does neither
    /// without `mounts`, for a container that opens no files. `log_dir` is the container's, and
    /// `attempt` the number of its start.
    ///
    /// # Errors
    /// A message about the unusable path.
    pub(super) fn prepare(
        container: &Container,
        mounts: Option<&mut Vec<Mount>>,
        log_dir: &Path,
        attempt: i32,
    ) -> Result<Self, String> {
        let falls_back =
            container.termination_message_policy.as_deref() == Some("FallbackToLogsOnError");
        let file = mounts.map(|mounts| make_file(container, mounts, log_dir));
        Ok(Self {
            file: file.transpose()?,
            log: falls_back.then(|| (log_dir.to_owned(), attempt)),
        })
    }

    /// The container's message or, if it failed without one and its policy allows, the end of its
    /// log.
    pub(crate) async fn read(&self, exit_code: i32) -> Option<String> {
        if let Some((dir, file)) = self.file.clone()
            && let Ok(Ok(text)) = on_disk(move || read_file(dir.path(), &file)).await
            && !text.is_empty()
        {
            return Some(text);
        }
        let (dir, attempt) = self.log.as_ref().filter(|_| exit_code != 0)?;
        let query = reader::Query {
            tail_lines: Some(LOG_LINES_MAX),
            ..reader::Query::default()
        };
        let mut blocks = reader::stream(dir.clone(), *attempt, None, query);
        let mut end = Vec::new();
        while let Some(Ok(block)) = blocks.recv().await {
            end.extend_from_slice(&block);
            let surplus = end.len().saturating_sub(LOG_BYTES_MAX);
            end.drain(..surplus);
        }
        Some(String::from_utf8_lossy(&end).into_owned()).filter(|end| !end.is_empty())
    }
}

/// Makes the file; returns its directory on the host, and its name there.
fn make_file(
    container: &Container,
    mounts: &mut Vec<Mount>,
    log_dir: &Path,
) -> Result<(HostDir, PathBuf), String> {
    let path = container.termination_message_path.as_deref();
    let path = path.filter(|path| !path.is_empty()).unwrap_or(PATH);
    let failed = |error: std::io::Error| {
        format!("cannot create the file {path:?} for the termination message: {error}")
    };
    let absolute = Path::new("/").join(path);
    let volume = mounts
        .iter()
        // Under a read-only root, the default path gets a writable directory of its own.
        .filter(|mount| !(mount.guest == "/" && mount.read_only && path == PATH))
        .filter_map(|mount| {
            let rest = absolute.strip_prefix(&mount.guest).ok()?;
            Some((mount.host.clone(), rest.to_owned(), mount.read_only))
        })
        // A volume that is mounted at the file's own path holds no message.
        .filter(|(_, rest, _)| !rest.as_os_str().is_empty())
        .min_by_key(|(_, rest, _)| rest.as_os_str().len());
    let (dir, file, read_only) = match volume {
        Some(volume) => volume,
        None => {
            let (Some(parent), Some(name)) = (absolute.parent(), absolute.file_name()) else {
                return Err(failed(std::io::ErrorKind::InvalidFilename.into()));
            };
            let dir = log_dir.join(OWN_DIR);
            std::fs::create_dir_all(&dir).map_err(failed)?;
            let dir = HostDir::from(dir);
            mounts.push(Mount {
                host: dir.clone(),
                guest: parent.to_string_lossy().into_owned(),
                read_only: false,
            });
            (dir, PathBuf::from(name), false)
        }
    };
    if !read_only {
        // The guest may have created symlinks, so paths that leave the directory are rejected.
        let root = dir.ready().map_err(failed)?;
        let root = Dir::open_ambient_dir(root, ambient_authority()).map_err(failed)?;
        if let Some(parent) = file.parent().filter(|p| !p.as_os_str().is_empty()) {
            root.create_dir_all(parent).map_err(failed)?;
        }
        root.create(&file).map_err(failed)?;
    }
    Ok((dir, file))
}

fn read_file(dir: &Path, file: &Path) -> std::io::Result<String> {
    let dir = Dir::open_ambient_dir(dir, ambient_authority())?;
    let mut text = Vec::new();
    dir.open(file)?
        .take(FILE_BYTES_MAX)
        .read_to_end(&mut text)?;
    Ok(String::from_utf8_lossy(&text).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn prepare(container: Value, mounts: &mut Vec<Mount>, dir: &Path) -> TerminationMessage {
        let container = serde_json::from_value(container).unwrap();
        TerminationMessage::prepare(&container, Some(mounts), dir, 0).unwrap()
    }

    #[tokio::test]
    async fn the_file_takes_precedence_over_the_log() {
        for (policy, written, code, expect) in [
            ("File", "done", 0, Some("done")),
            ("File", "", 1, None),
            ("FallbackToLogsOnError", "done", 1, Some("done")),
            ("FallbackToLogsOnError", "", 1, Some("b\n")),
            ("FallbackToLogsOnError", "", 0, None),
        ] {
            let root = tempfile::tempdir().unwrap();
            std::fs::write(
                crate::logs::part(root.path(), 0, 0),
                "2026-11-23T10:00:00.000000000Z stdout F b\n",
            )
            .unwrap();
            let mut mounts = Vec::new();
            let spec = json!({"name": "c", "terminationMessagePolicy": policy});
            let message = prepare(spec, &mut mounts, root.path());
            assert_eq!(mounts[0].guest, "/dev");
            std::fs::write(mounts[0].host.path().join("termination-log"), written).unwrap();
            let text = message.read(code).await;
            assert_eq!(text.as_deref(), expect, "{policy} {written:?} {code}");
        }
    }

    #[tokio::test]
    async fn a_volume_at_the_path_holds_the_file_and_nothing_leaves_it() {
        let (root, volume) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let mut mounts = vec![Mount {
            host: volume.path().into(),
            guest: "/out".into(),
            read_only: false,
        }];
        let spec = json!({"name": "c", "terminationMessagePath": "/out/why"});
        let message = prepare(spec, &mut mounts, root.path());
        assert_eq!(mounts.len(), 1);
        std::fs::write(volume.path().join("why"), "x".repeat(5000)).unwrap();
        assert_eq!(message.read(0).await.map(|text| text.len()), Some(4096));
        std::fs::remove_file(volume.path().join("why")).unwrap();
        std::os::unix::fs::symlink("/etc/passwd", volume.path().join("why")).unwrap();
        assert_eq!(message.read(0).await, None);
    }
}
