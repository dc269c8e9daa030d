//! Conversions for the SQL types of `fermyon:spin` 2 and `spin:mysql` 3, and the parts that
//! `spin:postgres` shares with them.

use super::bindings::convert_enum;
use super::bindings::fermyon::spin::rdbms_types as v2;
use super::bindings::spin::mysql::mysql as v3;
use crate::state::Guest;
use euston_databases::{Column, DataType, Error, Rows, Value};

/// Errors and columns. The interface's `query-failed` payload must convert from [`QueryFailure`].
macro_rules! convert_common {
    ($wit:ident) => {
        impl From<Error> for $wit::Error {
            fn from(error: Error) -> Self {
                match error {
                    Error::Address(_)
                    | Error::Denied(_)
                    | Error::TooManyConnections
                    | Error::Connection(_) => Self::ConnectionFailed(error.to_string()),
                    Error::Parameter(message) => Self::BadParameter(message),
                    Error::Query(_) | Error::Server(_) => {
                        Self::QueryFailed(QueryFailure(error).into())
                    }
                    Error::Conversion(message) => Self::ValueConversionFailed(message),
                    _ => Self::Other(error.to_string()),
                }
            }
        }

        impl From<Column> for $wit::Column {
            fn from(column: Column) -> Self {
                Self {
                    name: column.name,
                    data_type: column.data_type.into(),
                }
            }
        }
    };
}

macro_rules! convert_row_set {
    ($wit:ident) => {
        impl From<Rows> for $wit::RowSet {
            fn from(result: Rows) -> Self {
                use super::bindings::convert_all;
                Self {
                    columns: convert_all(result.columns),
                    rows: result.rows.into_iter().map(convert_all).collect(),
                }
            }
        }
    };
}

/// Values and data types, for an interface that has the basic types and `$extra` ones.
macro_rules! convert_values {
    ($wit:ident, [$($extra:ident)*], parameters [$($parameter:ident)*]) => {
        convert_enum!($wit::ParameterValue => Value,
            values [Boolean Int8 Int16 Int32 Int64 Floating32 Floating64 Str Binary $($extra)* $($parameter)*]
            Source::DbNull => Self::Null,
        );
        convert_enum!(Value => $wit::DbValue,
            values [Boolean Int8 Int16 Int32 Int64 Floating32 Floating64 Str Binary $($extra)*]
            Source::Null => Self::DbNull,
            _ => Self::Unsupported,
        );
        convert_enum!(DataType => $wit::DbDataType,
            units [Boolean Int8 Int16 Int32 Int64 Floating32 Floating64 Str Binary $($extra)*]
            _ => Self::Other,
        );
    };
}

pub(super) use {convert_common, convert_row_set, convert_values};

/// A statement that the database rejected.
pub(super) struct QueryFailure(pub(super) Error);

impl From<QueryFailure> for String {
    fn from(failure: QueryFailure) -> Self {
        failure.0.to_string()
    }
}

impl v2::Host for Guest {}

convert_common!(v2);
convert_row_set!(v2);
convert_values!(v2, [Uint8 Uint16 Uint32 Uint64], parameters []);

convert_common!(v3);
convert_values!(v3, [Uint8 Uint16 Uint32 Uint64], parameters []);
