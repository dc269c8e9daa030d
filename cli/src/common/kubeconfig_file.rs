//! Reads kubeconfig files through [`text_file`]. The client library's own reader has no size limit, and panics on truncated UTF-16.

use std::path::{MAIN_SEPARATOR, Path, PathBuf};

use anyhow::Context;
use euston_machine::text_file;
use kube::config::Kubeconfig;

/// Enough for the embedded certificates of thousands of clusters.
const BYTES_MAX: u64 = 32 << 20;

/// Reads one file. As in kubectl, the paths in it are relative to its directory.
pub(crate) fn read(path: &Path) -> anyhow::Result<Kubeconfig> {
    let mut config = Kubeconfig::from_yaml(&text_file::read_up_to(path, BYTES_MAX)?)?;
    let dir = path.parent().unwrap_or(Path::new(""));
    let resolve = |file: &mut Option<String>| {
        if let Some(file) = file.as_mut().filter(|file| !file.is_empty()) {
            *file = dir.join(&*file).to_string_lossy().into_owned();
        }
    };
    let clusters = config.clusters.iter_mut();
    for cluster in clusters.filter_map(|named| named.cluster.as_mut()) {
        resolve(&mut cluster.certificate_authority);
    }
    let users = config.auth_infos.iter_mut();
    for user in users.filter_map(|named| named.auth_info.as_mut()) {
        resolve(&mut user.client_certificate);
        resolve(&mut user.client_key);
        resolve(&mut user.token_file);
        // A command without a directory is found in PATH.
        if let Some(exec) = &mut user.exec
            && (exec.command.as_ref()).is_some_and(|command| command.contains(MAIN_SEPARATOR))
        {
            resolve(&mut exec.command);
        }
    }
    Ok(config)
}

/// Merges the files of `KUBECONFIG`, or reads `~/.kube/config` if that names none.
pub(crate) fn read_environment() -> anyhow::Result<Kubeconfig> {
    let variable = std::env::var_os("KUBECONFIG").unwrap_or_default();
    let mut paths: Vec<PathBuf> = std::env::split_paths(&variable).collect();
    paths.retain(|path| !path.as_os_str().is_empty());
    if paths.is_empty() {
        let home = std::env::home_dir().context("there is no home directory")?;
        paths.push(home.join(".kube/config"));
    }
    let merge = |all: Kubeconfig, path: &PathBuf| Ok(all.merge(read(path)?)?);
    paths.iter().try_fold(Kubeconfig::default(), merge)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_file_is_read_as_the_client_library_reads_it() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("config");
        let text = json!({
            "clusters": [{"name": "c", "cluster": {"server": "https://c", "certificate-authority": "ca.crt"}}],
            "users": [
                {"name": "a", "user": {"client-certificate": "/a.crt", "client-key": "../a.key", "tokenFile": "t"}},
                {"name": "b", "user": {"exec": {"command": "bin/login"}}},
                {"name": "c", "user": {"exec": {"command": "aws"}}},
            ],
        });
        std::fs::write(&path, format!("\u{feff}{text:#}").replace('\n', "\r\n")).unwrap();
        let expect = json!(Kubeconfig::read_from(&path).unwrap());
        assert_eq!(json!(read(&path).unwrap()), expect);
        std::fs::write(&path, b"\xff\xfea").unwrap();
        assert!(read(&path).unwrap_err().to_string().contains("not UTF-16"));
    }
}
