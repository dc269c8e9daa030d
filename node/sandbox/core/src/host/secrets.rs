//! `wasmcloud:secrets`, over the container's [`Settings`](crate::Settings).

use super::HasGuest;
use crate::limits::Reservation;
use crate::state::Guest;
use wasmcloud::secrets::store::{SecretValue, SecretsError};
use wasmcloud::secrets::{reveal, store};
use wasmtime::component::{Accessor, Linker, Resource};

wasmtime::component::bindgen!({
    path: "../wit/secrets.wit",
    imports: { default: trappable },
    with: { "wasmcloud:secrets/store.secret": Secret },
});

/// A value that the guest has looked up.
pub struct Secret {
    value: String,
    _memory: Reservation,
}

#[inline]
pub(super) fn link(linker: &mut Linker<Guest>) -> wasmtime::Result<()> {
    Imports::add_to_linker::<_, HasGuest>(linker, |guest| guest)
}

impl store::Host for Guest {}

impl store::HostSecret for Guest {
    fn drop(&mut self, secret: Resource<Secret>) -> wasmtime::Result<()> {
        Ok(self.table.delete(secret).map(drop)?)
    }
}

impl<T> store::HostWithStore<T> for HasGuest {
    async fn get(
        store: &Accessor<T, Self>,
        key: String,
    ) -> wasmtime::Result<Result<Resource<Secret>, SecretsError>> {
        let settings = store.with(|mut store| store.get().services.settings.clone());
        let value = match settings.get(&key).await {
            Ok(Some(value)) => value,
            Ok(None) => return Ok(Err(SecretsError::NotFound)),
            Err(message) => return Ok(Err(SecretsError::Upstream(message))),
        };
        store.with(|mut store| {
            let guest = store.get();
            let _memory = guest.limits.reserve(value.len() as u64)?;
            Ok(Ok(guest.table.push(Secret { value, _memory })?))
        })
    }
}

impl reveal::Host for Guest {}

impl<T> reveal::HostWithStore<T> for HasGuest {
    async fn reveal(
        store: &Accessor<T, Self>,
        secret: Resource<Secret>,
    ) -> wasmtime::Result<SecretValue> {
        store.with(|mut store| {
            let value = store.get().table.get(&secret)?.value.clone();
            Ok(SecretValue::String(value))
        })
    }
}
