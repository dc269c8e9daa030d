//! Derives the private lock file and the patch table from the project's lock file.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Output;

use crate::cargo::Cargo;
use crate::copies::Copies;
use crate::error::{Error, Result};
use crate::json::{self, Json};
use crate::plan::{self, Step};
use crate::system::{self, output, read_text, write};
use crate::version::{self, Package, Version};
use crate::workspace::Binary;

/// Far more than the updates and edits of all series.
const STEPS_MAX: usize = 200;

/// Returns the packages that are compiled for WebAssembly.
pub fn run(cargo: &Cargo, copies: &Copies, binary: &Binary) -> Result<BTreeSet<Package>> {
    let own = read_text(&binary.lock)?;
    let manifests = binary.manifests.iter().map(|path| read_text(path));
    let inputs =
        system::fingerprint((copies, binary, &own, manifests.collect::<Result<Vec<_>>>()?));
    // The last result is kept, so that a build needs no network and gives the same component.
    let record = cargo.lock.with_file_name("resolved");
    let last = read_text(&record)?;
    let mut edited = version::in_tree(&last);
    let is_complete = cargo.lock.exists() && edited.iter().all(|one| copies.path(one).is_dir());
    write(&record, "")?;
    if !last.starts_with(&inputs) || !is_complete {
        edited.clear();
        write(
            &cargo.lock,
            if own.is_empty() {
                "version = 4\n"
            } else {
                &own
            },
        )?;
    }
    let own = version::in_lock(&own);
    let packages = settle(cargo, copies, binary, &own, &mut edited)?;
    if !packages.iter().any(|package| package.name == "mio") {
        return Err(Error::NoTokio(binary.name.clone()));
    }
    let lines = edited
        .iter()
        .map(|one| format!("\n{} v{}", one.name, one.version));
    write(&record, inputs + &String::from_iter(lines))?;
    let changed = plan::differences(&own, &version::in_lock(&read_text(&cargo.lock)?)).join(", ");
    if !changed.is_empty() {
        eprintln!(
            "note: WebAssembly needs newer crates, so the build uses a copy of Cargo.lock with {changed}"
        );
    }
    for note in plan::untested(&edited) {
        eprintln!("note: {note}");
    }
    Ok(packages)
}

fn settle(
    cargo: &Cargo,
    copies: &Copies,
    binary: &Binary,
    own: &[(&str, Version)],
    edited: &mut BTreeSet<Package>,
) -> Result<BTreeSet<Package>> {
    let (mut unlocked, mut required) = (BTreeSet::new(), BTreeSet::new());
    for _ in 0..STEPS_MAX {
        write(&cargo.patches, patch_table(copies, edited))?;
        let mut tree = cargo.command("tree");
        tree.args([
            "-q",
            "--color=never",
            "--prefix=none",
            "--edges=normal,no-proc-macro",
        ]);
        let packages = version::in_tree(&output(tree.args(binary.selection()))?);
        let is_pinned =
            |one: &Package| own.contains(&(&one.name, one.version)) || required.contains(one);
        match plan::next(&packages, is_pinned, |package| copies.contains(package))? {
            Step::Build => return Ok(packages),
            Step::Update(package, to) => update(cargo, package, to, &mut unlocked)?,
            Step::Lower(package, to) => {
                if !set_version(cargo, package, to)?.status.success() {
                    required.insert(package.clone());
                }
            }
            Step::Edit(edits) => {
                let metadata = cargo.packages(&binary.features)?;
                for (package, series) in edits {
                    let original =
                        directory(&metadata, package).ok_or(Error::Output("cargo metadata"))?;
                    copies.add(package, series, original)?;
                    edited.retain(|old| {
                        old.name != package.name || !old.version.is_compatible(package.version)
                    });
                    edited.insert(package.clone());
                }
            }
        }
    }
    Err(Error::Unsettled)
}

fn set_version(cargo: &Cargo, package: &Package, to: Version) -> Result<Output> {
    let mut command = cargo.command("update");
    command.args(["-q", &package.id(), "--precise", &to.to_string()]);
    command.output().map_err(Error::at(Path::new("cargo")))
}

/// Cargo does not update a locked package that is in conflict with the new version. That package is
/// then updated instead, or all are (`None` in `unlocked`), and the next step tries again.
fn update(
    cargo: &Cargo,
    package: &Package,
    to: Version,
    unlocked: &mut BTreeSet<Option<String>>,
) -> Result<()> {
    let result = set_version(cargo, package, to)?;
    if result.status.success() {
        return Ok(());
    }
    let message = String::from_utf8_lossy(&result.stderr);
    if let Some(other) = version::in_conflict(&message) {
        for scope in [Some(other.id()), None] {
            let mut command = cargo.command("update");
            command.args(&scope);
            if unlocked.insert(scope) && command.output().is_ok_and(|done| done.status.success()) {
                return Ok(());
            }
        }
    }
    eprint!("{message}");
    Err(Error::Update(package.clone(), to))
}

fn directory<'a>(metadata: &'a Json, package: &Package) -> Option<&'a Path> {
    let mut named = metadata["packages"]
        .items()
        .filter(|one| one["name"].text() == package.name);
    let found = named.find(|one| Version::parse(one["version"].text()) == Some(package.version))?;
    Path::new(found["manifest_path"].text()).parent()
}

fn patch_table(copies: &Copies, edited: &BTreeSet<Package>) -> String {
    let rows = edited.iter().enumerate().map(|(index, package)| {
        let (name, path) = (
            &package.name,
            json::quote(&copies.path(package).to_string_lossy()),
        );
        format!("patch.crates-io.euston-{index} = {{ package = \"{name}\", path = {path} }}\n")
    });
    rows.collect()
}
