//! The files of a project, read once.

use std::collections::{BTreeMap, VecDeque};
use std::fs;
use std::io::Read;
use std::path::Path;

use anyhow::Context;
use euston_machine::text_file;

/// Directories are read from the top, so these limits omit the deepest files.
const ENTRIES_MAX: usize = 20_000;
const BYTES_MAX: usize = 64 << 20;
/// A larger source file is generated.
const FILE_BYTES_MAX: u64 = 512 << 10;

/// Directories that hold no code of the application.
const SKIPPED: &[&str] = &[
    "node_modules",
    "target",
    "venv",
    "site-packages",
    "__pycache__",
    "vendor",
    "test",
    "tests",
    "testdata",
    "__tests__",
    "e2e",
];
/// Directories whose scripts run in a browser, or are generated.
const ASSETS: &[&str] = &["public", "static", "assets", "dist", "build", "out", "docs"];
/// The extensions and names of the files whose text is read.
const READ: &[&str] = &[
    "py",
    "sh",
    "php",
    "rs",
    "go",
    "go.mod",
    "js",
    "mjs",
    "cjs",
    "jsx",
    "ts",
    "mts",
    "tsx",
    "toml",
    "txt",
    "package.json",
    "tsconfig.json",
    "ecosystem.config.json",
    "wrangler.json",
    "wrangler.jsonc",
    "Procfile",
    "Pipfile",
    "ini",
    "conf",
    "uv.lock",
    "poetry.lock",
];

/// Text by relative path, with `/` as the separator. The text is empty if it was not read.
#[derive(Debug, Default)]
pub(crate) struct Tree(pub(crate) BTreeMap<String, String>);

impl Tree {
    /// Follows no links to directories.
    pub(crate) fn read(root: &Path) -> anyhow::Result<Self> {
        let (mut tree, mut queue) = (Self::default(), VecDeque::from([String::new()]));
        let (mut entries_left, mut bytes) = (ENTRIES_MAX, 0);
        while let Some(directory) = queue.pop_front() {
            let entries = match fs::read_dir(root.join(&directory)) {
                // Such as the data of a local database server.
                Err(_) if !directory.is_empty() => continue,
                entries => entries.with_context(|| format!("cannot read {}", root.display()))?,
            };
            for entry in entries.flatten().take(entries_left) {
                entries_left -= 1;
                let name = entry.file_name().into_string().ok();
                let Some(name) = name.filter(|name| !name.contains(char::is_control)) else {
                    continue;
                };
                let (path, location) = (join(&directory, &name), entry.path());
                if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                    let is_skipped = name.starts_with('.') && name != ".docker"
                        || SKIPPED.contains(&name.as_str())
                        || location.join("pyvenv.cfg").exists();
                    queue.extend((!is_skipped).then_some(path));
                } else if location.is_file() {
                    let is_read = READ.contains(&extension(&name))
                        || READ.contains(&name.as_str())
                        || is_dockerfile(&name)
                        || !name.contains('.') && is_script(&location);
                    let text = (is_read && bytes < BYTES_MAX)
                        .then(|| text_file::read_up_to(&location, FILE_BYTES_MAX));
                    let text = text.and_then(Result::ok).unwrap_or_default();
                    bytes += text.len();
                    tree.0.insert(path, text);
                }
            }
        }
        Ok(tree)
    }

    pub(crate) fn has(&self, path: &str) -> bool {
        self.0.contains_key(path)
    }

    pub(crate) fn text(&self, path: &str) -> &str {
        self.0.get(path).map_or("", String::as_str)
    }

    /// The paths of the files in a directory, at any depth.
    pub(crate) fn below(&self, directory: &str) -> impl Iterator<Item = &str> {
        let prefix = format!("{directory}/").trim_start_matches('/').to_owned();
        let paths = self
            .0
            .range(prefix.clone()..)
            .map(|(path, _)| path.as_str());
        paths.take_while(move |path| path.starts_with(&prefix))
    }

    /// The paths and texts of the files whose name matches, those nearest to the top first.
    pub(crate) fn named(&self, matches: impl Fn(&str) -> bool) -> Vec<(&str, &str)> {
        let files = self.0.iter().filter(|(path, _)| matches(file_name(path)));
        let mut files = Vec::from_iter(files.map(|(path, text)| (path.as_str(), text.as_str())));
        files.sort_by_key(|(path, _)| depth(path));
        files
    }

    /// As [`Self::named`], for the code that a server runs.
    pub(crate) fn sources(&self, extensions: &[&str]) -> Vec<(&str, &str)> {
        let mut files = self.named(|name| {
            let is_test = name.starts_with("test_")
                || name.ends_with("_test.go")
                || matches!(name, "tests.py" | "conftest.py");
            let is_other = [".test.", ".spec.", ".config.", ".min.", ".d."]
                .iter()
                .any(|part| name.contains(part));
            extensions.contains(&extension(name)) && !is_test && !is_other
        });
        files.retain(|(path, _)| !parent(path).split('/').any(|name| ASSETS.contains(&name)));
        files
    }
}

fn is_script(path: &Path) -> bool {
    let mut start = [0; 2];
    let read = fs::File::open(path).and_then(|mut file| file.read_exact(&mut start));
    read.is_ok() && start == *b"#!"
}

/// `FILE:LINE` of the first line that contains one of `parts`, and is not a comment.
pub(crate) fn find(files: &[(&str, &str)], parts: &[&str]) -> Option<String> {
    files.iter().find_map(|(path, text)| {
        let index = text
            .lines()
            .position(|line| !is_comment(line) && parts.iter().any(|part| line.contains(part)))?;
        Some(format!("{path}:{}", index + 1))
    })
}

/// Also true of `Dockerfile.prod` and `api.dockerfile`.
pub(crate) fn is_dockerfile(name: &str) -> bool {
    let is_mark = |part| matches!(part, "Dockerfile" | "dockerfile" | "Containerfile");
    name.split('.').any(is_mark) && !matches!(extension(name), "dockerignore" | "go" | "rs" | "md")
}

pub(crate) fn is_comment(line: &str) -> bool {
    ["# ", "//", "/*", "* "]
        .iter()
        .any(|start| line.trim_start().starts_with(start))
}

/// The quoted text after `key` and a `:` or `=`, in JavaScript, JSON or TOML.
pub(crate) fn setting<'a>(text: &'a str, key: &str) -> Option<&'a str> {
    let mut lines = text.lines().filter(|line| !is_comment(line));
    lines.find_map(|line| {
        let rest = line.split_once(key)?.1.trim_start_matches(['"', ' ']);
        rest.strip_prefix([':', '='])?.split(['"', '\'']).nth(1)
    })
}

/// Resolves `.` and `..` as far as the root.
pub(crate) fn join(directory: &str, path: &str) -> String {
    let mut parts = Vec::new();
    for part in directory.split('/').chain(path.split('/')) {
        match part {
            "" | "." => {}
            ".." if parts.last().is_some_and(|last| *last != "..") => drop(parts.pop()),
            _ => parts.push(part),
        }
    }
    parts.join("/")
}

/// Empty for the root.
pub(crate) fn parent(path: &str) -> &str {
    path.rsplit_once('/').map_or("", |(parent, _)| parent)
}

pub(crate) fn file_name(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
}

pub(crate) fn extension(path: &str) -> &str {
    path.rsplit_once('.').map_or("", |(_, end)| end)
}

pub(crate) fn depth(path: &str) -> usize {
    path.matches('/').count()
}

pub(crate) fn is_within(path: &str, directory: &str) -> bool {
    Path::new(path).starts_with(directory)
}
