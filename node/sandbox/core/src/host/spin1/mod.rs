//! Spin 1's interfaces: `fermyon:spin` without a version. Each is an adapter over its successor.
//!
//! [`http`] is the client. The other adapters are beside their backends: in `variables`, `keyvalue` and `databases`.

mod call;
mod gzip;
pub(crate) mod http;

use super::HasGuest;
use crate::state::Guest;
pub(crate) use fermyon::spin as v1;
use wasmtime::component::{Linker, Resource};

wasmtime::component::bindgen!({
    path: "../wit/spin1.wit",
    world: "platform",
    imports: { default: async | trappable },
    include_component_type: true,
    with: {
        "fermyon:spin/llm": crate::host::llm::bindings::fermyon::spin::llm,
        "fermyon:spin/rdbms-types": crate::host::databases::bindings::fermyon::spin::rdbms_types,
    },
});

pub(crate) mod http_trigger {
    wasmtime::component::bindgen!({
        path: "../wit/spin1.wit",
        world: "http-trigger",
        exports: { default: async },
        include_component_type: true,
        with: { "fermyon:spin/http-types": crate::host::spin1::v1::http_types },
    });
}

/// Only for its type. The handler is called as that of later SDKs.
pub(crate) mod redis_trigger {
    wasmtime::component::bindgen!({
        path: "../wit/spin1.wit",
        world: "redis-trigger",
        include_component_type: true,
        with: { "fermyon:spin/redis-types": crate::host::spin1::v1::redis_types },
    });
}

#[inline]
pub(super) fn link(linker: &mut Linker<Guest>) -> wasmtime::Result<()> {
    v1::config::add_to_linker::<_, HasGuest>(linker, |guest| guest)?;
    v1::http::add_to_linker::<_, HasGuest>(linker, |guest| guest)?;
    v1::key_value::add_to_linker::<_, HasGuest>(linker, |guest| guest)?;
    // Version 2 has not changed it.
    let llm = &mut linker.instance("fermyon:spin/llm")?;
    v1::llm::add_to_linker_instance::<_, HasGuest>(llm, |guest| guest)?;
    v1::mysql::add_to_linker::<_, HasGuest>(linker, |guest| guest)?;
    v1::postgres::add_to_linker::<_, HasGuest>(linker, |guest| guest)?;
    v1::redis::add_to_linker::<_, HasGuest>(linker, |guest| guest)?;
    v1::sqlite::add_to_linker::<_, HasGuest>(linker, |guest| guest)
}

/// The resource behind a handle, which these interfaces pass as a plain number. `None` if the guest has no `T` with it.
pub(super) fn resource<T: 'static>(guest: &Guest, handle: u32) -> Option<Resource<T>> {
    let resource = Resource::new_own(handle);
    guest.table.get(&resource).is_ok().then_some(resource)
}

/// Closes a handle. One that is not open is ignored, as `key-value` specifies.
pub(super) fn close<T: 'static>(guest: &mut Guest, handle: u32) -> wasmtime::Result<()> {
    if let Some(resource) = resource::<T>(guest, handle) {
        guest.table.delete(resource)?;
    }
    Ok(())
}
