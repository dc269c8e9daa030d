//! `fermyon:spin/sqlite` 2 and `spin:sqlite` 3.

use super::bindings::fermyon::spin::sqlite as v2;
use super::bindings::spin::sqlite::sqlite as v3;
use super::bindings::{Outcome, Sqlite, convert_all, convert_enum, outcome};
use super::caller::{Caller, begin_span, get, insert, remove, with_guest};
use super::config::{DatabasePools, SqliteFile};
use super::deferred::Statement;
use super::row_stream::{Streamed, stream};
use crate::LogLevel;
use crate::host::HasGuest;
use crate::state::Guest;
use euston_databases::Error;
use euston_databases::sqlite::{Connection, Location, Rows, Value};
use std::task::Poll;
use wasmtime::component::{Accessor, Linker, Resource};

/// The value of `db.system.name`.
const SYSTEM: &str = "sqlite";

type Handle = Resource<Sqlite>;

pub(crate) fn link(linker: &mut Linker<Guest>) -> wasmtime::Result<()> {
    v2::add_to_linker::<_, HasGuest>(linker, |guest| guest)?;
    v3::add_to_linker::<_, HasGuest>(linker, |guest| guest)
}

async fn open(caller: Caller, label: &str) -> Result<Connection, v3::Error> {
    let databases = caller.databases().map_err(|_| v3::Error::AccessDenied)?;
    let Some(file) = databases.sqlite.get(label) else {
        let label = &label[..label.floor_char_boundary(100)];
        let message =
            format!("SQLite database {label:?} is not permitted: add it to sqlite_databases");
        caller
            .services
            .output
            .log(LogLevel::Warn, "database", &message);
        return Err(v3::Error::AccessDenied);
    };
    let DatabasePools(pools, services) = &databases.pools;
    let limits = caller.limits.clone();
    let Some(SqliteFile { dir, path }) = file.clone() else {
        let service = services.get(label).ok_or(v3::Error::NoSuchDatabase)?;
        return Ok(pools.sqlite_service(&**service, limits).await?);
    };
    let (limits, file) = (caller.limits_in(dir.space()), path.clone());
    let location = Location {
        directory: Box::new(move || {
            dir.reserve_path(&file)?;
            Ok(dir.ready()?.to_owned())
        }),
        path,
    };
    Ok(pools.sqlite(location, limits).await?)
}

fn poll_deferred(
    guest: &mut Guest,
    handle: &Handle,
    sql: String,
    parameters: Vec<Value>,
) -> wasmtime::Result<Poll<Result<Rows, Error>>> {
    let connection = guest.table.get(handle)?.clone();
    // The host keeps the statement while the guest goes on.
    let size = |value: &Value| match value {
        Value::Text(text) => size_of::<Value>() + text.len(),
        Value::Blob(bytes) => size_of::<Value>() + bytes.len(),
        _ => size_of::<Value>(),
    };
    let bytes = sql.len() + parameters.iter().map(size).sum::<usize>();
    let charge = guest.limits.reserve(bytes as u64)?;
    let mut readiness = guest.readiness.take().unwrap_or_default();
    let start = || -> Statement {
        let span = guest.trace_scope().statement(SYSTEM, &sql);
        Box::pin(async move {
            let _charge = charge;
            span.end(connection.execute(sql, parameters).await)
        })
    };
    let polled = (readiness.statements).poll(handle.rep(), &readiness.notifier, start);
    let has_room = readiness.notifier.check_room();
    guest.readiness = Some(readiness);
    has_room.map(|()| polled)
}

convert_enum!(v3::Error => v2::Error,
    units [NoSuchDatabase AccessDenied InvalidConnection DatabaseFull]
    Source::Io(message) => Self::Io(message),
);

/// The types and blocking methods that both versions have, and the `$extra` methods of one.
macro_rules! version {
    ($wit:ident, $($extra:tt)*) => {
        convert_enum!($wit::Value => Value, values [Integer Real Text Blob] Source::Null => Self::Null);
        convert_enum!(Value => $wit::Value, values [Integer Real Text Blob] Source::Null => Self::Null);
        convert_enum!(Error => $wit::Error, units []
            Source::Full => Self::DatabaseFull,
            other => Self::Io(other.to_string()),
        );

        impl From<Vec<Value>> for $wit::RowResult {
            fn from(row: Vec<Value>) -> Self {
                Self { values: convert_all(row) }
            }
        }

        impl From<Rows> for $wit::QueryResult {
            fn from(result: Rows) -> Self {
                Self { columns: result.columns, rows: convert_all(result.rows) }
            }
        }

        impl $wit::Host for Guest {}

        impl $wit::HostConnection for Guest {
            async fn open(&mut self, label: String) -> Outcome<Handle, $wit::Error> {
                let opened = open(Caller::of(self), &label).await;
                insert(self, opened)
            }

            async fn execute(
                &mut self,
                handle: Handle,
                sql: String,
                parameters: Vec<$wit::Value>,
            ) -> Outcome<$wit::QueryResult, $wit::Error> {
                let connection = self.table.get(&handle)?;
                if self.readiness.as_ref().is_some_and(|one| one.statements.applies(handle.rep())) {
                    return match poll_deferred(self, &handle, sql, convert_all(parameters))? {
                        Poll::Ready(result) => outcome(result),
                        Poll::Pending => Ok(Err($wit::Error::Io("pending".to_owned()))),
                    };
                }
                let span = self.trace_scope().statement(SYSTEM, &sql);
                outcome(span.end(connection.execute(sql, convert_all(parameters)).await))
            }

            async fn drop(&mut self, handle: Handle) -> wasmtime::Result<()> {
                if let Some(readiness) = &mut self.readiness {
                    readiness.statements.forget(handle.rep());
                }
                remove(self, handle)
            }

            $($extra)*
        }
    };
}

version!(v2,);
version! { v3,
    async fn last_insert_rowid(&mut self, handle: Handle) -> wasmtime::Result<i64> {
        Ok(self.table.get(&handle)?.counters().last_insert_rowid)
    }

    async fn changes(&mut self, handle: Handle) -> wasmtime::Result<u64> {
        Ok(self.table.get(&handle)?.counters().changes)
    }
}

impl<T> v3::HostConnectionWithStore<T> for HasGuest {
    async fn open_async(store: &Accessor<T, Self>, label: String) -> Outcome<Handle, v3::Error> {
        let opened = open(with_guest(store, Caller::of), &label).await;
        with_guest(store, |guest| insert(guest, opened))
    }

    async fn execute_async(
        store: &Accessor<T, Self>,
        handle: Handle,
        sql: String,
        parameters: Vec<v3::Value>,
    ) -> Outcome<Streamed<String, v3::RowResult, v3::Error>, v3::Error> {
        let connection = get(store, &handle)?;
        let span = begin_span(store, SYSTEM, &sql);
        stream(
            store,
            span.end(connection.execute(sql, convert_all(parameters)).await),
            Into::into,
        )
    }

    async fn last_insert_rowid_async(
        store: &Accessor<T, Self>,
        handle: Handle,
    ) -> wasmtime::Result<i64> {
        Ok(get(store, &handle)?.counters().last_insert_rowid)
    }

    async fn changes_async(store: &Accessor<T, Self>, handle: Handle) -> wasmtime::Result<u64> {
        Ok(get(store, &handle)?.counters().changes)
    }
}
