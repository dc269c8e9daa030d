//! Spin 1's database interfaces, over those of version 2. Apart from SQLite's, each call takes a connection from the pool.

use super::bindings::fermyon::spin::rdbms_types::{Error as SqlError, ParameterValue, RowSet};
use super::bindings::fermyon::spin::{mysql, postgres, redis, sqlite};
use super::bindings::{Outcome, Sqlite, convert_all, convert_enum};
use crate::LogLevel;
use crate::host::spin1::v1::redis_types::{Error as RedisError, RedisParameter, RedisResult};
use crate::host::spin1::{close, resource, v1};
use crate::state::Guest;
use wasmtime::component::Resource;

/// Opens a connection of version 2, calls one method, and closes it.
macro_rules! once {
    ($guest:ident, $v2:ident::$method:ident($address:ident $(, $argument:expr)*)) => {
        match $v2::HostConnection::open($guest, $address).await? {
            Ok(connection) => {
                let borrowed = Resource::new_borrow(connection.rep());
                let result = $v2::HostConnection::$method($guest, borrowed $(, $argument)*).await?;
                $v2::HostConnection::drop($guest, connection).await?;
                result
            }
            Err(error) => Err(error),
        }
    };
}

macro_rules! sql_interface {
    ($name:ident, $error:ident, $executed:ty) => {
        convert_enum!(SqlError => v1::$name::$error,
            values [ConnectionFailed BadParameter QueryFailed ValueConversionFailed]
            Source::Other(message) => Self::OtherError(message),
        );

        impl v1::$name::Host for Guest {
            async fn query(
                &mut self,
                address: String,
                sql: String,
                parameters: Vec<ParameterValue>,
            ) -> Outcome<RowSet, v1::$name::$error> {
                Ok(once!(self, $name::query(address, sql, parameters)).map_err(Into::into))
            }

            async fn execute(
                &mut self,
                address: String,
                sql: String,
                parameters: Vec<ParameterValue>,
            ) -> Outcome<$executed, v1::$name::$error> {
                Ok(once!(self, $name::execute(address, sql, parameters)).map_err(Into::into))
            }
        }
    };
}

sql_interface!(postgres, PgError, u64);
sql_interface!(mysql, MysqlError, ());

convert_enum!(RedisParameter => redis::RedisParameter, values [Int64 Binary]);
convert_enum!(redis::RedisResult => RedisResult, values [Status Int64 Binary] Source::Nil => Self::Nil);

/// Each method, with the arguments for that of version 2 and the conversion of its result.
macro_rules! redis_interface {
    ($($method:ident($($name:ident: $type:ty),*) -> $output:ty = ($($argument:expr),*), $convert:expr;)*) => {
        impl v1::redis::Host for Guest {
            $(async fn $method(&mut self, address: String, $($name: $type),*) -> Outcome<$output, RedisError> {
                let result = once!(self, redis::$method(address $(, $argument)*));
                Ok(result.map($convert).map_err(|error| redis_failed(self, &error)))
            })*
        }
    };
}

redis_interface! {
    publish(channel: String, payload: Vec<u8>) -> () = (channel, payload), drop;
    get(key: String) -> Vec<u8> = (key), Option::unwrap_or_default;
    set(key: String, value: Vec<u8>) -> () = (key, value), drop;
    incr(key: String) -> i64 = (key), std::convert::identity;
    del(keys: Vec<String>) -> i64 = (keys), i64::from;
    sadd(key: String, members: Vec<String>) -> i64 = (key, members), i64::from;
    smembers(key: String) -> Vec<String> = (key), std::convert::identity;
    srem(key: String, members: Vec<String>) -> i64 = (key, members), i64::from;
    execute(command: String, arguments: Vec<RedisParameter>) -> Vec<RedisResult> = (command, convert_all(arguments)), convert_all;
}

impl v1::redis_types::Host for Guest {}

/// Logs the cause, which the guest's error cannot carry.
fn redis_failed(guest: &Guest, error: &redis::Error) -> RedisError {
    let message = format!("a Redis call failed: {error}");
    guest
        .services
        .output
        .log(LogLevel::Warn, "database", &message);
    RedisError::Error
}

convert_enum!(v1::sqlite::Value => sqlite::Value, values [Integer Real Text Blob] Source::Null => Self::Null);
convert_enum!(sqlite::Value => v1::sqlite::Value, values [Integer Real Text Blob] Source::Null => Self::Null);
convert_enum!(sqlite::Error => v1::sqlite::Error,
    units [NoSuchDatabase AccessDenied InvalidConnection DatabaseFull]
    Source::Io(message) => Self::Io(message),
);

impl v1::sqlite::Host for Guest {
    async fn open(&mut self, label: String) -> Outcome<u32, v1::sqlite::Error> {
        let opened = sqlite::HostConnection::open(self, label).await?;
        Ok(opened
            .map(|connection| connection.rep())
            .map_err(Into::into))
    }

    async fn execute(
        &mut self,
        handle: u32,
        sql: String,
        parameters: Vec<v1::sqlite::Value>,
    ) -> Outcome<v1::sqlite::QueryResult, v1::sqlite::Error> {
        let Some(connection) = resource::<Sqlite>(self, handle) else {
            return Ok(Err(v1::sqlite::Error::InvalidConnection));
        };
        let result =
            sqlite::HostConnection::execute(self, connection, sql, convert_all(parameters));
        let row = |row: sqlite::RowResult| v1::sqlite::RowResult {
            values: convert_all(row.values),
        };
        let convert = |result: sqlite::QueryResult| v1::sqlite::QueryResult {
            columns: result.columns,
            rows: result.rows.into_iter().map(row).collect(),
        };
        Ok(result.await?.map(convert).map_err(Into::into))
    }

    async fn close(&mut self, handle: u32) -> wasmtime::Result<()> {
        close::<Sqlite>(self, handle)
    }
}
