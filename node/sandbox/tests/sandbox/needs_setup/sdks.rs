//! Guests that are built with the SDKs of Spin and wasmCloud, or with a C toolchain.

use crate::common::{Recorder, ended, example, get, read, runtime, spec};
use crate::keyvalue::Memory;
use euston_sandbox::{Blobstore, Entry, Extensions};
use std::collections::BTreeMap;
use std::sync::Arc;

#[tokio::test]
async fn the_code_of_a_python_guest_lacks_its_interpreter() {
    let Some(image) = example("greet-python").await else {
        return;
    };
    // With the interpreter, the code would be much larger than the binary.
    let own = runtime().code_bytes(&image.digest());
    assert!((1..image.info().size_bytes).contains(&own), "{own}");
}

#[tokio::test]
async fn spin_guests_get_variables_stores_and_errors_of_their_own_types() {
    let common = [
        ("/variable?flavour", r#"Ok("oat")"#),
        ("/variable?other", "Undefined("),
        ("/variable?Not__valid", "InvalidName("),
        ("/store?default", "Some([7]) false acd"),
        ("/store?secret", "AccessDenied"),
        ("/store?absent", "NoSuchStore"),
        ("/mqtt?mqtt://broker", "no access to databases"),
    ];
    let blocking = [
        ("/bucket?default", "[true, false] 3 [Some([51]), None]"),
        ("/llm?hello", "need a Spin manifest with ai_models"),
    ];
    for (name, own) in [
        ("spin-probe.wasip1", &blocking[..]),
        ("spin-probe-async", &[]),
    ] {
        let Some(image) = example(name).await else {
            return;
        };
        let output = Arc::new(Recorder::default());
        let mut spec = spec(&image, Entry::Http, &output);
        spec.key_value = Some(Arc::new(Memory::default()));
        let extensions = Extensions {
            variables: BTreeMap::from([("flavour".into(), "oat".into())]),
            ..Extensions::default()
        };
        let container = runtime()
            .start_with(spec, extensions)
            .await
            .expect("starts");
        for (path, expect) in common.iter().chain(own) {
            let (_, body) = read(container.handle(get(path)).await.expect(path)).await;
            assert!(body.contains(expect), "{name} {path}: {body}");
        }

        let component = &container.components()[0];
        component
            .handle_message(b"crumbs".to_vec())
            .await
            .expect("handled");
        output.printed("handler got crumbs").await;
        let error = component
            .handle_message(vec![0xff])
            .await
            .expect_err("not UTF-8");
        assert!(
            error.to_string().contains("the handler returned"),
            "{error}"
        );
    }
}

#[tokio::test]
async fn a_wasmcloud_guest_uses_buckets_blobs_config_and_logging() {
    let Some(image) = example("wasmcloud-probe").await else {
        return;
    };
    let (dir, output) = (
        tempfile::tempdir().expect("a folder"),
        Arc::new(Recorder::default()),
    );
    let mut spec = spec(&image, Entry::Command, &output);
    spec.args.push("default".to_owned());
    spec.key_value = Some(Arc::new(Memory::default()));
    spec.settings = Arc::new(BTreeMap::from([("flavour".to_owned(), "oat".to_owned())]));
    let extensions = Extensions {
        blobstore: Some(Arc::new(Blobstore::new(dir.path().into(), "blobs", false))),
        ..Extensions::default()
    };
    let exit = ended(
        &runtime()
            .start_with(spec, extensions)
            .await
            .expect("starts"),
    )
    .await;
    let log = output.stderr();
    assert_eq!(exit.code, 0, "{log}");
    let expect = [
        "counter 2",
        r#"many [Some(("a", [7])), None]"#,
        "keys abcdn, fourth d",
        "container existed false",
        "visible before finish false",
        "range 234 of 200000",
        "intact true",
        r#"objects (["moved"], true)"#,
    ];
    assert_eq!(output.stdout().lines().collect::<Vec<_>>(), expect);
    assert!(
        log.contains(r#"flavour is Ok(Some("oat"))"#) && log.contains("dropped without finish"),
        "{log}"
    );
    assert!(dir.path().join("blobs/jar/moved").is_file());
}

/// Zig builds the C library from source.
mod nightly {

    #[tokio::test]
    async fn a_c_guest_needs_no_compiler_process() {
        crate::compiler::assert_compiled_in_process(&["greet-c"]).await;
    }
}
