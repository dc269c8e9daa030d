//! Detects changed files by polling, which also works on network file systems and when a build replaces a directory.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

const INTERVAL: Duration = Duration::from_millis(50);
/// Further sources are not watched.
const SOURCES_MAX: usize = 50_000;
/// Larger files are compared only by their metadata.
const HASHED_BYTES_MAX: u64 = 4 << 20;
/// Directories that builds and package managers write.
const OUTPUTS: [&str; 6] = [
    "target",
    "node_modules",
    "dist",
    "build",
    "__pycache__",
    "venv",
];
const OUTPUT_ENDINGS: [&str; 4] = [".wasm", ".log", "nohup.out", "~"];

/// Inode, size and change time; `None` if the path does not exist.
type Stamp = Option<(u64, u64, i64, i64)>;

fn stamp(path: &Path) -> Stamp {
    let meta = path.metadata().ok()?;
    Some((meta.ino(), meta.len(), meta.ctime(), meta.ctime_nsec()))
}

/// The state of some files and directories at one time.
#[derive(Default, PartialEq)]
pub(crate) struct Snapshot(BTreeMap<PathBuf, Stamp>);

impl Snapshot {
    /// A hash of the files' current contents, which stays the same when a build rewrites a file without changing it.
    pub(crate) fn fingerprint(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        for (path, stamp) in &self.0 {
            path.hash(&mut hasher);
            match stamp {
                Some((_, ..=HASHED_BYTES_MAX, ..)) => std::fs::read(path).ok().hash(&mut hasher),
                other => other.hash(&mut hasher),
            }
        }
        hasher.finish()
    }

    /// Adds a file, or the sources below a directory. Links to directories inside it are not followed.
    fn add_tree(&mut self, root: PathBuf) {
        let mut pending = vec![root];
        while let Some(path) = pending.pop().filter(|_| self.0.len() < SOURCES_MAX) {
            if path.is_file() {
                self.0.insert(path.clone(), stamp(&path));
                continue;
            }
            // `go mod vendor` rewrites this list of the directory's modules.
            if path.ends_with("vendor") && path.join("modules.txt").is_file() {
                pending.push(path.join("modules.txt"));
                continue;
            }
            let entries = std::fs::read_dir(path).into_iter().flatten().flatten();
            let paths = entries
                .filter(|entry| !is_ignored(&entry.file_name()) || is_package(&entry.path()));
            let paths = paths.map(|entry| entry.path());
            pending.extend(paths.filter(|path| !path.is_symlink() || path.is_file()));
        }
    }

    fn add_pattern(&mut self, directory: &Path, pattern: &str) {
        if !pattern.contains(['*', '?', '[']) {
            return self.add_tree(Path::new(".").join(directory).join(pattern));
        }
        let base = glob::Pattern::escape(&directory.to_string_lossy());
        let full = Path::new(&base).join(pattern);
        let full = full.to_string_lossy();
        let matches = glob::glob(&full).into_iter().flatten().flatten();
        for path in matches.take(SOURCES_MAX) {
            // A wildcard does not match what a directory would not include.
            let is_named = |name: &OsStr| full.contains(&*name.to_string_lossy());
            if path.iter().all(|name| !is_ignored(name) || is_named(name)) {
                self.add_tree(path);
            }
        }
    }
}

fn is_ignored(name: &OsStr) -> bool {
    let name = name.to_string_lossy();
    name.starts_with('.')
        || OUTPUTS.contains(&&*name)
        || OUTPUT_ENDINGS.iter().any(|end| name.ends_with(end))
}

/// Whether a directory with the name of an output is a Go package or a Rust module.
fn is_package(path: &Path) -> bool {
    let has_code = |entries: std::fs::ReadDir| {
        let mut paths = entries.flatten().map(|entry| entry.path());
        paths.any(|path| {
            path.extension()
                .is_some_and(|end| end == "go" || end == "rs")
        })
    };
    ["build", "dist", "target"]
        .iter()
        .any(|name| path.ends_with(name))
        && path.read_dir().is_ok_and(has_code)
}

/// What to observe.
#[derive(Default, PartialEq)]
pub(crate) struct Watched {
    /// Files and directories, without their contents. They need not exist.
    paths: Vec<PathBuf>,
    /// Patterns with their directories.
    sources: Vec<(PathBuf, String)>,
}

impl Watched {
    pub(crate) fn sources_of(build: &euston_builder::run::Build) -> Self {
        let mut watched = Self::default();
        for (directory, patterns) in &build.sources {
            watched.add_sources(directory, patterns);
        }
        watched
    }

    pub(crate) fn paths(paths: impl IntoIterator<Item = PathBuf>) -> Self {
        Self {
            paths: paths.into_iter().collect(),
            sources: Vec::new(),
        }
    }

    /// Without patterns, the whole directory.
    pub(crate) fn add_sources(&mut self, directory: &Path, patterns: &[String]) {
        let all = patterns.is_empty().then(String::new);
        let patterns = patterns.iter().cloned().chain(all);
        self.sources
            .extend(patterns.map(|pattern| (directory.to_owned(), pattern)));
    }

    pub(crate) fn snapshot(&self) -> Snapshot {
        let paths = self.paths.iter().map(|path| (path.clone(), stamp(path)));
        let mut snapshot = Snapshot(paths.collect());
        for (directory, pattern) in &self.sources {
            snapshot.add_pattern(directory, pattern);
        }
        snapshot
    }

    /// About patterns that match nothing, or too much.
    pub(crate) fn warnings(&self) -> impl Iterator<Item = String> {
        self.sources.iter().filter_map(|(directory, pattern)| {
            let mut snapshot = Snapshot::default();
            snapshot.add_pattern(directory, pattern);
            let path = Path::new(".").join(directory).join(pattern);
            match snapshot.0.len() {
                0 => Some(format!("no source file matches {}", path.display())),
                SOURCES_MAX.. => Some(format!(
                    "only {SOURCES_MAX} files are watched; list the sources in build.watch"
                )),
                _ => None,
            }
        })
    }

    /// Returns after a change, once the files have been stable for one interval.
    pub(crate) async fn changed(&self, since: &Snapshot) {
        let mut previous = None;
        loop {
            let started = Instant::now();
            let current = self.snapshot();
            if current != *since && previous.as_ref() == Some(&current) {
                return;
            }
            previous = Some(current);
            // A large project is polled less often.
            tokio::time::sleep(INTERVAL.max(started.elapsed() * 10)).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn sources_exclude_outputs_unless_a_pattern_names_them() {
        let temp = tempfile::tempdir().unwrap();
        let dir = &temp.path().join("my [app]");
        for file in [
            "a.py",
            "a.wasm",
            "src/b.py",
            "src/.b.swp",
            "venv/c.py",
            ".git/d",
            "build/e.go",
            "vendor/f/f.go",
            "vendor/modules.txt",
        ] {
            fs::create_dir_all(dir.join(file).parent().unwrap()).unwrap();
            fs::write(dir.join(file), "1").unwrap();
        }
        std::os::unix::fs::symlink(dir, dir.join("src/loop")).unwrap();
        let watched = |patterns: &str| {
            let mut watched = Watched::default();
            let patterns = Vec::from_iter(patterns.split_whitespace().map(str::to_owned));
            watched.add_sources(dir, &patterns);
            watched
        };
        for (patterns, expected) in [
            ("", "a.py build/e.go src/b.py vendor/modules.txt"),
            ("src venv", "src/b.py venv/c.py"),
            ("*/*.py", "src/b.py"),
            ("venv/*.py a.wasm", "a.wasm venv/c.py"),
        ] {
            let snapshot = watched(patterns).snapshot();
            let paths = snapshot
                .0
                .keys()
                .map(|path| path.strip_prefix(dir).unwrap());
            let paths = Vec::from_iter(paths.map(|path| path.to_str().unwrap()));
            assert_eq!(paths.join(" "), expected, "{patterns}");
        }
        assert_eq!(watched("src scr").warnings().count(), 1);

        let fingerprint = |content: &str| {
            fs::write(dir.join("a.py"), content).unwrap();
            watched("").snapshot().fingerprint()
        };
        assert_eq!(fingerprint("1"), fingerprint("1"));
        assert_ne!(fingerprint("1"), fingerprint("2"));
    }
}
