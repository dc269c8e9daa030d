//! Spin component dependencies: composition, and the permissions that a dependency inherits.

use crate::common::{example_bytes, run, runtime, wat};
use crate::keyvalue::Memory;
use euston_sandbox::{Dependency, Inherit, Mount, compose};
use std::sync::Arc;

/// A command that runs its dependency.
const MAIN: &str = r#"(component
    (import "acme:shop/job@1.0.0" (instance $job (export "run" (func (result (result))))))
    (core func $job (canon lower (func $job "run")))
    (core module $code
        (import "" "job" (func $job (result i32)))
        (func (export "run") (result i32) (call $job)))
    (core instance $code (instantiate $code (with "" (instance (export "job" (func $job))))))
    (func $run (result (result)) (canon lift (core func $code "run")))
    (instance $run (export "run" (func $run)))
    (export "wasi:cli/run@0.2.0" (instance $run)))"#;

fn only(names: &[&str]) -> Inherit {
    Inherit::Only(names.iter().map(|&name| name.to_owned()).collect())
}

fn dependency(guest: &str, inherit: Inherit) -> Option<Dependency> {
    Some(Dependency {
        name: "acme:shop".to_owned(),
        wasm: example_bytes(guest)?,
        export: Some("wasi:cli/run@0.2.0".to_owned()),
        inherit,
    })
}

#[tokio::test]
async fn a_dependency_has_only_the_permissions_that_it_inherits() {
    let dir = tempfile::tempdir().expect("a folder");
    std::fs::write(dir.path().join("recipe"), "oat").expect("written");
    for (guest, inherit, prints, hides) in [
        ("envprint", Inherit::All, "recipe", "denied"),
        ("envprint", only(&["environment"]), "DIRS=/data", "recipe"),
        ("envprint", only(&[]), "", "DIRS"),
        ("tally", only(&["key_value_stores"]), "1\n", "AccessDenied"),
        ("tally", only(&[]), "AccessDenied", "1\n"),
        (
            "wires",
            only(&["environment"]),
            "Permission denied",
            "listening",
        ),
    ] {
        let Some(dependency) = dependency(guest, inherit.clone()) else {
            return;
        };
        let composed = compose(&wat(MAIN), &[dependency]).expect("composes");
        let image = runtime().prepare(composed).await.expect("links");
        let (exit, output) = run(&image, |spec| {
            spec.args.extend(["count".to_owned(), "1".to_owned()]);
            spec.env = vec![("DIRS".to_owned(), "/data".to_owned())];
            spec.mounts = [Mount {
                host: dir.path().into(),
                guest: "/data".to_owned(),
                read_only: true,
            }]
            .into();
            spec.key_value = Some(Arc::new(Memory::default()));
        })
        .await;
        let text = output.stdout() + &output.stderr();
        assert!(
            exit.code <= 1 && text.contains(prints) && !text.contains(hides),
            "{guest} {inherit:?}: {exit:?} {text}"
        );
    }
}

#[test]
fn a_dependency_that_does_not_fit_is_named() {
    let Some(good) = dependency("tally", Inherit::All) else {
        return;
    };
    let changed = |change: fn(&mut Dependency)| {
        let mut dependency = good.clone();
        change(&mut dependency);
        vec![dependency]
    };
    for (dependencies, expect) in [
        (
            changed(|d| d.name = "acme:other".to_owned()),
            "matches none",
        ),
        (
            changed(|d| d.export = None),
            r#"does not export "acme:shop/job@1.0.0""#,
        ),
        (
            changed(|d| d.export = Some("wasi:http/incoming-handler@0.2.0".to_owned())),
            "`run`",
        ),
        (
            changed(|d| d.inherit = only(&["file"])),
            r#""file" is not a permission"#,
        ),
        (changed(|d| d.wasm = wat("(module)")), "core module"),
        (vec![good.clone(), good.clone()], "already"),
    ] {
        let error = compose(&wat(MAIN), &dependencies)
            .expect_err(expect)
            .to_string();
        assert!(
            error.contains("dependency \"acme:") && error.contains(expect),
            "{error}"
        );
    }
}

#[test]
fn a_package_need_not_export_its_interface_of_types() {
    let Some(dependency) = dependency("envprint", Inherit::All) else {
        return;
    };
    let types = r#"(component (import "wasi:cli/kinds" (instance (type $kind (enum "oat")) (export "kind" (type (eq $kind)))))"#;
    let main = MAIN
        .replace("acme:shop/job@1.0.0", "wasi:cli/run@0.2.0")
        .replace("(component", types);
    let package = Dependency {
        name: "wasi:cli".to_owned(),
        export: None,
        ..dependency
    };
    let composed = compose(&wat(&main), &[package]).expect("composes");
    let imports = euston_sandbox::check(&composed).expect("can run").imports;
    assert!(
        !imports.iter().any(|name| name.starts_with("wasi:cli/run")),
        "{imports:?}"
    );
}
