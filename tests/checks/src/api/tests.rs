use euston_checks::repository::root;

use super::*;

#[test]
fn the_released_api_is_unchanged() {
    let released = root().join(RELEASED);
    let listing = Listing::parse(&read(&released).unwrap());
    for path in ["raft_store::Config", "euston_link", "euston_sandbox_core"] {
        assert!(listing.describes(path), "{path}");
    }
    if let Err(error) = check(&root(), &released) {
        panic!("{error:#}");
    }
}

/// Loads the crate `a`. Text after `---` is the crate `b`.
fn load(source: &str) -> Index {
    let mut index = Index::default();
    for (name, text) in ["a", "b"].into_iter().zip(source.split("---")) {
        index.add_crate(name, text, Path::new("lib.rs")).unwrap();
    }
    index
}

/// Records each source in turn as a release, and returns the last listing.
fn releases(sources: &[&str]) -> Result<Listing> {
    let mut released = Listing::default();
    for source in sources {
        released = Listing::parse(&successor(&load(source), &released)?.to_string());
    }
    Ok(released)
}

fn breaks(old: &str, new: &str) -> Vec<String> {
    let released = releases(&[old]).unwrap();
    released.breaks(&facts::list(&load(new), &released))
}

/// A released source, a part of it, and its replacement.
type Change = (&'static str, &'static str, &'static str);

const STRUCT: &str = "#[derive(Clone, Debug)] pub struct S { pub x: u8 }";
const OPEN: &str =
    "#[non_exhaustive] pub struct S { pub x: u8 } #[non_exhaustive] pub enum E { A }";
const ENUM: &str = "pub enum E { A, B(#[from] u8), C { x: u8 } }";
const FUNCTION: &str = "use std::io::Error; pub fn f<T: Send>(x: u8) -> Error {}";
const METHOD: &str = "pub struct S(u8); mod m { impl super::S { pub fn f(&self) -> Self {} } }";
const TRAIT: &str = "pub trait T: Send { type A: Copy; fn f(x: u8); fn g() {} }";
const IMPL: &str = "pub struct S; impl Deref for S { type Target = u8; } impl From<S> for i8 {}";
const GLOB: &str = "mod m { pub const C: u8 = 1; } pub use m::*;";
const UNEXPORTED: &str = "mod m { pub struct S { pub x: u8 } } pub fn f() -> m::S {}";
const USED: &str = "pub fn f(s: S<u8>) {} pub struct S<T>(T);";

#[test]
fn incompatible_changes_are_reported() {
    let changes: &[Change] = &[
        (STRUCT, "S", "Renamed"),
        (STRUCT, "u8", "u16"),
        (STRUCT, "u8", "u8, pub y: u8"),
        (STRUCT, "u8", "u8, private: u8"),
        (STRUCT, "pub x", "pub(crate) x"),
        (STRUCT, "pub struct", "#[non_exhaustive] pub struct"),
        (STRUCT, "pub struct", "#[cfg(test)] pub struct"),
        (STRUCT, "Clone, ", ""),
        (OPEN, "u8", "u16"),
        (OPEN, "A", "B"),
        (ENUM, "A,", "A, D,"),
        (ENUM, "A,", ""),
        (ENUM, "A,", "A {},"),
        (ENUM, "u8)", "u8, u8)"),
        (ENUM, "x: u8", "x: u8, y: u8"),
        (ENUM, "#[from]", ""),
        (ENUM, "pub", "#[non_exhaustive] pub"),
        (ENUM, "C", "#[non_exhaustive] C"),
        (FUNCTION, "u8", "u16"),
        (FUNCTION, "u8", "u8, y: u8"),
        (FUNCTION, "io", "fmt"),
        (FUNCTION, "Send", "Send + Sync"),
        (FUNCTION, "{}", "where T: Sync {}"),
        (FUNCTION, "fn", "async fn"),
        (METHOD, "&self", "&mut self"),
        (METHOD, "pub fn", "fn"),
        (METHOD, "Self", "Option<Self>"),
        (TRAIT, "Send", "Send + Sync"),
        (TRAIT, "Copy", "Clone"),
        (TRAIT, "u8", "u16"),
        (TRAIT, "fn g", "fn h(); fn g"),
        (TRAIT, "{}", ";"),
        (IMPL, "u8", "u16"),
        (IMPL, "impl From<S> for i8 {}", ""),
        (IMPL, "struct S", "type S = New; pub struct New"),
        (GLOB, "pub use", "use"),
        (GLOB, "u8", "u16"),
        (UNEXPORTED, "u8", "u16"),
        (USED, "struct S", "type S = New<u8>; pub struct New"),
        ("type A = u8; pub fn f(x: A) {}", "u8", "u16"),
        ("type A<T> = Vec<T>; pub fn f(x: A<u8>) {}", "Vec", "Box"),
        ("pub const fn f() {}", "const", ""),
        ("mod f { pub fn f() {} } pub use f::f;", "()", "(x: u8)"),
        ("pub struct A; pub struct B; pub type C = A;", "= A", "= B"),
        ("#[doc(hidden)] pub mod old { pub struct S; }", "S", "R"),
    ];
    for (old, part, replacement) in changes {
        let new = old.replacen(part, replacement, 1);
        assert_eq!(breaks(old, old), [""; 0], "{old}");
        assert!(!breaks(old, &new).is_empty(), "{old} => {new}");
    }
}

#[test]
fn additions_and_moves_are_accepted() {
    let changes: &[Change] = &[
        (STRUCT, "Clone", "Clone, Copy"),
        (STRUCT, "#[derive(Clone, ", "impl Clone for S {} #[derive("),
        (OPEN, "u8", "u8, pub y: u8, private: u8"),
        (OPEN, "A", "A, B"),
        (FUNCTION, "x: u8", "mut renamed: u8,"),
        (FUNCTION, "-> Error", "-> std::io::Error"),
        (FUNCTION, "fn", "const fn"),
        (METHOD, "u8", "u16, u16"),
        (METHOD, "Self", "crate::S"),
        (METHOD, "pub fn", "pub fn g() {} pub fn"),
        (TRAIT, "fn g", "fn h() {} fn g"),
        (TRAIT, "u8);", "u8) {}"),
        (TRAIT, "trait T", "use New as T; pub trait New"),
        (GLOB, "*", "C"),
        (GLOB, "{", "{ pub use super::*;"),
        (UNEXPORTED, "mod", "pub mod"),
        (USED, "struct S", "type S<T> = N<T>; pub struct N"),
        (USED, "struct S", "use b::N as S; --- pub struct N"),
        (USED, "struct", "use b::*; --- #![doc(hidden)] pub struct"),
        (
            "pub struct S; trait T {} impl T for S {}",
            "for S",
            "for u8",
        ),
        ("#![doc(hidden)] pub struct S;", "S", "R"),
        (
            "#[doc(hidden)] pub mod internal { pub struct S; }",
            "S",
            "R",
        ),
    ];
    for (old, part, replacement) in changes {
        let new = old.replacen(part, replacement, 1);
        assert_ne!(*old, new);
        assert_eq!(breaks(old, &new), [""; 0], "{old} => {new}");
    }
}

#[test]
fn a_released_item_that_becomes_hidden_stays_in_later_recordings() {
    let changes: &[Change] = &[
        (STRUCT, "pub struct", "#[doc(hidden)] pub struct"),
        (STRUCT, "pub x", "#[doc(hidden)] pub x"),
        (ENUM, "A,", "#[doc(hidden)] A,"),
        (FUNCTION, "pub fn", "#[doc(hidden)] pub fn"),
        (METHOD, "pub fn", "#[doc(hidden)] pub fn"),
        (TRAIT, "fn g", "#[doc(hidden)] fn g"),
        (IMPL, "impl", "#[doc(hidden)] impl"),
        (GLOB, "pub use", "#[doc(hidden)] pub use"),
        ("pub mod m { pub struct S; }", "pub", "#[doc(hidden)] pub"),
        (USED, "struct", "use b::S; --- #![doc(hidden)] pub struct"),
        (
            USED,
            "struct S<T>(T);",
            "use internal::S; #[doc(hidden)] pub mod internal { pub struct S<T>(T); }",
        ),
    ];
    for &(old, part, replacement) in changes {
        let new = old.replacen(part, replacement, 1);
        assert_ne!(old, new);
        assert_eq!(
            releases(&[old, &new, &new]).unwrap().to_string(),
            releases(&[old]).unwrap().to_string(),
            "{new}"
        );
    }
}

#[test]
fn a_recording_that_would_drop_a_released_item_is_refused() {
    for (attribute, old, path) in [
        ("#![doc(hidden)]", "pub struct S;", "a::S"),
        (
            "#[doc(hidden)]",
            "pub mod internal { pub struct S; }",
            "a::internal::S",
        ),
    ] {
        let Err(error) = releases(&[old, &format!("{attribute} {old}")]) else {
            panic!("{path} was dropped");
        };
        let report = format!("{path}\n  is no longer public");
        assert!(error.to_string().contains(&report), "{error}");
    }
}

#[test]
fn a_report_names_the_path_and_both_shapes() {
    let reports = breaks(STRUCT, &STRUCT.replace("u8", "u8, pub y: u8"));
    assert_eq!(
        reports,
        ["a::S\n  - only fields: x\n  + field y: u8\n  + only fields: x y"]
    );
}
