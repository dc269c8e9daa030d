//! A data directory whose store is gone, at the start or while the server runs.
//!
//! A new store would refer to none of the images and pods beside it, so they would be collected. A member that joined again
//! under its old ID would have forgotten its votes.

use std::fs;
use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow, bail};
use euston_platform::replace::replace_file;
use raft_store::{Backup, Config, Store};

/// The start of the name of a snapshot that [`rescue`] has written.
const RESCUED: &str = "rescued-store-";

/// What a start does if there is no store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Intent {
    /// `euston server` creates a cluster.
    Found,
    /// `euston server --join`.
    Join,
    /// `euston dev`.
    Develop,
}

/// Refuses a directory that has had a store, and has none now. Only reads.
///
/// # Errors
/// Also if the directory cannot be read.
pub fn check(dir: &Path, intent: Intent) -> anyhow::Result<()> {
    let store = dir.join("store");
    // Opening the store completes a restore that is staged in `next`.
    if [store.clone(), store.join("next")]
        .iter()
        .any(|dir| Config::new("", dir).is_begun())
    {
        return Ok(());
    }
    let found = cluster_data(dir, intent)
        .with_context(|| format!("cannot read the data directory {}", dir.display()))?;
    if found.is_empty() {
        return Ok(());
    }
    let rescued = found.iter().rfind(|name| name.starts_with(RESCUED));
    let if_lost = match (rescued, intent) {
        (Some(file), _) => format!("If it is lost, restore {file} with `euston snapshot restore`, unless a backup is newer. "),
        (None, Intent::Develop) => String::new(),
        (None, _) => "If it is lost, move everything except `nodes` out of the data directory; then run `euston member \
                      remove` on another server and start this one with --join, or start it with --restore-from. "
            .to_owned(),
    };
    bail!(
        "there is no store in {}, but the data directory has a cluster's data ({}); nothing was changed. Mount the \
         store's disk or put it back. {if_lost}For a new cluster, use an empty --data-dir",
        store.display(),
        found.join(", ")
    )
}

/// The entries of `dir` with something that is written only after a store exists. Certificates, the kubeconfig and a node's
/// empty directories are written before.
fn cluster_data(dir: &Path, intent: Intent) -> io::Result<Vec<String>> {
    let mut found = Vec::new();
    for name in entries(dir)? {
        let path = dir.join(&name);
        let is_data = match name.as_str() {
            "images" => path.join("blobs").exists(),
            "tokens" => path.join("server").exists() && intent != Intent::Join,
            "restored.json" => true,
            // An interrupted join is repeated, and a node keeps its volumes in the cluster that it joins.
            "pki" | "nodes" if intent == Intent::Join => false,
            "pki" => path.join("member.json").exists(),
            "nodes" => has_workloads(&path)?,
            euston_data_log::DIRECTORY | "restored-volumes" => !entries(&path)?.is_empty(),
            name => name.starts_with(RESCUED),
        };
        if is_data {
            found.push(name);
        }
    }
    Ok(found)
}

fn has_workloads(nodes: &Path) -> io::Result<bool> {
    for node in entries(nodes)? {
        for part in ["pods", "volumes"] {
            let names = entries(&nodes.join(&node).join(part))?;
            if names.iter().any(|name| !name.starts_with('.')) {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

/// The sorted names in a directory, apart from what a new file system has.
fn entries(dir: &Path) -> io::Result<Vec<String>> {
    let listing = match fs::read_dir(dir) {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
            return Ok(Vec::new());
        }
        listing => listing?,
    };
    let mut names = Vec::new();
    for entry in listing {
        names.extend(entry?.file_name().into_string());
    }
    names.retain(|name| name != "lost+found");
    names.sort();
    Ok(names)
}

/// For a server that is about to exit: fails with the remedy if its store's directory is gone. The only server of a cluster
/// then has the last copy of the objects in memory, and saves it beside that directory.
pub async fn rescue(store: &Store) -> anyhow::Result<()> {
    let config = store.config();
    let (dir, name) = (&config.data_dir, &config.name);
    let has_log = entries(&dir.join("log")).map_or(true, |names| !names.is_empty());
    if config.is_begun() && has_log {
        return Ok(());
    }
    let voters = store.members().iter().filter(|one| !one.learner).count();
    let if_lost = if voters > 1 {
        format!(
            "run `euston member remove {name}` on another server, and join again with nothing but `nodes` in the data directory"
        )
    } else {
        let file = dir.with_file_name(format!("{RESCUED}{:020}.db", store.revision()));
        let backup = store.backup();
        match tokio::task::spawn_blocking(move || save(backup, file)).await? {
            Ok(file) => format!(
                "restore its content, which was saved from memory: `euston snapshot restore {} --name {name} --data-dir {}`",
                file.display(),
                dir.parent().unwrap_or(dir).display()
            ),
            Err(error) => {
                format!("restore a backup; its content could not be saved from memory ({error})")
            }
        }
    };
    Err(anyhow!(
        "the store in {} was deleted, moved or unmounted while the server ran, and has acknowledged no write since. \
         Put it back, and start the server again. If it is lost, {if_lost}",
        dir.display()
    ))
}

fn save(backup: Backup, path: PathBuf) -> io::Result<PathBuf> {
    let partial = path.with_file_name("rescue.tmp");
    replace_file(&path, &partial, 0o600, |file| {
        for chunk in backup {
            file.write_all(&chunk?)?;
        }
        Ok(())
    })?;
    Ok(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_directory_that_has_had_a_store_is_refused() {
        // The paths, and whether a server may found a cluster and join one.
        for (paths, expect) in [
            ("", [true, true]),
            (
                "lost+found/1 store/lost+found data-log/lost+found nodes/lost+found",
                [true, true],
            ),
            (
                "pki/ca.key pki/peer.crt kubeconfig code/key store/LOCK nodes/s1/pods",
                [true, true],
            ),
            ("store/MEMBER images/blobs", [true, true]),
            ("store/next/MEMBER images/blobs", [true, true]),
            ("pki/member.json", [false, true]),
            ("tokens/server", [false, true]),
            ("nodes/s1/volumes/pvc-1", [false, true]),
            ("nodes/s1/pods/default_a_1", [false, true]),
            ("store/LOCK images/blobs", [false, false]),
            ("data-log/SERVER", [false, false]),
            ("restored.json", [false, false]),
            ("rescued-store-7.db", [false, false]),
        ] {
            let dir = tempfile::tempdir().unwrap();
            for path in paths.split_whitespace() {
                fs::create_dir_all(dir.path().join(path)).unwrap();
            }
            let starts =
                [Intent::Found, Intent::Join].map(|intent| check(dir.path(), intent).is_ok());
            assert_eq!(starts, expect, "{paths}");
        }
    }
}
