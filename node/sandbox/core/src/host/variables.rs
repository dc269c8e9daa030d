//! Spin's variables.

use super::HasGuest;
use super::services::HostServices;
use super::spin1::v1::config as v1;
use crate::state::Guest;
use fermyon::spin::variables as v2;
use spin::variables::variables as v3;
use wasmtime::component::{Accessor, Linker};

wasmtime::component::bindgen!({ path: "../wit/variables.wit" });

pub(super) fn link(linker: &mut Linker<Guest>) -> wasmtime::Result<()> {
    Imports::add_to_linker::<_, HasGuest>(linker, |guest| guest)
}

/// A variable's value, or one of the two errors of the caller's version.
fn get<E>(
    services: &HostServices,
    name: String,
    invalid: fn(String) -> E,
    undefined: fn(String) -> E,
) -> Result<String, E> {
    if let Some(value) = services.variables.get(&name) {
        return Ok(value.clone());
    }
    let is_word = |word: &str| {
        !word.is_empty()
            && word
                .bytes()
                .all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit())
    };
    if name.starts_with(|first: char| first.is_ascii_lowercase()) && name.split('_').all(is_word) {
        Err(undefined(format!("the component has no variable {name:?}")))
    } else {
        Err(invalid(format!(
            "{name:?} is not a lowercase snake_case name"
        )))
    }
}

impl v1::Host for Guest {
    async fn get_config(&mut self, name: String) -> wasmtime::Result<Result<String, v1::Error>> {
        let (invalid, undefined) = (v1::Error::InvalidKey, v1::Error::Provider);
        Ok(get(&self.services, name, invalid, undefined))
    }
}

impl v2::Host for Guest {
    fn get(&mut self, name: String) -> Result<String, v2::Error> {
        get(
            &self.services,
            name,
            v2::Error::InvalidName,
            v2::Error::Undefined,
        )
    }
}

impl v3::Host for Guest {}

impl<T> v3::HostWithStore<T> for HasGuest {
    async fn get(store: &Accessor<T, Self>, name: String) -> Result<String, v3::Error> {
        store.with(|mut store| {
            get(
                &store.get().services,
                name,
                v3::Error::InvalidName,
                v3::Error::Undefined,
            )
        })
    }
}
