//! `fermyon:spin/mysql` 2 and `spin:mysql` 3.

use super::bindings::fermyon::spin::mysql as v2;
use super::bindings::spin::mysql::mysql as v3;
use super::bindings::{Mysql, Outcome, convert_all, outcome};
use super::caller::{Caller, begin_span, get, insert, remove, with_guest};
use super::row_stream::{Streamed, stream};
use crate::host::HasGuest;
use crate::state::Guest;
use euston_databases::Error;
use euston_databases::mysql::Connection;
use wasmtime::component::{Accessor, Linker, Resource};

/// The value of `db.system.name`.
const SYSTEM: &str = "mysql";

type Handle = Resource<Mysql>;

#[inline]
pub(crate) fn link(linker: &mut Linker<Guest>) -> wasmtime::Result<()> {
    v2::add_to_linker::<_, HasGuest>(linker, |guest| guest)?;
    v3::add_to_linker::<_, HasGuest>(linker, |guest| guest)
}

async fn open(caller: Caller, address: &str) -> Result<Connection, Error> {
    let databases = caller.databases()?;
    databases
        .pools
        .0
        .mysql(address, &*databases.allow, caller.limits.clone())
        .await
}

impl v2::Host for Guest {}

impl v2::HostConnection for Guest {
    async fn open(&mut self, address: String) -> Outcome<Handle, v2::Error> {
        let opened = open(Caller::of(self), &address).await;
        insert(self, opened)
    }

    async fn query(
        &mut self,
        handle: Handle,
        sql: String,
        parameters: Vec<v2::ParameterValue>,
    ) -> Outcome<v2::RowSet, v2::Error> {
        let connection = self.table.get(&handle)?;
        let span = self.trace_scope().statement(SYSTEM, &sql);
        outcome(span.end(connection.query(sql, convert_all(parameters)).await))
    }

    async fn execute(
        &mut self,
        handle: Handle,
        sql: String,
        parameters: Vec<v2::ParameterValue>,
    ) -> Outcome<(), v2::Error> {
        Ok(self.query(handle, sql, parameters).await?.map(drop))
    }

    async fn drop(&mut self, handle: Handle) -> wasmtime::Result<()> {
        remove(self, handle)
    }
}

impl v3::Host for Guest {}

impl v3::HostConnection for Guest {
    async fn drop(&mut self, handle: Handle) -> wasmtime::Result<()> {
        remove(self, handle)
    }
}

impl<T> v3::HostConnectionWithStore<T> for HasGuest {
    async fn open(store: &Accessor<T, Self>, address: String) -> Outcome<Handle, v3::Error> {
        let opened = open(with_guest(store, Caller::of), &address).await;
        with_guest(store, |guest| insert(guest, opened))
    }

    async fn query(
        store: &Accessor<T, Self>,
        handle: Handle,
        sql: String,
        parameters: Vec<v3::ParameterValue>,
    ) -> Outcome<Streamed<v3::Column, v3::Row, v3::Error>, v3::Error> {
        let connection = get(store, &handle)?;
        let span = begin_span(store, SYSTEM, &sql);
        stream(
            store,
            span.end(connection.query(sql, convert_all(parameters)).await),
            convert_all,
        )
    }

    async fn execute(
        store: &Accessor<T, Self>,
        handle: Handle,
        sql: String,
        parameters: Vec<v3::ParameterValue>,
    ) -> Outcome<(), v3::Error> {
        let connection = get(store, &handle)?;
        let span = begin_span(store, SYSTEM, &sql);
        outcome(
            span.end(connection.query(sql, convert_all(parameters)).await)
                .map(drop),
        )
    }
}
