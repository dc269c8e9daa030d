//! Explains why a guest cannot run, and how to rebuild it.

/// Imports that a message names. Real guests have about a hundred; a pod's status must stay small.
const NAMED_MAX: usize = 128;
const NAME_CHARS_MAX: usize = 128;

/// Names the imports, with the versions that the host has of each.
pub(crate) fn missing_imports(imports: &[String]) -> String {
    // A component's import names a package (`ns:pkg/iface`); a core module's is `module.name`.
    let is_component = imports.iter().any(|import| import.contains(':'));
    let kind = if is_component { "component" } else { "module" };
    let mut named: Vec<_> = imports
        .iter()
        .take(NAMED_MAX)
        .map(|import| with_versions(import))
        .collect();
    if imports.len() > NAMED_MAX {
        named.push(format!("and {} more", imports.len() - NAMED_MAX));
    }
    let mut remedies: Vec<_> = imports.iter().map(|import| remedy(import)).collect();
    remedies.sort_unstable();
    remedies.dedup();
    format!(
        "the {kind} imports {}, which this node does not provide; {}",
        named.join(", "),
        remedies.join("; ")
    )
}

fn with_versions(import: &str) -> String {
    let rows = euston_interfaces::any_version(import);
    let versions: Vec<_> = rows
        .flat_map(|row| row.versions)
        .copied()
        .filter(|version| !version.is_empty())
        .collect();
    let name: String = import.chars().take(NAME_CHARS_MAX).collect();
    match versions.is_empty() {
        true => format!("{name:?}"),
        false => format!("{name:?} (provided: {})", versions.join(", ")),
    }
}

fn remedy(import: &str) -> &'static str {
    let (name, version) = euston_interfaces::split(import);
    if version.starts_with("0.2.0-rc-2023") {
        "it targets another release candidate of WASI: rebuild it with a toolchain for WASI 0.2"
    } else if name.starts_with("euston:") {
        "it was built for another release of Euston: upgrade the node, or rebuild it with the node's release"
    } else if euston_interfaces::any_version(import).next().is_some() {
        "rebuild it against a version that is provided"
    } else if name.contains(':') {
        "compose it with a component that exports what is missing, or rebuild it without those imports"
    } else {
        "rebuild it for WASI (wasm32-wasip1, wasm32-wasip2, GOOS=wasip1), without functions of a browser or another runtime"
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_import_is_named_with_its_versions_and_a_remedy() {
        for (imports, expect) in [
            (
                "acme:db/query@1.0.0 a:b/c",
                r#"the component imports "acme:db/query@1.0.0", "a:b/c", which this node does not provide; compose it"#,
            ),
            (
                "wasi:io/poll@0.2.0-rc-2023-12-05",
                "2023-11-10), which this node does not provide; it targets another release candidate",
            ),
            (
                "wasi:keyvalue/store@0.1.0",
                "(provided: 0.2.0-draft, 0.2.0-draft2), which this node does not provide; rebuild it against",
            ),
            ("euston:process/signals@9.0.0", "upgrade the node"),
            (
                "env.printf",
                r#"the module imports "env.printf", which this node does not provide; rebuild it for WASI"#,
            ),
        ] {
            let imports: Vec<_> = imports.split(' ').map(str::to_owned).collect();
            let message = missing_imports(&imports);
            assert!(message.contains(expect), "{message}");
        }
    }
}
