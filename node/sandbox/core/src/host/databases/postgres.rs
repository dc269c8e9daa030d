//! `fermyon:spin/postgres` 2 and `spin:postgres` 3 and 4.

use super::bindings::fermyon::spin::postgres as v2;
use super::bindings::spin::postgres3_0_0::postgres as v3;
use super::bindings::spin::postgres4_2_0::postgres as v4;
use super::bindings::{Outcome, Postgres, PostgresBuilder, convert_all, outcome};
use super::caller::{Caller, begin_span, get, insert, remove, with_guest};
use super::row_stream::{Streamed, stream};
use crate::host::HasGuest;
use crate::state::Guest;
use euston_databases::postgres::{Connection, Roots};
use euston_databases::{Charge, Error};
use std::sync::Arc;
use wasmtime::component::{Accessor, Linker, Resource};

/// The value of `db.system.name`.
const SYSTEM: &str = "postgresql";

type Handle = Resource<Postgres>;
type Builder = Resource<PostgresBuilder>;

#[inline]
pub(crate) fn link(linker: &mut Linker<Guest>) -> wasmtime::Result<()> {
    v2::add_to_linker::<_, HasGuest>(linker, |guest| guest)?;
    v3::add_to_linker::<_, HasGuest>(linker, |guest| guest)?;
    v4::add_to_linker::<_, HasGuest>(linker, |guest| guest)
}

async fn open(caller: Caller, address: &str, roots: Option<&Roots>) -> Result<Connection, Error> {
    let databases = caller.databases()?;
    databases
        .pools
        .0
        .postgres(address, roots, &*databases.allow, caller.limits.clone())
        .await
}

async fn build(caller: Caller, builder: PostgresBuilder) -> Result<Connection, Error> {
    open(
        caller,
        &builder.address.0,
        builder.roots.as_ref().map(|roots| &roots.0),
    )
    .await
}

macro_rules! blocking_methods {
    ($wit:ident) => {
        impl $wit::Host for Guest {}

        impl $wit::HostConnection for Guest {
            async fn open(&mut self, address: String) -> Outcome<Handle, $wit::Error> {
                let opened = open(Caller::of(self), &address, None).await;
                insert(self, opened)
            }

            async fn query(
                &mut self,
                handle: Handle,
                sql: String,
                parameters: Vec<$wit::ParameterValue>,
            ) -> Outcome<$wit::RowSet, $wit::Error> {
                let connection = self.table.get(&handle)?;
                let span = self.trace_scope().statement(SYSTEM, &sql);
                outcome(span.end(connection.query(sql, convert_all(parameters)).await))
            }

            async fn execute(
                &mut self,
                handle: Handle,
                sql: String,
                parameters: Vec<$wit::ParameterValue>,
            ) -> Outcome<u64, $wit::Error> {
                let connection = self.table.get(&handle)?;
                let span = self.trace_scope().statement(SYSTEM, &sql);
                outcome(span.end(connection.execute(sql, convert_all(parameters)).await))
            }

            async fn drop(&mut self, handle: Handle) -> wasmtime::Result<()> {
                remove(self, handle)
            }
        }
    };
}

blocking_methods!(v2);
blocking_methods!(v3);
blocking_methods!(v4);

impl<T> v4::HostConnectionWithStore<T> for HasGuest {
    async fn open_async(store: &Accessor<T, Self>, address: String) -> Outcome<Handle, v4::Error> {
        let opened = open(with_guest(store, Caller::of), &address, None).await;
        with_guest(store, |guest| insert(guest, opened))
    }

    async fn query_async(
        store: &Accessor<T, Self>,
        handle: Handle,
        sql: String,
        parameters: Vec<v4::ParameterValue>,
    ) -> Outcome<Streamed<v4::Column, v4::Row, v4::Error>, v4::Error> {
        let connection = get(store, &handle)?;
        let span = begin_span(store, SYSTEM, &sql);
        stream(
            store,
            span.end(connection.query(sql, convert_all(parameters)).await),
            convert_all,
        )
    }

    async fn execute_async(
        store: &Accessor<T, Self>,
        handle: Handle,
        sql: String,
        parameters: Vec<v4::ParameterValue>,
    ) -> Outcome<u64, v4::Error> {
        let connection = get(store, &handle)?;
        let span = begin_span(store, SYSTEM, &sql);
        outcome(span.end(connection.execute(sql, convert_all(parameters)).await))
    }
}

impl v4::HostConnectionBuilder for Guest {
    async fn new(&mut self, address: String) -> wasmtime::Result<Builder> {
        let charge = Charge::of(&Caller::of(self).limits, address.len())?;
        Ok(self.table.push(PostgresBuilder {
            address: Arc::new((address, charge)),
            roots: None,
        })?)
    }

    async fn set_ca_root(&mut self, builder: Builder, pem: String) -> Outcome<(), v4::Error> {
        let charge = Charge::of(&Caller::of(self).limits, pem.len());
        let roots = charge.and_then(|charge| Ok((Roots::from_pem(&pem)?, charge)));
        let builder = self.table.get_mut(&builder)?;
        outcome(roots.map(|roots| builder.roots = Some(Arc::new(roots))))
    }

    async fn build(&mut self, builder: Builder) -> Outcome<Handle, v4::Error> {
        let builder = self.table.get(&builder)?.clone();
        let opened = build(Caller::of(self), builder).await;
        insert(self, opened)
    }

    async fn drop(&mut self, builder: Builder) -> wasmtime::Result<()> {
        remove(self, builder)
    }
}

impl<T> v4::HostConnectionBuilderWithStore<T> for HasGuest {
    async fn build_async(
        store: &Accessor<T, Self>,
        builder: Builder,
    ) -> Outcome<Handle, v4::Error> {
        let opened = build(with_guest(store, Caller::of), get(store, &builder)?).await;
        with_guest(store, |guest| insert(guest, opened))
    }
}
