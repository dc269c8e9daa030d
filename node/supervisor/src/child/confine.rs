//! The files that a server's node may use.
//!
//! Landlock has only rules that allow. To leave out a path below an allowed directory, each other entry on the way to it gets a
//! rule instead. Entries that are created there later have none.

use std::collections::HashSet;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use euston_platform::isolation::{self, Access, Rule, SYSTEM_DIRECTORIES};
use serde::{Deserialize, Serialize};

/// Programs, libraries, the resolver's configuration and certificate authorities.
const READABLE: [&str; 8] = [
    "/bin",
    "/etc",
    "/lib",
    "/lib64",
    "/nix",
    "/sbin",
    "/usr",
    "/var/lib/ca-certificates",
];
/// They may be links to other directories, and are replaced while a node runs.
pub(super) const RESOLVER_FILES: [&str; 2] = ["/etc/resolv.conf", "/etc/hosts"];

/// What the server's flags add to the defaults.
#[derive(Default, Serialize, Deserialize)]
pub struct Confinement {
    /// Not even readable.
    pub secret: Vec<PathBuf>,
    /// Never writable.
    pub protected: Vec<PathBuf>,
    pub readable: Vec<PathBuf>,
    /// Whether all other files are writable, for host paths and for programs with unknown needs.
    pub is_open: bool,
}

impl Confinement {
    /// Restricts this thread and all that it starts. `own` is writable although it is below a secret directory. Returns
    /// warnings about what the kernel does not enforce.
    pub fn apply(&self, own: &[PathBuf]) -> Vec<String> {
        let warning = |what: &str, error: std::io::Error| {
            // Landlock's errors go on to list all access rights.
            let error = error.to_string();
            let cause = error.split(": BitFlags").next().unwrap_or_default();
            format!("the node's process can {what} is not available ({cause})")
        };
        let rules = self.rules(own);
        let files = isolation::restrict_files(&rules).map_err(|error| {
            warning(
                "read this server's keys and data, because Landlock of Linux 5.19",
                error,
            )
        });
        if files.is_ok() && self.is_open {
            euston_agent::internal::set_accessible_host_paths(Box::new(coverage(rules)));
        }
        let calls = isolation::restrict_system_calls()
            .map_err(|error| warning("make any system call, because seccomp", error));
        files.err().into_iter().chain(calls.err()).collect()
    }

    fn rules(&self, own: &[PathBuf]) -> Vec<Rule> {
        let mut rules = isolation::system_rules();
        let rule = |path: &Path, access| Rule {
            path: path.to_owned(),
            access,
        };
        rules.extend(own.iter().map(|dir| rule(dir, Access::Write)));
        let mut denied: Vec<_> = self.secret.iter().map(|path| resolve(path)).collect();
        let resolver = RESOLVER_FILES
            .iter()
            .filter_map(|file| Some(resolve(file.as_ref()).parent()?.to_owned()));
        let readable = READABLE.iter().map(PathBuf::from).chain(resolver);
        for root in readable.chain(self.readable.iter().cloned()) {
            allow(&resolve(&root), Access::Read, &denied, &mut rules);
        }
        for path in &self.protected {
            allow(&resolve(path), Access::Read, &denied, &mut rules);
        }
        denied.extend(self.protected.iter().map(|path| resolve(path)));
        if let Some(dir) = euston_platform::files::shared_memory() {
            allow(&resolve(dir), Access::Write, &denied, &mut rules);
        }
        if self.is_open {
            denied.extend(SYSTEM_DIRECTORIES.map(PathBuf::from));
            rules.push(rule("/".as_ref(), Access::List));
            allow("/".as_ref(), Access::Write, &denied, &mut rules);
        }
        rules
    }
}

/// Tells whether any file at or below a path can be opened under `rules`, which hold for the inodes that they name now.
fn coverage(mut rules: Vec<Rule>) -> impl Fn(&Path) -> bool {
    let inode = |path: &Path| path.metadata().ok().map(|file| (file.dev(), file.ino()));
    rules.retain(|rule| rule.access != Access::List);
    let allowed: HashSet<_> = rules.iter().filter_map(|rule| inode(&rule.path)).collect();
    move |path| {
        let path = resolve(path);
        let named = rules.iter().map(|rule| rule.path.as_path());
        let related = path
            .ancestors()
            .chain(named.filter(|one| one.starts_with(&path)));
        related.filter_map(inode).any(|one| allowed.contains(&one))
    }
}

/// An absolute path without links, also if its end does not exist yet.
fn resolve(path: &Path) -> PathBuf {
    let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    let resolved = |start: &Path| {
        let rest = path.strip_prefix(start).ok()?;
        Some(start.canonicalize().ok()?.iter().chain(rest).collect())
    };
    path.ancestors()
        .find_map(resolved)
        .unwrap_or_else(|| path.clone())
}

/// Adds the rules for all at and below `path` except `denied`.
fn allow(path: &Path, access: Access, denied: &[PathBuf], rules: &mut Vec<Rule>) {
    if denied.iter().any(|one| path.starts_with(one)) {
        return;
    }
    if !denied.iter().any(|one| one.starts_with(path)) {
        let path = path.to_owned();
        return rules.push(Rule { path, access });
    }
    for entry in path.read_dir().into_iter().flatten().flatten() {
        // A rule for a link would apply to its target.
        if entry.file_type().is_ok_and(|kind| !kind.is_symlink()) {
            allow(&entry.path(), access, denied, rules);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    #[cfg(target_os = "linux")]
    fn only_an_open_node_reaches_other_files_and_none_reaches_a_secret() {
        let dir = tempfile::tempdir().unwrap();
        let files = [
            "data/nodes/own",
            "data/pki/ca.key",
            "config/server.yaml",
            "home/notes",
        ];
        let files = files.map(|file| dir.path().join(file));
        for file in &files {
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::write(file, "").unwrap();
        }
        for (is_open, expect) in [(false, ["rw", "", "r", ""]), (true, ["rw", "", "r", "rw"])] {
            let confinement = Confinement {
                secret: vec![dir.path().join("data")],
                protected: vec![files[2].clone()],
                readable: Vec::new(),
                is_open,
            };
            let access =
                |file: &PathBuf| match (fs::read(file).is_ok(), fs::write(file, "").is_ok()) {
                    (true, true) => "rw",
                    (true, false) => "r",
                    (false, true) => "w",
                    (false, false) => "",
                };
            let confined = || {
                assert_eq!(confinement.apply(&[dir.path().join("data/nodes")]), [""; 0]);
                std::net::ToSocketAddrs::to_socket_addrs("localhost:80").unwrap();
                files.each_ref().map(access)
            };
            let found = std::thread::scope(|scope| scope.spawn(confined).join().unwrap());
            assert_eq!(found, expect, "open: {is_open}");
        }
    }

    #[test]
    fn no_rule_covers_a_denied_path_or_a_link_to_it() {
        let dir = tempfile::tempdir().unwrap();
        let root = resolve(dir.path());
        for dir in ["a/data/pki", "a/data2", "b/c", "d/e"] {
            fs::create_dir_all(root.join(dir)).unwrap();
        }
        symlink(root.join("a/data"), root.join("link")).unwrap();
        let denied = ["link", "d/later/backups"].map(|path| resolve(&root.join(path)));
        let mut rules = Vec::new();
        allow(&root, Access::Write, &denied, &mut rules);
        let paths = rules
            .iter()
            .map(|rule| rule.path.strip_prefix(&root).unwrap());
        let mut paths: Vec<_> = paths.map(|path| path.to_str().unwrap()).collect();
        paths.sort_unstable();
        assert_eq!(paths, ["a/data2", "b", "d/e"]);
    }
}
