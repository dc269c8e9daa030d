//! Finds a binary in a workspace.

use std::path::{Path, PathBuf};

use crate::cargo::TARGET;
use crate::error::{Error, Result};
use crate::json::Json;

#[derive(Debug, Hash)]
pub struct Binary {
    pub name: String,
    package_id: String,
    /// Its `required-features`, separated by commas.
    pub features: String,
    /// The project's own lock file, which need not exist.
    pub lock: PathBuf,
    pub manifests: Vec<PathBuf>,
}

impl Binary {
    pub fn find(metadata: &Json, name: &str) -> Result<Self> {
        let packages = metadata["packages"].items();
        let targets = packages
            .clone()
            .flat_map(|package| package["targets"].items().map(move |one| (package, one)));
        let binaries =
            targets.filter(|(_, one)| one["kind"].items().any(|kind| kind.text() == "bin"));
        let mut matching = binaries
            .clone()
            .filter(|(_, one)| one["name"].text() == name);
        let name = name.to_owned();
        let Some((package, target)) = matching.next() else {
            let known = binaries
                .map(|(_, one)| one["name"].text().to_owned())
                .collect();
            return Err(Error::NoBinary { name, known });
        };
        if matching.next().is_some() {
            return Err(Error::AmbiguousBinary(name));
        }
        let features = target["required-features"].items().map(Json::text);
        let features = features.map(|feature| match feature.contains('/') {
            true => feature.to_owned(),
            false => format!("{}/{feature}", package["name"].text()),
        });
        let root = Path::new(metadata["workspace_root"].text());
        let manifests = packages.map(|package| package["manifest_path"].text().into());
        Ok(Self {
            name,
            package_id: package["id"].text().to_owned(),
            features: Vec::from_iter(features).join(","),
            lock: root.join("Cargo.lock"),
            manifests: manifests.chain([root.join("Cargo.toml")]).collect(),
        })
    }

    /// The arguments of Cargo that determine its dependencies.
    pub fn selection(&self) -> [&str; 6] {
        [
            "--package",
            &self.package_id,
            "--features",
            &self.features,
            "--target",
            TARGET,
        ]
    }
}
