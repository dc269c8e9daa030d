//! The Cargo packages of a project.

use toml::{Table, Value};

use crate::tree::{Tree, file_name, join, parent};

pub(super) const COMPONENT_SDKS: &[&str] = &["spin-sdk", "wstd", "wasip2", "wasip3"];
/// The frameworks among them have their own macro for `main`.
const RUNTIMES: &[&str] = &["tokio", "actix-web", "rocket"];

pub(crate) struct Package<'a> {
    /// Of its `Cargo.toml`.
    pub(crate) path: &'a str,
    pub(super) manifest: Value,
}

pub(crate) struct Binary {
    pub(crate) name: String,
    /// The file with `main`.
    pub(crate) root: String,
}

impl<'a> Package<'a> {
    /// Those nearest to the top come first.
    pub(crate) fn all(tree: &'a Tree) -> Vec<Self> {
        let manifests = tree.named(|name| name == "Cargo.toml").into_iter();
        let packages = manifests.filter_map(|(path, text)| {
            let manifest = Value::Table(text.parse::<Table>().ok()?);
            Some(Self { path, manifest })
        });
        packages.collect()
    }

    /// A string of `[package]`.
    pub(crate) fn setting(&self, key: &str) -> Option<&str> {
        self.manifest.get("package")?.get(key)?.as_str()
    }

    pub(crate) fn dependencies(&self) -> impl Iterator<Item = &String> {
        let table = self.manifest.get("dependencies").and_then(Value::as_table);
        table.into_iter().flat_map(Table::keys)
    }

    pub(crate) fn depends_on(&self, names: &[&str]) -> bool {
        self.dependencies()
            .any(|name| names.contains(&name.as_str()))
    }

    /// The features of a dependency that it or a workspace among `all` enables.
    pub(crate) fn features_of(
        &'a self,
        name: &str,
        all: &'a [Self],
    ) -> impl Iterator<Item = &'a str> {
        let workspaces = all.iter().filter_map(|one| one.manifest.get("workspace"));
        let lists = workspaces.chain([&self.manifest]).filter_map(move |table| {
            table
                .get("dependencies")?
                .get(name)?
                .get("features")?
                .as_array()
        });
        lists.flatten().filter_map(Value::as_str)
    }

    /// Its binaries, if they run on tokio and are not written for WebAssembly.
    pub(crate) fn tokio_binaries(&self, tree: &Tree) -> Vec<Binary> {
        if !self.depends_on(RUNTIMES) || self.depends_on(COMPONENT_SDKS) {
            return Vec::new();
        }
        let within = |path: &str| join(parent(self.path), path);
        let declared = self.manifest.get("bin").and_then(Value::as_array);
        let declared = declared.into_iter().flatten().filter_map(|table| {
            Some((
                table.get("name")?.as_str()?,
                within(table.get("path")?.as_str()?),
            ))
        });
        let main = self
            .setting("name")
            .map(|name| (name, within("src/main.rs")));
        let directory = within("src/bin");
        let others = tree.below(&directory).filter_map(|path| {
            let stem = |end| {
                path.strip_suffix(end)
                    .filter(|stem| parent(stem) == directory)
            };
            Some((
                file_name(stem(".rs").or_else(|| stem("/main.rs"))?),
                path.to_owned(),
            ))
        });
        let mut binaries = Vec::<Binary>::new();
        for (name, root) in declared.chain(main).chain(others) {
            let is_new = binaries.iter().all(|one| one.root != root);
            if is_new && !name.is_empty() && tree.has(&root) {
                let name = name.to_owned();
                binaries.push(Binary { name, root });
            }
        }
        binaries
    }
}
