//! The parts of a `spin.toml` that are needed before it is built. `euston_spin` validates the manifest afterwards.

use std::path::PathBuf;

use toml::de::DeTable;

use crate::reader::{self, Invalid, Reader, Value, field};
use crate::values;

/// The name and the build instructions of a manifest of version 1 or 2.
#[derive(Debug, PartialEq, Eq)]
pub struct SpinManifest {
    /// The application's name.
    pub name: Option<String>,
    /// In the order of the manifest.
    pub builds: Vec<ComponentBuild>,
}

/// The `build` table of a component.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ComponentBuild {
    /// Shell commands, which run in order.
    pub commands: Vec<String>,
    /// Relative to the manifest's directory.
    pub workdir: PathBuf,
    /// Patterns of the sources, relative to `workdir`.
    pub watch: Vec<String>,
}

impl SpinManifest {
    /// Parses a document.
    ///
    /// # Errors
    /// If it is not TOML, or a `build` table is invalid.
    pub fn parse(text: &str) -> Result<Self, Invalid> {
        let root = reader::parse(text)?;
        let application = field(&root, "application").and_then(table);
        let name = field(application.unwrap_or(&root), "name");
        let triggers = children(field(&root, "trigger")).into_iter();
        let triggers = triggers.flat_map(|of_type| children(Some(of_type)));
        let inline = triggers.filter_map(|trigger| field(table(trigger)?, "component"));
        let components = children(field(&root, "component"))
            .into_iter()
            .chain(inline);
        let mut builds = Vec::from_iter(components.filter_map(|one| field(table(one)?, "build")));
        builds.sort_by_key(|build| build.span().start);
        let builds = builds.into_iter().filter_map(table);
        Ok(Self {
            name: name.and_then(|name| Some(name.get_ref().as_str()?.to_owned())),
            builds: builds
                .map(|build| ComponentBuild::read(text, build))
                .collect::<Result<_, _>>()?,
        })
    }
}

impl ComponentBuild {
    fn read<'a>(text: &'a str, build: &'a DeTable<'a>) -> Result<Self, Invalid> {
        let mut keys = Reader::new(text, build);
        let commands = match field(build, "command").and_then(|one| one.get_ref().as_str()) {
            Some(command) => vec![command.to_owned()],
            None => keys.list("command", |text| Ok(text.to_owned()))?,
        };
        let workdir = keys.string("workdir", |text| Ok(PathBuf::from(text)))?;
        Ok(Self {
            commands,
            workdir: workdir.unwrap_or_default(),
            watch: keys.list("watch", values::pattern)?,
        })
    }
}

fn table<'a>(value: &'a Value<'a>) -> Option<&'a DeTable<'a>> {
    value.get_ref().as_table()
}

/// The values of a table or an array.
fn children<'a>(value: Option<&'a Value<'a>>) -> Vec<&'a Value<'a>> {
    let Some(value) = value else {
        return Vec::new();
    };
    match (table(value), value.get_ref().as_array()) {
        (Some(table), _) => table.values().collect(),
        (_, Some(items)) => items.iter().collect(),
        _ => Vec::new(),
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) const MANIFEST: &str = r#"
application.name = "Shop"
[component.web.build]
command = ["npm ci", "npm run build"]
workdir = "web"
watch = ["src/**/*.ts"]
[[trigger.http]]
component = { source = "a.wasm", build.command = "make" }
[[trigger.http]]
component = "web"
[component.api]
build = { command = "cargo build" }
[component.files]
source = "files.wasm"
"#;

    #[test]
    fn builds_are_found_in_the_order_of_the_manifest() {
        let version_1 = "name = 'Shop'\n[[component]]\n[component.build]\ncommand = 'make'";
        for (text, expected) in [
            (MANIFEST, "web:npm ci,npm run build :make :cargo build"),
            (version_1, ":make"),
        ] {
            let manifest = SpinManifest::parse(text).unwrap();
            let builds = manifest.builds.iter();
            let builds =
                builds.map(|one| format!("{}:{}", one.workdir.display(), one.commands.join(",")));
            assert_eq!(Vec::from_iter(builds).join(" "), expected);
            assert_eq!(manifest.name.unwrap(), "Shop");
        }
        let error = SpinManifest::parse("[component.a.build]\ncommand = 1").unwrap_err();
        assert_eq!(error.line, 2);
    }
}
