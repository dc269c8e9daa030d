//! Checks and generates the manifest of `tests/features`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use anyhow::{Context, Result, ensure};

use crate::cargo;

const MANIFEST: &str = "tests/features/Cargo.toml";
const UNIFY: &str = "run `cargo run -p euston-checks -- unify-features`";
const TARGET_SECTION: &str = "\n[dependencies]\n";
const HOST_SECTION: &str = "\n[build-dependencies]\n";

/// A dependency. Cargo selects separate features for the host, which runs build scripts and procedural macros.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Unit {
    for_host: bool,
    name: String,
    /// The part of the version that compatible releases share.
    version: String,
    is_member: bool,
}

/// The features of each dependency, separated by commas.
type Features = BTreeMap<Unit, String>;

/// Fails if a single member selects other features than the workspace, or the host other features than the target.
pub fn check(root: &Path) -> Result<()> {
    let mut report = String::new();
    let workspace = tree(root, "--workspace")?;
    for unit in built_twice(&workspace).keys().filter(|unit| unit.for_host) {
        report += &format!(
            "\n{} is built again for macros or build scripts: {UNIFY}",
            unit.name
        );
    }
    for (unit, selection) in differences(root, &workspace)? {
        let remedy = if unit.is_member {
            "enable the missing ones in that package's dev-dependencies"
        } else {
            UNIFY
        };
        report += &format!(
            "\n`{selection}` rebuilds {} with other features: {remedy}",
            unit.name
        );
    }
    ensure!(report.is_empty(), "features differ:{report}");
    Ok(())
}

/// Rewrites the manifest. It starts without dependencies, so that features that are no longer needed disappear.
pub fn unify(root: &Path) -> Result<()> {
    let path = root.join(MANIFEST);
    let manifest = std::fs::read_to_string(&path)?;
    let head = manifest.split(TARGET_SECTION).next().unwrap_or_default();
    std::fs::write(&path, head)?;
    let mut listed = Features::new();
    // A listed crate brings its own dependencies, whose features can differ in turn.
    loop {
        let before = listed.clone();
        let workspace = tree(root, "--workspace")?;
        listed.extend(built_twice(&workspace));
        if listed == before {
            let differing = differences(root, &workspace)?;
            let missing =
                |(unit, _): &(Unit, String)| !unit.is_member && differing.contains_key(unit);
            listed.extend(workspace.into_iter().filter(missing));
        }
        if listed == before {
            return Ok(());
        }
        std::fs::write(&path, format!("{head}{}", sections(&listed)))?;
    }
}

/// The dependencies whose features differ between host and target, with those of both. Cargo builds equal ones once.
fn built_twice(workspace: &Features) -> Features {
    let united = |(unit, own): (&Unit, &String)| {
        let twin = Unit {
            for_host: !unit.for_host,
            ..unit.clone()
        };
        let other = workspace.get(&twin).filter(|other| *other != own)?;
        let both =
            BTreeSet::from_iter(own.split_terminator(',').chain(other.split_terminator(',')));
        Some((unit.clone(), Vec::from_iter(both).join(",")))
    };
    workspace.iter().filter_map(united).collect()
}

/// The dependencies whose features vary, each with one selection of packages that shows it.
fn differences(root: &Path, workspace: &Features) -> Result<BTreeMap<Unit, String>> {
    let members = cargo::metadata(root)?.packages.into_iter();
    let members = members.map(|package| format!("-p {}", package.name));
    let mut found = BTreeMap::new();
    // The last selection is that of the demo's `cargo build --workspace`.
    for selection in members.chain(["--workspace --edges no-dev".to_owned()]) {
        for (unit, features) in tree(root, &selection)? {
            if workspace.get(&unit) != Some(&features) {
                found.insert(unit, selection.clone());
            }
        }
    }
    Ok(found)
}

fn tree(root: &Path, selection: &str) -> Result<Features> {
    // Without an explicit target, cargo prints a crate that both sides use only once.
    let options = "--target host-tuple --charset ascii --color never --format {p};{f}";
    parse(&cargo::run(root, &format!("tree {options} {selection}"))?)
}

/// Reads the output of `cargo tree`, without its roots.
fn parse(tree: &str) -> Result<Features> {
    let mut found = Features::new();
    // For each ancestor: whether it is built for the host, and whether its build-dependencies are being listed.
    let mut ancestors: Vec<(bool, bool)> = Vec::new();
    for line in tree.lines().filter(|line| !line.is_empty()) {
        let unexpected = || format!("unexpected output of cargo tree: {line}");
        let text = line.trim_start_matches(['|', '`', '-', ' ']);
        let depth = (line.len() - text.len()) / 4;
        if text.starts_with('[') {
            ancestors.get_mut(depth).with_context(unexpected)?.1 = text == "[build-dependencies]";
            continue;
        }
        ancestors.truncate(depth);
        let for_host = text.contains("(proc-macro)")
            || ancestors
                .last()
                .is_some_and(|(host, build)| *host || *build);
        ancestors.push((for_host, false));
        let (package, features) = text.rsplit_once(';').with_context(unexpected)?;
        let (name, version) = package.split_once(" v").with_context(unexpected)?;
        let significant = if version.starts_with("0.") { 2 } else { 1 };
        let unit = Unit {
            for_host,
            name: name.to_owned(),
            version: Vec::from_iter(version.split('.').take(significant)).join("."),
            is_member: package.contains(" (/"),
        };
        if depth > 0 {
            found.insert(unit, features.trim_end_matches(" (*)").to_owned());
        }
    }
    Ok(found)
}

fn sections(listed: &Features) -> String {
    let [mut target, mut host] = [TARGET_SECTION, HOST_SECTION].map(str::to_owned);
    for (
        Unit {
            for_host,
            name,
            version,
            ..
        },
        features,
    ) in listed
    {
        let same_name = listed.keys().filter(|other| other.name == *name);
        let versions: BTreeSet<_> = same_name.map(|other| &other.version).collect();
        let start = match versions.len() {
            1 => format!("{name} = {{"),
            _ => format!(
                "{name}-{} = {{ package = {name:?},",
                version.replace('.', "-")
            ),
        };
        let features = Vec::from_iter(features.split_terminator(','));
        let section = if *for_host { &mut host } else { &mut target };
        *section += &format!(
            "{start} version = {version:?}, default-features = false, features = {features:?} }}\n"
        );
    }
    target + &host
}

#[test]
fn features_are_listed_by_side_and_version() {
    let tree = "\
root v0.2.0 (/root);own
|-- derive v1.0.0 (proc-macro);
|   `-- syn v2.0.1;full,visit
`-- log v0.4.2;std
    [build-dependencies]
    `-- log v0.4.2; (*)
[dev-dependencies]
`-- syn v3.1.0;fold
";
    let expected = r#"
[dependencies]
log = { version = "0.4", default-features = false, features = ["std"] }
syn-3 = { package = "syn", version = "3", default-features = false, features = ["fold"] }

[build-dependencies]
derive = { version = "1", default-features = false, features = [] }
log = { version = "0.4", default-features = false, features = [] }
syn-2 = { package = "syn", version = "2", default-features = false, features = ["full", "visit"] }
"#;
    assert_eq!(sections(&parse(tree).unwrap()), expected);
}

#[test]
fn host_and_target_get_the_features_of_both() {
    let tree = "\
root v0.2.0 (/root);
|-- derive v1.0.0 (proc-macro);
|   |-- log v0.4.2;std
|   `-- syn v2.0.1;full,visit
|-- log v0.4.2;std
`-- syn v2.0.1;fold,full
";
    let row = r#"syn = { version = "2", default-features = false, features = ["fold", "full", "visit"] }"#;
    let expected = format!("{TARGET_SECTION}{row}\n{HOST_SECTION}{row}\n");
    assert_eq!(sections(&built_twice(&parse(tree).unwrap())), expected);
}
