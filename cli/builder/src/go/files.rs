//! Finds the templates and other files that a Go program names.

use std::collections::BTreeSet;

use super::source::{Packages, code, has_any, literals};
use crate::tree::{Tree, extension, is_within, join, parent};

const READERS: &[&str] = &[
    "ParseGlob(",
    "ParseFiles(",
    "LoadHTMLGlob(",
    "LoadHTMLFiles(",
    "http.Dir(",
    "http.ServeFile(",
    ".Static(",
    ".StaticFile(",
    "os.DirFS(",
    "os.ReadFile(",
    "ioutil.ReadFile(",
    "os.Open(",
    "filepath.Glob(",
];
/// Extensions of code, secrets and local data, which only the user may put into an image.
const WITHHELD: &[&str] = &["go", "env", "key", "pem", "db", "sqlite", "sqlite3"];

/// The project's files and directories that the program with the file `main` opens by a relative path.
pub(crate) fn read_at_run_time(tree: &Tree, main: &str) -> Vec<String> {
    let files = Packages::of(tree).program(main);
    let lines = files.iter().flat_map(|(_, text)| code(text));
    let named = (lines.filter(|line| has_any(line, READERS)))
        .flat_map(literals)
        .filter(|path| !path.starts_with('/'))
        .map(|path| {
            path.split_once(['*', '%'])
                .map_or(path, |(start, _)| parent(start))
        });
    let is_shipped = |path: &String| {
        let mut content = (tree
            .below(path)
            .chain(tree.has(path).then_some(path.as_str())))
        .peekable();
        !path.is_empty()
            && !path.split('/').any(|name| name.starts_with('.'))
            && content.peek().is_some()
            && content.all(|file| !WITHHELD.contains(&extension(file)))
    };
    let all = BTreeSet::from_iter(named.map(|path| join("", path)).filter(is_shipped));
    let is_inner = |path: &str| all.iter().any(|other| is_within(parent(path), other));
    all.iter().filter(|path| !is_inner(path)).cloned().collect()
}
