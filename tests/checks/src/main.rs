//! Checks of the repository's text, which compile no product code.
//!
//! `cargo test -p euston-checks` runs the quick ones. The commands run the slow one, and rewrite generated files.

mod api;
mod cargo;
#[cfg(test)]
mod docs;
mod features;
#[cfg(test)]
mod layering;

use anyhow::{Result, bail};
use euston_checks::repository::root;

const USAGE: &str = "usage: cargo run -p euston-checks -- COMMAND

  check-api [SOURCES LISTING]   fail if a released Rust item has changed
  record-api [SOURCES LISTING]  record the public Rust items as released
  check-features                fail if testing one crate would rebuild a dependency
  unify-features                rewrite tests/features/Cargo.toml";

fn main() -> Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    match Vec::from_iter(arguments.iter().map(String::as_str))[..] {
        ["check-api"] => api::check(&root(), &root().join(api::RELEASED)).map(drop),
        ["check-api", sources, listing] => api::check(sources.as_ref(), listing.as_ref()).map(drop),
        ["record-api"] => api::record(&root(), &root().join(api::RELEASED)),
        ["record-api", sources, listing] => api::record(sources.as_ref(), listing.as_ref()),
        ["check-features"] => features::check(&root()),
        ["unify-features"] => features::unify(&root()),
        _ => bail!(USAGE),
    }
}
