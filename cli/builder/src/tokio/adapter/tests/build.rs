//! Unit tests of the build.

use crate::crates::SUPPORTED;
use crate::edit::Edit;
use crate::json::{self, Json};
use crate::plan::{self, Step};
use crate::telemetry;
use crate::version::{self, Package, Version};
use crate::workspace::Binary;

/// `tree` has the lines of `cargo tree`, separated by commas.
#[track_caller]
fn check(tree: &str, expected: &str) {
    let packages = version::in_tree(&tree.replace(", ", "\n"));
    let is_pinned = |one: &Package| one.version == Version(1, 999, 0);
    let found = match plan::next(&packages, is_pinned, |one| {
        one.source.as_deref() == Some("/my cache")
    }) {
        Ok(Step::Build) => "ready".to_owned(),
        Ok(Step::Update(package, _) | Step::Lower(package, _)) => {
            format!("replace {}", package.name)
        }
        Ok(Step::Edit(edits)) => format!("{} edited", edits.len()),
        Err(error) => error.to_string(),
    };
    assert!(found.contains(expected), "{found}");
}

#[test]
fn old_crates_are_updated_before_any_is_edited_or_rejected() {
    check("tokio v1.28.0, mio v0.8.6, chrono v0.4.46", "replace tokio");
    check(
        "tokio v1.55.9, tokio v1.55.9 (*), mio v1.2.0, native-tls v0.2.0",
        "2 edited",
    );
    check(
        "tokio v1.55.1 (/my cache) (*), reqwest v0.99.0, url v1.7.2, home v1.0.0 (/app)",
        "ready",
    );
}

#[test]
fn a_newer_release_is_replaced_only_if_the_project_has_not_locked_it() {
    check("tokio v1.998.0", "replace tokio");
    check("tokio v1.999.0", "1 edited");
    let notes = plan::untested(&version::in_tree("tokio v1.999.0\nmio v1.2.99"));
    assert!(
        matches!(&notes[..], [one] if one.starts_with("tokio 1.999.0 is untested")),
        "{notes:?}"
    );
}

#[test]
fn exporters_that_start_a_thread_are_found() {
    for (source, expected) in [
        ("builder().with_batch_exporter(a)", "with_batch_exporter"),
        (
            "PeriodicReader::builder(a); BatchLogProcessor::new(b)",
            "BatchLogProcessor PeriodicReader",
        ),
        (
            "use trace::span_processor_with_async_runtime::*; BatchSpanProcessor::builder(a, b)",
            "",
        ),
        (
            "use trace::span_processor_with_async_runtime::*; a.with_periodic_exporter(b)",
            "with_periodic_exporter",
        ),
    ] {
        let calls = Vec::from_iter(telemetry::find(source).into_iter().map(|(call, _)| call));
        assert_eq!(calls.join(" "), expected);
    }
}

#[test]
fn what_cannot_be_built_is_named() {
    check("reqwest v0.11.27", "cargo tree -i reqwest@0.11.27");
    check("rustls-platform-verifier v0.99.0", "is not supported");
    check(
        "mio v1.2.6 (https://example.com/mio#1)",
        "must come from crates.io",
    );
    check("openssl-sys v0.9.1", "rustls");
    check("actix-server v2.6.0", "threads");
}

#[test]
fn the_package_in_conflict_is_found() {
    let message = "required by package `a v1.0.0`\n  previously selected package `tower v0.5.1`\n";
    assert_eq!(version::in_conflict(message).unwrap().id(), "tower@0.5.1");
}

#[test]
fn only_changed_versions_are_reported() {
    let entry = |(name, version)| {
        format!("[[package]]\r\nname = \"{name}\"\r\nversion = \"{version}\"\r\n")
    };
    let own = [("a", "1.0.0"), ("b", "0.1.0+x")].map(entry).concat();
    let private = [("a", "1.2.0"), ("b", "0.1.0+x"), ("c", "1.0.0")]
        .map(entry)
        .concat();
    assert_eq!(
        plan::differences(&version::in_lock(&own), &version::in_lock(&private)),
        ["a 1.2.0"]
    );
}

#[test]
fn an_edit_rejects_unexpected_text() {
    assert_eq!(Edit::Insert("a", "b").apply("ac").unwrap(), "a bc");
    assert_eq!(Edit::Insert("a", "b").apply("aa"), None);
    assert_eq!(Edit::Replace("a", "b").apply("c"), None);
    assert_eq!(Edit::ReplaceOne("a", "b").apply("aa"), None);
}

#[test]
fn a_binary_gets_its_required_features() {
    let targets = r#"{"name": "a", "kind": ["lib"]}, {"name": "b", "kind": ["bin"], "required-features": ["x"]}"#;
    let metadata = json::parse(&format!(
        r#"{{"packages": [{{"name": "p", "targets": [{targets}]}}]}}"#
    ))
    .unwrap();
    assert_eq!(Binary::find(&metadata, "b").unwrap().features, "p/x");
    assert!(
        Binary::find(&metadata, "a")
            .unwrap_err()
            .to_string()
            .ends_with(r#"one of ["b"]"#)
    );
}

#[test]
fn any_text_survives_json_and_truncated_json_is_rejected() {
    let alphabet = Vec::from_iter("\"\\u0[]{},: \n\x7fé🦀v1.(".chars());
    for seed in 0..2000_u64 {
        let mut state = seed;
        let text = String::from_iter((0..seed % 24).map(|_| {
            state = state
                .wrapping_mul(6_364_136_223_846_793_005)
                .wrapping_add(1);
            alphabet[(state >> 33) as usize % alphabet.len()]
        }));
        // Arbitrary input causes no panic.
        let _ = (
            json::parse(&text),
            version::in_tree(&text),
            version::in_lock(&text),
        );
        let document = format!("{{{0}: [-1.5e3, {0}]}}", json::quote(&text));
        let expected = Json::List(vec![Json::Other, Json::Text(text.clone())]);
        assert_eq!(
            json::parse(&document).unwrap()[&text],
            expected,
            "seed {seed}"
        );
        assert!(
            document
                .char_indices()
                .all(|(end, _)| json::parse(&document[..end]).is_none()),
            "seed {seed}"
        );
    }
    assert_eq!(json::parse(r#""\n\\\"""#).unwrap().text(), "\n\\\"");
    assert_eq!(json::parse(&"[".repeat(1_000_000)), None);
}

#[test]
fn the_manual_lists_each_series() {
    let manual = include_str!("../../../../../../docs/guides/tokio.md");
    for series in SUPPORTED {
        if series.edits.is_empty() {
            let version = format!("{} {}", series.name, series.oldest);
            assert!(manual.contains(&version), "{version}");
            continue;
        }
        let mut rows = manual
            .lines()
            .filter(|row| row.starts_with(&format!("| {} |", series.name)));
        let newest = format!("{}.{}", series.tested.0, series.tested.1);
        assert!(
            rows.any(|row| row.contains(&series.oldest.to_string()) && row.contains(&newest)),
            "{}",
            series.name
        );
    }
}
