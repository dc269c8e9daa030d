//! Parameters and results of SQL statements.

use crate::Charge;

/// The lower and upper bound, each with whether it is inclusive. `None` is unbounded.
pub type Range<T> = [Option<(T, bool)>; 2];

/// A parameter or result value of PostgreSQL or MySQL.
#[derive(Debug, Clone, PartialEq)]
#[allow(missing_docs)] // the variants are named after their types
pub enum Value {
    Null,
    Boolean(bool),
    Int8(i8),
    Int16(i16),
    Int32(i32),
    Int64(i64),
    Uint8(u8),
    Uint16(u16),
    Uint32(u32),
    Uint64(u64),
    Floating32(f32),
    Floating64(f64),
    Str(String),
    Binary(Vec<u8>),
    /// Year, month, day. Year 0 is 1 BC.
    Date((i32, u8, u8)),
    /// Hour, minute, second, nanosecond.
    Time((u8, u8, u8, u32)),
    /// The fields of a date and of a time, in UTC.
    Datetime((i32, u8, u8, u8, u8, u8, u32)),
    /// Seconds since the Unix epoch.
    Timestamp(i64),
    Uuid(String),
    Jsonb(Vec<u8>),
    Decimal(String),
    RangeInt32(Range<i32>),
    RangeInt64(Range<i64>),
    RangeDecimal(Range<String>),
    ArrayInt32(Vec<Option<i32>>),
    ArrayInt64(Vec<Option<i64>>),
    ArrayDecimal(Vec<Option<String>>),
    ArrayStr(Vec<Option<String>>),
    Interval {
        micros: i64,
        days: i32,
        months: i32,
    },
    /// A value of any other type, in the server's binary format.
    Unsupported(Vec<u8>),
}

impl Value {
    /// Approximate host memory in bytes.
    pub(crate) fn size(&self) -> usize {
        let heap = match self {
            Self::Str(text) | Self::Uuid(text) | Self::Decimal(text) => text.len(),
            Self::Binary(bytes) | Self::Jsonb(bytes) | Self::Unsupported(bytes) => bytes.len(),
            Self::RangeDecimal(bounds) => bounds.iter().flatten().map(|bound| bound.0.len()).sum(),
            Self::ArrayInt32(items) => size_of_val(&items[..]),
            Self::ArrayInt64(items) => size_of_val(&items[..]),
            Self::ArrayDecimal(items) | Self::ArrayStr(items) => {
                size_of_val(&items[..]) + items.iter().flatten().map(String::len).sum::<usize>()
            }
            _ => 0,
        };
        size_of::<Self>() + heap
    }
}

/// Approximate host memory of a row or parameter list.
pub(crate) fn row_size(values: &[Value]) -> usize {
    size_of::<Vec<Value>>() + values.iter().map(Value::size).sum::<usize>()
}

/// The [`Value`] variant that a column holds.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(missing_docs)] // see `Value`
pub enum DataType {
    Boolean,
    Int8,
    Int16,
    Int32,
    Int64,
    Uint8,
    Uint16,
    Uint32,
    Uint64,
    Floating32,
    Floating64,
    Str,
    Binary,
    Date,
    Time,
    Datetime,
    Uuid,
    Jsonb,
    Decimal,
    RangeInt32,
    RangeInt64,
    RangeDecimal,
    ArrayInt32,
    ArrayInt64,
    ArrayDecimal,
    ArrayStr,
    Interval,
    /// Any other type, with the server's name for it.
    Other(String),
}

/// A column of a result.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Column {
    /// Its name or alias.
    pub name: String,
    /// The type of its values.
    pub data_type: DataType,
}

/// The result of a statement.
pub struct Rows<C = Column, V = Value> {
    /// The columns, also if there are no rows.
    pub columns: Vec<C>,
    /// One value per column in each row.
    pub rows: Vec<Vec<V>>,
    /// The memory of the rows. Keep it for as long as they are held.
    pub charge: Charge,
}

impl<C, V> Rows<C, V> {
    pub(crate) fn new(charge: Charge) -> Self {
        Self {
            columns: Vec::new(),
            rows: Vec::new(),
            charge,
        }
    }
}
