//! Tests against the servers of `tests/fetch-databases.sh`.

mod mqtt;
mod mysql;
mod postgres;
mod redis;
