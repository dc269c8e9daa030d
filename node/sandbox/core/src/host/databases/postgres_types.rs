//! Conversions for the types of `spin:postgres` 3 and 4.

use super::bindings::convert_enum;
use super::bindings::spin::postgres3_0_0::postgres as v3;
use super::bindings::spin::postgres4_2_0::postgres::{self as v4, RangeBoundKind};
use super::sql_types::{QueryFailure, convert_common, convert_row_set, convert_values};
use euston_databases::{Column, DataType, Error, Range, Rows, Value};

convert_common!(v3);
convert_row_set!(v3);
convert_values!(v3, [Date Time Datetime], parameters [Timestamp]);

convert_common!(v4);
convert_row_set!(v4);

convert_enum!(v4::ParameterValue => Value,
    values [
        Boolean Int8 Int16 Int32 Int64 Floating32 Floating64 Str Binary Date Time Datetime Timestamp
        Uuid Jsonb Decimal ArrayInt32 ArrayInt64 ArrayDecimal ArrayStr
    ]
    Source::RangeInt32(range) => Self::RangeInt32(lift_range(range)),
    Source::RangeInt64(range) => Self::RangeInt64(lift_range(range)),
    Source::RangeDecimal(range) => Self::RangeDecimal(lift_range(range)),
    Source::Interval(v4::Interval { micros, days, months }) => Self::Interval { micros, days, months },
    Source::DbNull => Self::Null,
);

convert_enum!(Value => v4::DbValue,
    values [
        Boolean Int8 Int16 Int32 Int64 Floating32 Floating64 Str Binary Date Time Datetime Timestamp
        Uuid Jsonb Decimal ArrayInt32 ArrayInt64 ArrayDecimal ArrayStr Unsupported
    ]
    Source::RangeInt32(range) => Self::RangeInt32(lower_range(range)),
    Source::RangeInt64(range) => Self::RangeInt64(lower_range(range)),
    Source::RangeDecimal(range) => Self::RangeDecimal(lower_range(range)),
    Source::Interval { micros, days, months } => Self::Interval(v4::Interval { micros, days, months }),
    Source::Null => Self::DbNull,
    // Only MySQL returns these.
    Source::Uint8(_) | Source::Uint16(_) | Source::Uint32(_) | Source::Uint64(_) => Self::Unsupported(Vec::new()),
);

convert_enum!(DataType => v4::DbDataType,
    units [
        Boolean Int8 Int16 Int32 Int64 Floating32 Floating64 Str Binary Date Time Datetime Uuid Jsonb Decimal
        RangeInt32 RangeInt64 RangeDecimal ArrayInt32 ArrayInt64 ArrayDecimal ArrayStr Interval
    ]
    Source::Other(name) => Self::Other(name),
    Source::Uint8 | Source::Uint16 | Source::Uint32 | Source::Uint64 => Self::Other("unsigned".into()),
);

type Bound<T> = Option<(T, RangeBoundKind)>;

fn lift_range<T>((lower, upper): (Bound<T>, Bound<T>)) -> Range<T> {
    [lower, upper]
        .map(|bound| bound.map(|(value, kind)| (value, kind == RangeBoundKind::Inclusive)))
}

fn lower_range<T>(range: Range<T>) -> (Bound<T>, Bound<T>) {
    let kind = |inclusive| {
        if inclusive {
            RangeBoundKind::Inclusive
        } else {
            RangeBoundKind::Exclusive
        }
    };
    range
        .map(|bound| bound.map(|(value, inclusive)| (value, kind(inclusive))))
        .into()
}

impl From<QueryFailure> for v4::QueryError {
    fn from(failure: QueryFailure) -> Self {
        match failure.0 {
            Error::Server(error) => Self::DbError(v4::DbError {
                as_text: error.text,
                severity: error.severity,
                code: error.code,
                message: error.message,
                detail: error.detail,
                extras: error.extras,
            }),
            other => Self::Text(other.to_string()),
        }
    }
}
