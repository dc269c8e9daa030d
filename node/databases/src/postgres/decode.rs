//! Result values, from PostgreSQL's binary format.

use crate::{Charge, Column, DataType, Error, Range, Value};
use bytes::Buf;
use jiff::SignedDuration;
use jiff::civil::{DateTime, datetime};
use postgres_protocol::types::{self as wire, RangeBound};
use std::fmt::Write;
use tokio_postgres::fallible_iterator::FallibleIterator;
use tokio_postgres::types::{FromSql, Type};

type Decoded<T> = Result<T, Box<dyn std::error::Error + Send + Sync>>;

const EPOCH: DateTime = datetime(2000, 1, 1, 0, 0, 0, 0);

/// An undecoded value of any type.
pub(super) struct Raw<'a>(pub(super) &'a [u8]);

impl<'a> FromSql<'a> for Raw<'a> {
    fn from_sql(_: &Type, raw: &'a [u8]) -> Decoded<Self> {
        Ok(Self(raw))
    }

    fn accepts(_: &Type) -> bool {
        true
    }
}

pub(crate) const TYPES: &[(DataType, &[Type])] = &[
    (DataType::Boolean, &[Type::BOOL]),
    (DataType::Int16, &[Type::INT2]),
    (DataType::Int32, &[Type::INT4]),
    (DataType::Int64, &[Type::INT8]),
    (DataType::Floating32, &[Type::FLOAT4]),
    (DataType::Floating64, &[Type::FLOAT8]),
    (DataType::Str, &[Type::TEXT, Type::VARCHAR, Type::BPCHAR]),
    (DataType::Binary, &[Type::BYTEA]),
    (DataType::Date, &[Type::DATE]),
    (DataType::Time, &[Type::TIME]),
    (DataType::Datetime, &[Type::TIMESTAMP, Type::TIMESTAMPTZ]),
    (DataType::Uuid, &[Type::UUID]),
    (DataType::Jsonb, &[Type::JSONB]),
    (DataType::Decimal, &[Type::NUMERIC]),
    (DataType::RangeInt32, &[Type::INT4_RANGE]),
    (DataType::RangeInt64, &[Type::INT8_RANGE]),
    (DataType::RangeDecimal, &[Type::NUM_RANGE]),
    (DataType::ArrayInt32, &[Type::INT4_ARRAY]),
    (DataType::ArrayInt64, &[Type::INT8_ARRAY]),
    (DataType::ArrayDecimal, &[Type::NUMERIC_ARRAY]),
    (
        DataType::ArrayStr,
        &[Type::TEXT_ARRAY, Type::VARCHAR_ARRAY, Type::BPCHAR_ARRAY],
    ),
    (DataType::Interval, &[Type::INTERVAL]),
];

pub(super) fn data_type(of: &Type) -> DataType {
    match TYPES.iter().find(|(_, types)| types.contains(of)) {
        Some((data_type, _)) => data_type.clone(),
        None => DataType::Other(of.name().to_owned()),
    }
}

/// Decodes a value and adds its size to `charge`.
pub(crate) fn decode(
    column: &Column,
    raw: Option<&[u8]>,
    charge: &mut Charge,
) -> Result<Value, Error> {
    let before = charge.bytes();
    let decoded = raw.map_or(Ok(Value::Null), |raw| value(&column.data_type, raw, charge));
    let value = decoded.map_err(|error| match error.downcast::<Error>() {
        Ok(exceeded) => *exceeded,
        Err(error) => {
            Error::Conversion(format!("cannot convert column {:?}: {error}", column.name))
        }
    })?;
    charge.grow(value.size().saturating_sub(charge.bytes() - before))?;
    Ok(value)
}

fn value(data_type: &DataType, mut raw: &[u8], charge: &mut Charge) -> Decoded<Value> {
    Ok(match data_type {
        DataType::Boolean => Value::Boolean(wire::bool_from_sql(raw)?),
        DataType::Int16 => Value::Int16(wire::int2_from_sql(raw)?),
        DataType::Int32 => Value::Int32(wire::int4_from_sql(raw)?),
        DataType::Int64 => Value::Int64(wire::int8_from_sql(raw)?),
        DataType::Floating32 => Value::Floating32(wire::float4_from_sql(raw)?),
        DataType::Floating64 => Value::Floating64(wire::float8_from_sql(raw)?),
        DataType::Str => Value::Str(text(raw)?),
        DataType::Binary => Value::Binary(raw.to_vec()),
        DataType::Date => {
            let days = i64::from(wire::date_from_sql(raw)?);
            let (year, month, day, ..) = fields(SignedDuration::from_hours(days * 24))?;
            Value::Date((year, month, day))
        }
        DataType::Time => match fields(SignedDuration::from_micros(wire::time_from_sql(raw)?))? {
            (2000, 1, 1, hour, minute, second, nanos) => Value::Time((hour, minute, second, nanos)),
            _ => return Err("the time is not before 24:00".into()),
        },
        DataType::Datetime => Value::Datetime(fields(SignedDuration::from_micros(
            wire::timestamp_from_sql(raw)?,
        ))?),
        DataType::Uuid => Value::Uuid(uuid::Uuid::from_slice(raw)?.to_string()),
        DataType::Jsonb => Value::Jsonb(
            raw.strip_prefix(&[1])
                .ok_or("unknown jsonb version")?
                .to_vec(),
        ),
        DataType::Decimal => Value::Decimal(numeric(raw)?),
        DataType::RangeInt32 => Value::RangeInt32(range(raw, wire::int4_from_sql, 0)?),
        DataType::RangeInt64 => Value::RangeInt64(range(raw, wire::int8_from_sql, 0)?),
        DataType::RangeDecimal => Value::RangeDecimal(range(raw, numeric, "0".into())?),
        DataType::ArrayInt32 => Value::ArrayInt32(array(raw, wire::int4_from_sql, |_| 0, charge)?),
        DataType::ArrayInt64 => Value::ArrayInt64(array(raw, wire::int8_from_sql, |_| 0, charge)?),
        DataType::ArrayDecimal => Value::ArrayDecimal(array(raw, numeric, String::len, charge)?),
        DataType::ArrayStr => Value::ArrayStr(array(raw, text, String::len, charge)?),
        DataType::Interval => Value::Interval {
            micros: raw.try_get_i64()?,
            days: raw.try_get_i32()?,
            months: raw.try_get_i32()?,
        },
        _ => Value::Unsupported(raw.to_vec()),
    })
}

fn text(raw: &[u8]) -> Decoded<String> {
    wire::text_from_sql(raw).map(str::to_owned)
}

fn fields(since_epoch: SignedDuration) -> Decoded<(i32, u8, u8, u8, u8, u8, u32)> {
    let at = EPOCH
        .checked_add(since_epoch)
        .map_err(|_| "the year is not between -9999 and 9999")?;
    let [month, day, hour, minute, second] =
        [at.month(), at.day(), at.hour(), at.minute(), at.second()].map(i8::cast_unsigned);
    Ok((
        at.year().into(),
        month,
        day,
        hour,
        minute,
        second,
        at.subsec_nanosecond().cast_unsigned(),
    ))
}

/// A header, then digits in base 10,000; the first digit has the exponent `weight`.
fn numeric(mut raw: &[u8]) -> Decoded<String> {
    let count = raw.try_get_u16()?;
    let weight = i32::from(raw.try_get_i16()?);
    let mut text = String::from(match raw.try_get_u16()? {
        0x0000 => "",
        0x4000 => "-",
        0xC000 => return Ok("NaN".into()),
        0xD000 => return Ok("Infinity".into()),
        0xF000 => return Ok("-Infinity".into()),
        _ => return Err("invalid numeric sign".into()),
    });
    let scale = raw.try_get_u16()?;
    let digits = (0..count)
        .map(|_| raw.try_get_u16())
        .collect::<Result<Vec<_>, _>>()?;
    let digit = |exponent: i32| {
        *usize::try_from(weight - exponent)
            .ok()
            .and_then(|at| digits.get(at))
            .unwrap_or(&0)
    };
    write!(text, "{}", digit(weight.max(0)))?;
    for exponent in (0..weight).rev() {
        write!(text, "{:04}", digit(exponent))?;
    }
    if scale > 0 {
        text.push('.');
        let end = text.len() + usize::from(scale);
        for place in 1..=i32::from(scale.div_ceil(4)) {
            write!(text, "{:04}", digit(-place))?;
        }
        text.truncate(end);
    }
    Ok(text)
}

/// The empty range is returned as `[zero, zero)`.
fn range<T: Clone>(raw: &[u8], element: fn(&[u8]) -> Decoded<T>, zero: T) -> Decoded<Range<T>> {
    let bound = |bound| -> Decoded<_> {
        Ok(match bound {
            RangeBound::Inclusive(Some(raw)) => Some((element(raw)?, true)),
            RangeBound::Exclusive(Some(raw)) => Some((element(raw)?, false)),
            _ => None,
        })
    };
    Ok(match wire::range_from_sql(raw)? {
        wire::Range::Empty => [Some((zero.clone(), true)), Some((zero, false))],
        wire::Range::Nonempty(lower, upper) => [bound(lower)?, bound(upper)?],
    })
}

/// Charges each element as it is decoded: ten bytes of a numeric can expand to 130,000 digits.
fn array<T>(
    raw: &[u8],
    element: fn(&[u8]) -> Decoded<T>,
    heap_size: fn(&T) -> usize,
    charge: &mut Charge,
) -> Decoded<Vec<Option<T>>> {
    let array = wire::array_from_sql(raw)?;
    if array.dimensions().count()? > 1 {
        return Err("multidimensional arrays are not supported".into());
    }
    let (mut values, mut items) = (array.values(), Vec::new());
    while let Some(raw) = values.next()? {
        let item = raw.map(element).transpose()?;
        charge.grow(size_of_val(&item) + item.as_ref().map_or(0, heap_size))?;
        items.push(item);
    }
    Ok(items)
}
