//! Statement parameters. They are bound, never spliced into SQL. Most are sent in text format, so that the
//! server converts them to the parameter's type and checks their range.

use crate::{Error, Range, Value};
use bytes::BytesMut;
use jiff::civil::{Date, Time};
use std::fmt::Display;
use tokio_postgres::types::{Format, IsNull, Kind, ToSql, Type, to_sql_checked};

#[derive(Debug)]
pub(super) struct Parameter(Format, Option<Vec<u8>>);

impl ToSql for Parameter {
    fn to_sql(
        &self,
        _: &Type,
        out: &mut BytesMut,
    ) -> Result<IsNull, Box<dyn std::error::Error + Send + Sync>> {
        let Some(bytes) = &self.1 else {
            return Ok(IsNull::Yes);
        };
        out.extend_from_slice(bytes);
        Ok(IsNull::No)
    }

    fn accepts(_: &Type) -> bool {
        true
    }

    fn encode_format(&self, _: &Type) -> Format {
        self.0
    }

    to_sql_checked!();
}

pub(super) fn encode(value: Value, mut to: &Type) -> Result<Parameter, Error> {
    while let Kind::Domain(base) = to.kind() {
        to = base;
    }
    let binary = |bytes| Ok(Parameter(Format::Binary, Some(bytes)));
    let text = match value {
        Value::Null => return Ok(Parameter(Format::Binary, None)),
        Value::Binary(bytes) if *to == Type::BYTEA => return binary(bytes),
        Value::Str(text) if *to == Type::BYTEA => return binary(text.into_bytes()),
        Value::Int8(byte) if *to == Type::CHAR => return binary(byte.to_be_bytes().into()),
        Value::Interval {
            micros,
            days,
            months,
        } if *to == Type::INTERVAL => {
            return binary(
                [
                    &micros.to_be_bytes()[..],
                    &days.to_be_bytes(),
                    &months.to_be_bytes(),
                ]
                .concat(),
            );
        }
        Value::Binary(_) | Value::Interval { .. } | Value::Unsupported(_) => {
            return Err(invalid(format_args!(
                "a binary or interval value cannot be converted to {to}"
            )));
        }
        Value::Boolean(value) => value.to_string(),
        Value::Int8(number) => number.to_string(),
        Value::Int16(number) => number.to_string(),
        Value::Int32(number) => number.to_string(),
        Value::Int64(number) => number.to_string(),
        Value::Uint8(number) => number.to_string(),
        Value::Uint16(number) => number.to_string(),
        Value::Uint32(number) => number.to_string(),
        Value::Uint64(number) => number.to_string(),
        Value::Floating32(number) => number.to_string(),
        Value::Floating64(number) => number.to_string(),
        Value::Str(text) | Value::Decimal(text) => text,
        Value::Jsonb(json) => String::from_utf8(json).map_err(invalid)?,
        Value::Uuid(text) => uuid::Uuid::try_parse(&text).map_err(invalid)?.to_string(),
        Value::Date(fields) => date_text(date(fields)?, None),
        Value::Time(fields) => format!("{:.6}", time(fields)?),
        Value::Datetime((year, month, day, hour, minute, second, nanos)) => date_text(
            date((year, month, day))?,
            Some(time((hour, minute, second, nanos))?),
        ),
        Value::Timestamp(seconds) => {
            let utc = jiff::tz::Offset::UTC
                .to_datetime(jiff::Timestamp::from_second(seconds).map_err(invalid)?);
            date_text(utc.date(), Some(utc.time()))
        }
        Value::RangeInt32(bounds) => range(&bounds),
        Value::RangeInt64(bounds) => range(&bounds),
        Value::RangeDecimal(bounds) => range(&bounds),
        Value::ArrayInt32(items) => array(&items),
        Value::ArrayInt64(items) => array(&items),
        Value::ArrayDecimal(items) | Value::ArrayStr(items) => array(&items),
    };
    Ok(Parameter(Format::Text, Some(text.into_bytes())))
}

fn invalid(cause: impl Display) -> Error {
    Error::Parameter(format!("invalid parameter: {cause}"))
}

// Fields that turn negative in these casts are out of range either way.
fn date((year, month, day): (i32, u8, u8)) -> Result<Date, Error> {
    Date::new(
        year.try_into().map_err(invalid)?,
        month.cast_signed(),
        day.cast_signed(),
    )
    .map_err(invalid)
}

fn time((hour, minute, second, nanos): (u8, u8, u8, u32)) -> Result<Time, Error> {
    Time::new(
        hour.cast_signed(),
        minute.cast_signed(),
        second.cast_signed(),
        nanos.cast_signed(),
    )
    .map_err(invalid)
}

fn date_text(date: Date, time: Option<Time>) -> String {
    let (year, era) = match date.year() {
        year @ 1.. => (year, ""),
        year => (1 - year, " BC"),
    };
    let time = time
        .map(|time| format!(" {time:.6}+00"))
        .unwrap_or_default();
    format!("{year:04}-{:02}-{:02}{time}{era}", date.month(), date.day())
}

/// An array element or range bound.
fn quote(value: &impl Display) -> String {
    format!(
        "\"{}\"",
        value.to_string().replace('\\', "\\\\").replace('"', "\\\"")
    )
}

fn range<T: Display>([lower, upper]: &Range<T>) -> String {
    let open = if matches!(lower, Some((_, true))) {
        '['
    } else {
        '('
    };
    let close = if matches!(upper, Some((_, true))) {
        ']'
    } else {
        ')'
    };
    let [lower, upper] = [lower, upper].map(|bound| {
        bound
            .as_ref()
            .map(|bound| quote(&bound.0))
            .unwrap_or_default()
    });
    format!("{open}{lower},{upper}{close}")
}

fn array<T: Display>(items: &[Option<T>]) -> String {
    let mut text = String::from("{");
    for (at, item) in items.iter().enumerate() {
        if at > 0 {
            text.push(',');
        }
        text += item.as_ref().map(quote).as_deref().unwrap_or("NULL");
    }
    text + "}"
}
