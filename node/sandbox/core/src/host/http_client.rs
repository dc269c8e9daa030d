//! `wasi:http/client` of WASI 0.3: wasmtime's, which rejects a relative URL before any hook sees it, with a default authority.

use crate::state::Guest;
use wasmtime::component::{Accessor, HasData, Linker, Resource};
use wasmtime_wasi::TrappableError;
use wasmtime_wasi_http::p3::bindings::http::types::ErrorCode;
use wasmtime_wasi_http::p3::bindings::http::{client, types};
use wasmtime_wasi_http::p3::{Request, Response};
use wasmtime_wasi_http::{WasiHttp, WasiHttpCtxView, WasiHttpView};

struct Client;

impl HasData for Client {
    type Data<'a> = WasiHttpCtxView<'a>;
}

impl client::HostWithStore<Guest> for Client {
    async fn send(
        store: &Accessor<Guest, Self>,
        request: Resource<Request>,
    ) -> Result<Resource<Response>, TrappableError<ErrorCode>> {
        store.with(|mut store| {
            let guest = store.data_mut();
            if let Ok(request) = guest.table.get_mut(&request)
                && request.authority.is_none()
            {
                request.authority = guest.services.network.default_authority();
            }
        });
        let store = store.with_getter::<WasiHttp>(Guest::http);
        <WasiHttp as client::HostWithStore<Guest>>::send(&store, request).await
    }
}

/// Links the client and the types.
pub(super) fn link(linker: &mut Linker<Guest>) -> wasmtime::Result<()> {
    client::add_to_linker::<_, Client>(linker, Guest::http)?;
    types::add_to_linker::<_, WasiHttp>(linker, Guest::http)
}
