//! The optional dependencies of a project that an installer's arguments select.

use toml::{Table, Value};

use super::detect::normalized;
use crate::tree::Tree;

/// The names in `pyproject.toml`, unless the build reads `requirements.txt` instead.
pub(crate) struct Declared {
    extras: Vec<String>,
    groups: Vec<String>,
}

pub(crate) fn declared(tree: &Tree) -> Declared {
    let is_read = !tree.has("requirements.txt") || tree.has("uv.lock") || tree.has("poetry.lock");
    let root = tree.text("pyproject.toml").parse::<Table>().ok();
    let root = Value::Table(root.filter(|_| is_read).unwrap_or_default());
    let is_valid = |name: &String| {
        name.starts_with(|c: char| c.is_ascii_alphanumeric())
            && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '-')
    };
    let names = |path: &[&str]| {
        let value = path.iter().try_fold(&root, |value, key| value.get(*key));
        let names = value.and_then(Value::as_table).into_iter();
        let names = names.flat_map(Table::keys).map(|name| normalized(name));
        Vec::from_iter(names.filter(is_valid))
    };
    let extras = [
        names(&["project", "optional-dependencies"]),
        names(&["tool", "poetry", "extras"]),
    ];
    Declared {
        extras: extras.concat(),
        groups: names(&["dependency-groups"]),
    }
}

/// The names of a `selector` such as `--extra mail`, `--group mail` or `.[mail,redis]`. `None` unless all of them are `declared`.
pub(crate) fn selected(declared: &Declared, selector: &str) -> Option<Vec<String>> {
    let (list, known) = match selector.split_once([' ', '=']) {
        Some(("--extra" | "--extras" | "-E", list)) => (list, &declared.extras),
        Some(("--group", list)) if list != "dev" => (list, &declared.groups),
        _ if selector == "--all-extras" => {
            return Some(declared.extras.clone()).filter(|all| !all.is_empty());
        }
        _ => (
            selector.strip_prefix(".[")?.strip_suffix(']')?,
            &declared.extras,
        ),
    };
    let names = list.split([' ', ',']).filter(|name| !name.is_empty());
    let known = |name| Some(normalized(name)).filter(|name| known.contains(name));
    names.map(known).collect()
}
