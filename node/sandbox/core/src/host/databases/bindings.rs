//! The generated bindings, and the resources behind their handles.

use euston_databases::{Charge, Error, mysql, postgres, redis, sqlite};
use std::sync::Arc;

wasmtime::component::bindgen!({
    path: "../wit/databases",
    imports: { default: async | trappable },
    with: {
        "fermyon:spin/mysql.connection": Mysql,
        "fermyon:spin/postgres.connection": Postgres,
        "fermyon:spin/redis.connection": Redis,
        "fermyon:spin/sqlite.connection": Sqlite,
        "spin:mysql/mysql.connection": Mysql,
        "spin:postgres/postgres@3.0.0.connection": Postgres,
        "spin:postgres/postgres@4.2.0.connection": Postgres,
        "spin:postgres/postgres@4.2.0.connection-builder": PostgresBuilder,
        "spin:redis/redis.connection": Redis,
        "spin:sqlite/sqlite.connection": Sqlite,
    },
});

// Shared, because an asynchronous call cannot borrow from the store while it waits.
pub type Mysql = Arc<mysql::Connection>;
pub type Postgres = Arc<postgres::Connection>;
pub type Redis = Arc<redis::Connection>;
pub type Sqlite = Arc<sqlite::Connection>;

#[derive(Clone)]
pub struct PostgresBuilder {
    pub(super) address: Arc<(String, Charge)>,
    pub(super) roots: Option<Arc<(postgres::Roots, Charge)>>,
}

/// The outer error traps; the inner one is returned to the guest.
pub(super) type Outcome<T, E> = wasmtime::Result<Result<T, E>>;

/// Converts a backend's result to the types of an interface.
pub(super) fn outcome<A: Into<T>, T, E: From<Error>>(result: Result<A, Error>) -> Outcome<T, E> {
    Ok(result.map(Into::into).map_err(Into::into))
}

pub(super) fn convert_all<A: Into<B>, B>(items: Vec<A>) -> Vec<B> {
    items.into_iter().map(Into::into).collect()
}

/// Implements `From` between two enums: first the variants that both have, then explicit match arms in
/// which `Source` names the source type.
macro_rules! convert_enum {
    ($from:ty => $to:ty, values [$($same:ident)*] $($arms:tt)*) => {
        convert_enum!($from => $to, units [] $(Source::$same(value) => Self::$same(value),)* $($arms)*);
    };
    ($from:ty => $to:ty, units [$($same:ident)*] $($arms:tt)*) => {
        impl From<$from> for $to {
            fn from(source: $from) -> Self {
                type Source = $from;
                match source {
                    $(Source::$same => Self::$same,)*
                    $($arms)*
                }
            }
        }
    };
}
pub(super) use convert_enum;
