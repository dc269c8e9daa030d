use super::*;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use wasmtime::component::{Component, Linker};
use wasmtime::{Engine, Module, Store};

/// Its function `get` returns the first byte of `data`, read by an engine, plus its pages, read by a shared library.
fn application(data: &str, pages: u32) -> String {
    let padding = "f64.const 0 drop ".repeat(CODE_BYTES_MIN / 10 + 1);
    format!(
        r#"(core module $host (func (export "zero") (result i32) i32.const 0))
        (core module $engine
            (import "host" "zero" (func $zero (result i32)))
            (memory (export "memory") {pages}) (table (export "table") 1 funcref)
            (global (export "global") (mut i64) (i64.const 1))
            (func (export "check_init") (result i32) {padding} call $zero i32.load8_u)
            (data (i32.const 0) "{data}"))
        (core module $library
            (import "engine" "memory" (memory 0)) (import "engine" "global" (global (mut i64)))
            (import "engine" "check_init" (func $read (result i32)))
            (func (export "get") (result i32) {padding} call $read memory.size i32.add))
        (core instance $host (instantiate $host))
        (core instance $engine (instantiate $engine (with "host" (instance $host))))
        (core instance $library (instantiate $library (with "engine" (instance $engine))))
        (func (export "get") (result u32) (canon lift (core func $library "get")))"#
    )
}

fn nested(inner: &str) -> String {
    format!(
        r#"(component $inner {inner}) (instance $one (instantiate $inner)) (export "get" (func $one "get"))"#
    )
}

fn component(fields: &str) -> Bytes {
    wat::parse_str(format!("(component {fields})"))
        .unwrap()
        .into()
}

fn run(parts: &Split) -> u32 {
    let engine = Engine::default();
    let (mut linker, mut store) = (Linker::new(&engine), Store::new(&engine, ()));
    for one in &parts.modules {
        linker
            .root()
            .module(&one.import, &Module::new(&engine, &one.wasm).unwrap())
            .unwrap();
    }
    let rest = Component::new(&engine, &parts.rest).unwrap();
    let instance = linker.instantiate(&mut store, &rest).unwrap();
    let get = instance.get_typed_func::<(), (u32,)>(&mut store, "get");
    get.unwrap().call(&mut store, ()).unwrap().0
}

#[test]
fn applications_have_the_same_modules_and_their_own_memory() {
    let texts = [application("A", 1), nested(&nested(&application("B", 3)))];
    let both = texts.map(|text| split(&component(&text)).unwrap());
    assert_eq!(both.each_ref().map(run), [66, 69]);
    let [first, second] =
        (both.each_ref()).map(|one| Vec::from_iter(one.modules.iter().map(|one| one.key)));
    assert!(first.len() == 2 && first == second);
    assert_eq!(both[1].memories, Memories { count: 1, pages: 3 });
    assert!(both[1].rest.len() < 2000);
}

#[test]
fn a_component_whose_memories_could_be_miscounted_stays_whole() {
    let plain = application("A", 1);
    for (fields, more) in [
        (
            &plain,
            r#"(core instance (instantiate $engine (with "host" (instance $host))))"#,
        ),
        (&plain, r#"(export "module" (core module $engine))"#),
        (
            &plain,
            r#"(instance (export "module" (core module $engine)))"#,
        ),
        (
            &plain,
            "(component $c (alias outer 1 1 (core module))) (instance (instantiate $c))",
        ),
        (&plain, "(core module (memory 9))"),
        (&nested(&plain), "(instance (instantiate $inner))"),
    ] {
        assert!(
            split(&component(&format!("{fields} {more}"))).is_none(),
            "{more}"
        );
    }
}

#[test]
fn an_altered_component_is_rejected_or_split_into_bounded_parts() {
    let (wasm, mut random) = (
        component(&nested(&application("A", 1))),
        StdRng::seed_from_u64(0),
    );
    let places = Vec::from_iter((0..wasm.len()).filter(|at| ![0, 0x1a, 0x44].contains(&wasm[*at])));
    let mut accepted = 0;
    for _ in 0..2000 {
        let mut altered = wasm.to_vec();
        altered[places[random.random_range(0..places.len())]] = random.random();
        if let Some(parts) = split(&altered.into()) {
            let bytes: usize = parts.modules.iter().map(|one| one.wasm.len()).sum();
            assert!(bytes + parts.rest.len() < wasm.len() + 1000);
            accepted += 1;
        }
    }
    assert!((1..2000).contains(&accepted));
}
