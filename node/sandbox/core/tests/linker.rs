//! The linker agrees with the table of interfaces. As a unit test, this would compile every host function a second time.

use euston_interfaces::Provider;
use euston_sandbox_core::internal::{
    Linkers, RareBindings, imports_of, providers, release_candidates,
};
use wasmtime::Engine;
use wasmtime::component::Component;

/// Whether the linker defines this interface. Imports it as a function: the error message then
/// distinguishes a type mismatch from a missing name.
fn linked(linkers: &Linkers, engine: &Engine, import: &str) -> bool {
    let text = format!("(component (import \"{import}\" (func)))");
    let wasm = wat::parse_str(text).expect("a component");
    let wasm = release_candidates(wasm.into()).expect("parses");
    let component = Component::new(engine, wasm).expect("compiles");
    let error = match linkers.check(&component) {
        Ok(()) => panic!("{import} is a function"),
        Err(error) => format!("{error:#}"),
    };
    match (
        error.contains("expected function found instance"),
        error.contains("implementation is missing"),
    ) {
        (true, false) => true,
        (false, true) => false,
        _ => panic!("{import}: {error}"),
    }
}

#[test]
fn the_linker_has_every_interface_of_the_table() {
    let types_only = [
        "wasi:cli/types",
        "fermyon:spin/http-types",
        "fermyon:spin/rdbms-types",
        "fermyon:spin/redis-types",
    ];
    let engine = Engine::default();
    let linkers = Linkers::new(&engine, RareBindings::compile_here()).expect("linkers");
    for provider in providers() {
        for import in imports_of(provider) {
            if !types_only.contains(&euston_interfaces::split(&import).0) {
                let expect = provider != Provider::Unsupported;
                assert_eq!(linked(&linkers, &engine, &import), expect, "{import}");
            }
        }
    }
    for (import, expect) in [
        ("wasi:io/poll@0.2.12", true),
        ("wasi:http/client@0.3.2", true),
        ("acme:db/query@0.2.0", false),
        ("wasi:cli/environment@0.4.0", false),
    ] {
        assert_eq!(linked(&linkers, &engine, import), expect, "{import}");
    }
}
