//! Spin's database interfaces: thin adapters over `euston-databases`, one module per database.

pub(crate) mod bindings;
mod caller;
mod config;
pub(crate) mod deferred;
pub mod mqtt;
pub(crate) mod mysql;
mod network;
pub(crate) mod postgres;
mod postgres_types;
pub mod redis;
mod row_stream;
mod spin1;
mod sql_types;
pub(crate) mod sqlite;

pub(super) use caller::limits_of;
pub use config::{DatabasePools, Databases, SqliteFile, SqliteServices};
pub use euston_databases::Error;
