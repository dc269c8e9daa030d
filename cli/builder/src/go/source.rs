//! The packages of a Go module, from the text of its files.

use std::collections::{BTreeMap, BTreeSet};

use crate::tree::{Tree, file_name, is_comment, is_within, join, parent};

/// Paths and texts.
pub(super) type Files<'a> = Vec<(&'a str, &'a str)>;

pub(super) struct Packages<'a> {
    /// By directory.
    files: BTreeMap<&'a str, Files<'a>>,
    /// Directories by import path.
    directories: BTreeMap<String, &'a str>,
}

impl<'a> Packages<'a> {
    /// Those that the go command can build in the project's directory.
    pub(super) fn of(tree: &'a Tree) -> Self {
        let modules = tree.named(|name| name == "go.mod");
        let (mut files, mut directories) = (BTreeMap::<_, Files<'_>>::new(), BTreeMap::new());
        for (path, text) in tree.sources(&["go"]) {
            let module = (modules.iter()).rfind(|(manifest, _)| is_within(path, parent(manifest)));
            let Some((root, manifest)) = module.map(|(path, text)| (parent(path), text)) else {
                continue;
            };
            if is_ignored(path, text) || !(root.is_empty() || tree.has("go.work")) {
                continue;
            }
            let name = declared(manifest, "module").unwrap_or_default();
            let inner = parent(path).strip_prefix(root).unwrap_or_default();
            directories.insert(join(name, inner), parent(path));
            files.entry(parent(path)).or_default().push((path, text));
        }
        Self { files, directories }
    }

    /// The files that have a program's `main`.
    pub(super) fn mains(&self) -> impl Iterator<Item = &'a str> {
        let is_main = |text: &str| {
            declared(text, "package") == Some("main")
                && text.lines().any(|line| line.starts_with("func main()"))
        };
        let packages = self.files.values();
        packages.filter_map(move |files| Some(files.iter().find(|(_, text)| is_main(text))?.0))
    }

    /// The files of the package of `main`, and then those of the project's packages that it imports.
    pub(super) fn program(&self, main: &str) -> Files<'a> {
        let of = |directory| self.files.get(directory).into_iter().flatten().copied();
        let (mut files, mut next) = (Vec::from_iter(of(parent(main))), 0);
        let mut seen = BTreeSet::from([parent(main)]);
        while let Some(&(_, text)) = files.get(next) {
            let head = code(text).take_while(|line| !line.starts_with("func "));
            let imports = head.flat_map(literals);
            for &directory in imports.filter_map(|path| self.directories.get(path)) {
                if seen.insert(directory) {
                    files.extend(of(directory));
                }
            }
            next += 1;
        }
        files
    }
}

fn is_ignored(path: &str, text: &str) -> bool {
    path.split('/').any(|name| name.starts_with(['_', '.']))
        || file_name(path).ends_with("_windows.go")
        || matches!(
            declared(text, "//go:build"),
            Some("ignore" | "tools" | "mage")
        )
}

/// The word after `keyword`, in the first line that begins with it.
fn declared<'a>(text: &'a str, keyword: &str) -> Option<&'a str> {
    text.lines().find_map(|line| {
        let mut words = line.split_whitespace();
        words.next().filter(|first| *first == keyword)?;
        Some(words.next()?.trim_matches('"'))
    })
}

/// The lines without their comments.
pub(super) fn code(text: &str) -> impl Iterator<Item = &str> {
    let lines = text.lines().filter(|line| !is_comment(line));
    lines.map(|line| line.split_once(" //").map_or(line, |(code, _)| code))
}

/// The quoted strings of a line.
pub(super) fn literals(line: &str) -> impl Iterator<Item = &str> {
    line.split('"').skip(1).step_by(2)
}

pub(super) fn has_any(line: &str, parts: &[&str]) -> bool {
    parts.iter().any(|part| line.contains(part))
}
