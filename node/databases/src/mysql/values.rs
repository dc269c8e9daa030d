//! Conversions between MySQL's values and [`Value`].

use super::packets::parse;
use crate::{Column, DataType, Error, Value};
use mysql_common::Value as Native;
use mysql_common::constants::{ColumnFlags, ColumnType};
use mysql_common::packets::Column as NativeColumn;
use mysql_common::proto::{Binary, Text};
use mysql_common::row::RowDeserializer;
use mysql_common::value::ServerSide;
use mysql_common::value::convert::{FromValueError, from_value_opt};
use std::sync::Arc;

#[derive(Clone, Copy)]
pub(super) enum RowFormat {
    Text,
    /// Of prepared statements.
    Binary,
}

pub(super) fn encode(value: Value) -> Result<Native, Error> {
    Ok(match value {
        Value::Null => Native::NULL,
        Value::Boolean(value) => value.into(),
        Value::Int8(number) => number.into(),
        Value::Int16(number) => number.into(),
        Value::Int32(number) => number.into(),
        Value::Int64(number) => number.into(),
        Value::Uint8(number) => number.into(),
        Value::Uint16(number) => number.into(),
        Value::Uint32(number) => number.into(),
        Value::Uint64(number) => number.into(),
        Value::Floating32(number) => number.into(),
        Value::Floating64(number) => number.into(),
        Value::Str(text) => text.into(),
        Value::Binary(bytes) => bytes.into(),
        _ => {
            return Err(Error::Parameter(
                "MySQL parameters must be booleans, numbers, text or bytes".into(),
            ));
        }
    })
}

pub(super) fn column(column: &NativeColumn) -> Result<Column, Error> {
    use ColumnType::*;
    let by_flag = |flag, set, unset| {
        if column.flags().contains(flag) {
            set
        } else {
            unset
        }
    };
    let integer = |unsigned, signed| by_flag(ColumnFlags::UNSIGNED_FLAG, unsigned, signed);
    let data_type = match column.column_type() {
        MYSQL_TYPE_TINY => integer(DataType::Uint8, DataType::Int8),
        MYSQL_TYPE_SHORT | MYSQL_TYPE_YEAR => integer(DataType::Uint16, DataType::Int16),
        MYSQL_TYPE_INT24 | MYSQL_TYPE_LONG => integer(DataType::Uint32, DataType::Int32),
        MYSQL_TYPE_LONGLONG => integer(DataType::Uint64, DataType::Int64),
        MYSQL_TYPE_FLOAT => DataType::Floating32,
        MYSQL_TYPE_DOUBLE => DataType::Floating64,
        MYSQL_TYPE_STRING
        | MYSQL_TYPE_VAR_STRING
        | MYSQL_TYPE_VARCHAR
        | MYSQL_TYPE_TINY_BLOB
        | MYSQL_TYPE_BLOB => by_flag(ColumnFlags::BINARY_FLAG, DataType::Binary, DataType::Str),
        // The first two are also the types of long text expressions, which Spin returns as bytes.
        MYSQL_TYPE_MEDIUM_BLOB
        | MYSQL_TYPE_LONG_BLOB
        | MYSQL_TYPE_BIT
        | MYSQL_TYPE_GEOMETRY
        | MYSQL_TYPE_VECTOR => DataType::Binary,
        MYSQL_TYPE_DECIMAL
        | MYSQL_TYPE_NEWDECIMAL
        | MYSQL_TYPE_JSON
        | MYSQL_TYPE_ENUM
        | MYSQL_TYPE_SET
        | MYSQL_TYPE_DATE
        | MYSQL_TYPE_TIME
        | MYSQL_TYPE_DATETIME
        | MYSQL_TYPE_TIMESTAMP => DataType::Str,
        MYSQL_TYPE_NULL => DataType::Other("null".into()),
        // The rest are internal to the server, and the library panics on their values.
        other => return Err(Error::protocol(format_args!("column type {other:?}"))),
    };
    Ok(Column {
        name: column.name_str().into_owned(),
        data_type,
    })
}

pub(super) fn decode_row(
    packet: &[u8],
    format: RowFormat,
    native: &Arc<[NativeColumn]>,
    columns: &[Column],
) -> Result<Vec<Value>, Error> {
    let row = match format {
        RowFormat::Text => parse::<RowDeserializer<(), Text>>(packet, native.clone())?.into_inner(),
        RowFormat::Binary => {
            parse::<RowDeserializer<ServerSide, Binary>>(packet, native.clone())?.into_inner()
        }
    };
    let values = row
        .unwrap_raw()
        .into_iter()
        .flatten()
        .zip(native.iter().zip(columns));
    values
        .map(|(value, (native, column))| {
            decode(value, native.column_type(), &column.data_type).map_err(Error::protocol)
        })
        .collect()
}

fn decode(
    value: Native,
    native: ColumnType,
    data_type: &DataType,
) -> Result<Value, FromValueError> {
    Ok(match (value, data_type) {
        (Native::NULL, _) => Value::Null,
        (Native::Date(year, month, day, hour, minute, second, micros), _) => {
            let date = format!("{year:04}-{month:02}-{day:02}");
            Value::Str(match native {
                ColumnType::MYSQL_TYPE_DATE => date,
                _ => format!("{date} {}", time(hour.into(), minute, second, micros)),
            })
        }
        (Native::Time(negative, days, hours, minute, second, micros), _) => {
            let time = time(
                u64::from(days) * 24 + u64::from(hours),
                minute,
                second,
                micros,
            );
            Value::Str(if negative { format!("-{time}") } else { time })
        }
        // Text is not UTF-8 if the caller has changed the connection's character set.
        (Native::Bytes(bytes), DataType::Str) => String::from_utf8(bytes)
            .map_or_else(|error| Value::Binary(error.into_bytes()), Value::Str),
        (value, DataType::Int8) => Value::Int8(from_value_opt(value)?),
        (value, DataType::Int16) => Value::Int16(from_value_opt(value)?),
        (value, DataType::Int32) => Value::Int32(from_value_opt(value)?),
        (value, DataType::Int64) => Value::Int64(from_value_opt(value)?),
        (value, DataType::Uint8) => Value::Uint8(from_value_opt(value)?),
        (value, DataType::Uint16) => Value::Uint16(from_value_opt(value)?),
        (value, DataType::Uint32) => Value::Uint32(from_value_opt(value)?),
        (value, DataType::Uint64) => Value::Uint64(from_value_opt(value)?),
        (value, DataType::Floating32) => Value::Floating32(from_value_opt(value)?),
        (value, DataType::Floating64) => Value::Floating64(from_value_opt(value)?),
        (value, _) => Value::Binary(from_value_opt(value)?),
    })
}

fn time(hours: u64, minute: u8, second: u8, micros: u32) -> String {
    match micros {
        0 => format!("{hours:02}:{minute:02}:{second:02}"),
        _ => format!("{hours:02}:{minute:02}:{second:02}.{micros:06}"),
    }
}
