//! The optional dependencies of a project that an installer's arguments select.

use toml::{Table, Value};

use super::detect::normalized;
use crate::tree::Tree;

/// The extras in `pyproject.toml`, unless the build reads `requirements.txt` instead.
pub(crate) fn declared(tree: &Tree) -> Vec<String> {
    let is_read = !tree.has("requirements.txt") || tree.has("uv.lock") || tree.has("poetry.lock");
    let root = tree.text("pyproject.toml").parse::<Table>().ok();
    let root = Value::Table(root.filter(|_| is_read).unwrap_or_default());
    let paths: [&[&str]; 2] = [
        &["project", "optional-dependencies"],
        &["tool", "poetry", "extras"],
    ];
    let table = |path: &[&str]| {
        let value = path.iter().try_fold(&root, |value, key| value.get(*key));
        value?.as_table()
    };
    let names = paths.into_iter().filter_map(table).flat_map(Table::keys);
    let is_valid = |name: &String| {
        name.starts_with(|c: char| c.is_ascii_alphanumeric())
            && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '-')
    };
    Vec::from_iter(names.map(|name| normalized(name)).filter(is_valid))
}

/// The extras of a `selector` such as `--extra mail` or `.[mail,redis]`. `None` unless all of them are `declared`.
pub(crate) fn selected(declared: &[String], selector: &str) -> Option<Vec<String>> {
    let list = match selector.split_once([' ', '=']) {
        Some(("--extra" | "--extras" | "-E", list)) => list,
        _ if selector == "--all-extras" => {
            return Some(declared.to_vec()).filter(|all| !all.is_empty());
        }
        _ => selector.strip_prefix(".[")?.strip_suffix(']')?,
    };
    let names = list.split([' ', ',']).filter(|name| !name.is_empty());
    let known = |name| Some(normalized(name)).filter(|name| declared.contains(name));
    names.map(known).collect()
}
