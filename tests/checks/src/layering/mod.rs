//! Checks the architecture's dependency rules against the manifests and sources. ARCHITECTURE.md gives the reasons.
//!
//! A new crate needs a row in [`ALLOWED`], and a new top-level module of a layered crate a place in [`modules`].

mod imports;
mod modules;
mod rules;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use euston_checks::repository::root;

use crate::cargo::{self, Metadata};
use rules::{ALLOWED, ALLOWED_IN_TESTS, EXCLUSIVE, NEVER, ONLY, Rule, SHARED, UNNAMED, WITHIN};

fn metadata() -> Metadata {
    cargo::metadata(&root()).unwrap()
}

fn matches(pattern: &str, name: &str) -> bool {
    match pattern.strip_suffix('*') {
        Some(start) => name.starts_with(start),
        None => name == pattern,
    }
}

fn any(patterns: &[&str], name: &str) -> bool {
    patterns.iter().any(|pattern| matches(pattern, name))
}

/// The rules that a dependency of `from` on `to` violates.
fn violations(from: &str, to: &str, own: bool, dev: bool) -> Vec<String> {
    let mut violations = Vec::new();
    let mut report = |rule: String, why: &str| {
        violations.push(format!("{from} depends on {to}, but {rule}: {why}"));
    };
    let for_tests = |(name, may, _): &Rule| matches(name, from) && any(may, to);
    if own && !SHARED.contains(&to) && !(dev && ALLOWED_IN_TESTS.iter().any(for_tests)) {
        match ALLOWED.iter().find(|(name, ..)| *name == from) {
            Some((_, may, why))
                if !any(may, to) || ["euston-tests", "euston-checks"].contains(&to) =>
            {
                report(format!("within the workspace it may use only {may:?}"), why);
            }
            Some(_) => {}
            None => report(
                "it has no row in ALLOWED".to_owned(),
                "list its allowed dependencies there",
            ),
        }
    }
    for (pattern, may, why) in ONLY {
        if matches(pattern, to) && !may.contains(&from) {
            report(format!("only {may:?} may"), why);
        }
    }
    for (crates, never, why) in NEVER {
        if matches(crates, from) && any(never, to) {
            report(format!("it must not use {never:?}"), why);
        }
    }
    violations
}

/// Every Rust file of one crate below a folder, with its text.
fn sources(folder: &Path) -> Vec<(PathBuf, String)> {
    let mut found = Vec::new();
    let mut folders = vec![folder.to_owned()];
    while let Some(folder) = folders.pop() {
        for entry in std::fs::read_dir(&folder).unwrap() {
            let path = entry.unwrap().path();
            // A nested crate is checked separately.
            let is_crate = path.join("Cargo.toml").exists() || path.ends_with("tokio/adapter");
            if path.is_dir() && !is_crate {
                folders.push(path);
            } else if path.extension().is_some_and(|e| e == "rs") {
                let text = std::fs::read_to_string(&path).unwrap();
                found.push((path, text));
            }
        }
    }
    found
}

fn without_comments(text: &str) -> String {
    let lines = text.lines().map(|line| line.split("//").next().unwrap());
    lines.collect::<Vec<_>>().join("\n")
}

/// Whether a file, given relative to `src`, holds only tests or their helpers.
fn is_test_file(file: &Path) -> bool {
    file.with_extension("").iter().any(|part| {
        let part = part.to_str().unwrap();
        part == "tests" || part == "testing" || part.ends_with("_tests")
    })
}

/// Removes the top-level `#[cfg(test)]` modules of a formatted file.
fn without_test_modules(text: &str) -> String {
    let mut kept = Vec::new();
    let mut lines = text.lines().peekable();
    let opens_module = |line: &&str| line.starts_with("mod ") && line.ends_with('{');
    while let Some(line) = lines.next() {
        if line == "#[cfg(test)]" && lines.peek().is_some_and(opens_module) {
            lines.find(|line| *line == "}");
        } else {
            kept.push(line);
        }
    }
    kept.join("\n")
}

/// Whether `code` contains `name` as a whole word.
fn names(code: &str, name: &str) -> bool {
    let word = |c: char| c.is_alphanumeric() || c == '_';
    code.match_indices(name)
        .any(|(at, _)| !code[..at].ends_with(word) && !code[at + name.len()..].starts_with(word))
}

#[test]
fn every_dependency_is_allowed() {
    let metadata = metadata();
    let mut wrong = Vec::new();
    for package in &metadata.packages {
        if !ALLOWED.iter().any(|(name, ..)| *name == package.name) {
            wrong.push(format!("{} has no row in ALLOWED", package.name));
        }
        for dependency in &package.dependencies {
            let own = dependency.path.is_some();
            let dev = dependency.kind.as_deref() == Some("dev");
            wrong.extend(violations(&package.name, &dependency.name, own, dev));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn every_crate_is_tested_with_the_features_of_the_workspace() {
    for package in metadata().packages {
        let name = &package.name;
        let dependencies = package
            .dependencies
            .iter()
            .map(|dependency| &dependency.name);
        assert!(
            dependencies
                .chain([name])
                .any(|name| name == "test-features"),
            "add `test-features.workspace = true` to the dev-dependencies of {name}"
        );
    }
}

#[test]
fn restricted_names_appear_only_in_the_allowed_files() {
    let root = metadata().workspace_root;
    let mut wrong = Vec::new();
    for (folder, text, may, why) in WITHIN {
        let folder_path = root.join(folder);
        for (path, code) in sources(&folder_path) {
            let file = path.strip_prefix(&folder_path).unwrap();
            if without_comments(&code).contains(text) && !may.iter().any(|m| file.starts_with(m)) {
                let file = file.display();
                wrong.push(format!(
                    "{folder}/{file} uses {text}, but only {may:?} may: {why}"
                ));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn exclusive_interfaces_are_used_only_by_their_crate() {
    let mut wrong = Vec::new();
    let metadata = metadata();
    let tests = metadata.workspace_root.join("tests");
    for package in &metadata.packages {
        if package.manifest_path.starts_with(&tests) {
            continue;
        }
        let folder = package.manifest_path.with_file_name("src");
        for (path, text) in sources(&folder) {
            if is_test_file(path.strip_prefix(&folder).unwrap()) {
                continue;
            }
            let code = without_comments(&without_test_modules(&text));
            for (owner, texts, why) in EXCLUSIVE.iter().filter(|rule| rule.0 != package.name) {
                for found in texts.iter().filter(|text| code.contains(**text)) {
                    wrong.push(format!(
                        "{} uses {found}; move that to {owner}: {why}",
                        path.display()
                    ));
                }
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn every_dependency_is_used() {
    let mut wrong = Vec::new();
    for package in metadata().packages {
        let folder = package.manifest_path.parent().unwrap();
        // The end-to-end tests and their harness are outside their package's folder.
        let targets = package
            .targets
            .iter()
            .map(|target| target.src_path.parent().unwrap().canonicalize().unwrap());
        let mut folders = Vec::from_iter(targets.filter(|target| !target.starts_with(folder)));
        if !folders.is_empty() {
            folders.push(root().join("tests/harness"));
        }
        folders.push(folder.to_owned());
        let sources: Vec<String> = folders
            .iter()
            .flat_map(|folder| sources(folder))
            .map(|(_, text)| without_comments(&text))
            .collect();
        for dependency in &package.dependencies {
            let name = dependency.rename.as_ref().unwrap_or(&dependency.name);
            let in_code = name.replace('-', "_");
            let kept = UNNAMED
                .iter()
                .any(|(crates, unnamed, _)| matches(crates, &package.name) && any(unnamed, name));
            if !kept && !sources.iter().any(|code| names(code, &in_code)) {
                wrong.push(format!("{}: {name} is unused", package.name));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn a_forbidden_dependency_is_reported_with_its_rule() {
    let cases: &[(&str, &str, bool, &[&str])] = &[
        ("euston-apiserver", "raft-store", true, &[]),
        ("euston", "raft-store-peer", true, &[]),
        ("euston-tests", "raft-store-etcd", true, &[]),
        ("euston-sandbox-core", "wasmtime-wasi", false, &[]),
        ("euston-agent", "raft-store", true, &["it may use only"]),
        (
            "euston-controllers",
            "euston-apiserver",
            true,
            &["ordinary API clients"],
        ),
        (
            "euston-apiserver",
            "raft-store-peer",
            true,
            &["it may use only"],
        ),
        ("euston-client", "euston-tests", true, &["it may use only"]),
        ("euston", "euston-tests", true, &["it may use only"]),
        (
            "euston-agent",
            "wasmtime",
            false,
            &["only [\"euston-sandbox-core\", \"test-features\"] may"],
        ),
        ("raft-store", "serde_json", false, &["no JSON"]),
        ("raft-store-etcd", "kube", false, &["no Kubernetes type"]),
        ("euston-api", "tokio-util", false, &["no I/O"]),
        ("euston-model", "axum", false, &["no I/O"]),
        ("euston-kinds", "tokio", false, &["no I/O"]),
        ("euston-kinds", "euston-tls", true, &["it may use only"]),
        ("euston-kinds", "raft-store", true, &["it may use only"]),
        ("euston-scheduler", "raft", false, &["consensus"]),
        ("euston", "test-features", true, &["it may use only"]),
        ("newcomer", "euston-api", true, &["no row in ALLOWED"]),
    ];
    for (from, to, own, wanted) in cases {
        let reported = violations(from, to, *own, false);
        assert_eq!(reported.len(), wanted.len(), "{from} -> {to}: {reported:?}");
        for (reported, wanted) in reported.iter().zip(*wanted) {
            assert!(
                reported.starts_with(&format!("{from} depends on {to}"))
                    && reported.contains(wanted),
                "{reported}"
            );
        }
    }
    // A rule for a removed or misspelt crate would never fail.
    let packages: BTreeMap<_, _> = metadata()
        .packages
        .into_iter()
        .map(|p| (p.name.clone(), p))
        .collect();
    for (name, ..) in ALLOWED {
        assert!(packages.contains_key(*name), "there is no crate {name}");
    }
}
