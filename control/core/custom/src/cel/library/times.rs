//! Times and durations.

use jiff::{SignedDuration, Timestamp, Zoned, tz::TimeZone};

use super::{Error, Result, Value};

/// Calls a function of this module. `None` if there is no such function.
pub(super) fn function(name: &str, args: &[Value]) -> Option<Result<Value>> {
    use Value::{Duration, Timestamp as Time};
    let range = |value: Option<Value>| value.ok_or_else(|| Error::failed("timestamp overflow"));
    // As in Go, a duration is a 64-bit number of nanoseconds.
    let duration = |value: Option<SignedDuration>| {
        let value = value.filter(|value| i64::try_from(value.as_nanos()).is_ok());
        value
            .map(Duration)
            .ok_or_else(|| Error::failed("integer overflow"))
    };
    Some(match (name, args) {
        ("timestamp", [Value::String(text)]) => parse_timestamp(text)
            .map(Time)
            .ok_or_else(|| Error::failed(format!("invalid timestamp {text:?}"))),
        ("timestamp", [Value::Int(seconds)]) => {
            range(Timestamp::from_second(*seconds).ok().map(Time))
        }
        ("timestamp", [time @ Time(_)]) => Ok(time.clone()),
        ("duration", [Value::String(text)]) => parse_duration(text)
            .map(Duration)
            .ok_or_else(|| Error::failed(format!("invalid duration {text:?}"))),
        ("duration", [duration @ Duration(_)]) => Ok(duration.clone()),
        ("+", [Time(time), Duration(d)] | [Duration(d), Time(time)]) => {
            range(time.checked_add(*d).ok().map(Time))
        }
        ("-", [Time(time), Duration(d)]) => range(time.checked_sub(*d).ok().map(Time)),
        ("-", [Time(a), Time(b)]) => duration(Some(a.duration_since(*b))),
        ("+", [Duration(a), Duration(b)]) => duration(a.checked_add(*b)),
        ("-", [Duration(a), Duration(b)]) => duration(a.checked_sub(*b)),
        ("neg", [Duration(d)]) => duration(d.checked_neg()),
        _ => return None,
    })
}

/// Calls a method of this module. `None` if there is no such method.
pub(super) fn method(name: &str, target: &Value, args: &[Value]) -> Option<Result<Value>> {
    match target {
        Value::Timestamp(time) => {
            let zone = match args {
                [] => TimeZone::UTC,
                [Value::String(zone)] => match zone_named(zone) {
                    Some(zone) => zone,
                    None => return Some(Err(Error::failed(format!("unknown time zone {zone}")))),
                },
                _ => return None,
            };
            part_of(name, &time.to_zoned(zone)).map(|n| Ok(Value::Int(n)))
        }
        Value::Duration(duration) if args.is_empty() => {
            let whole = match name {
                "getHours" => duration.as_secs() / 3600,
                "getMinutes" => duration.as_secs() / 60,
                "getSeconds" => duration.as_secs(),
                "getMilliseconds" => i64::try_from(duration.as_millis()).ok()?,
                _ => return None,
            };
            Some(Ok(Value::Int(whole)))
        }
        _ => None,
    }
}

fn part_of(name: &str, time: &Zoned) -> Option<i64> {
    Some(match name {
        "getFullYear" => time.year().into(),
        "getMonth" => i64::from(time.month()) - 1,
        "getDate" => time.day().into(),
        "getDayOfMonth" => i64::from(time.day()) - 1,
        "getDayOfWeek" => time.weekday().to_sunday_zero_offset().into(),
        "getDayOfYear" => i64::from(time.day_of_year()) - 1,
        "getHours" => time.hour().into(),
        "getMinutes" => time.minute().into(),
        "getSeconds" => time.second().into(),
        "getMilliseconds" => time.millisecond().into(),
        _ => return None,
    })
}

/// `UTC`, a name, or an offset such as `-08:00`.
fn zone_named(name: &str) -> Option<TimeZone> {
    let offset = name.strip_prefix(['+', '-']).unwrap_or(name);
    if let Some((hours, minutes)) = offset.split_once(':') {
        let (hours, minutes) = (hours.parse::<u8>().ok()?, minutes.parse::<u8>().ok()?);
        let seconds = i32::from(hours) * 3600 + i32::from(minutes) * 60;
        let seconds = if name.starts_with('-') {
            -seconds
        } else {
            seconds
        };
        let offset = jiff::tz::Offset::from_seconds(seconds).ok()?;
        return Some(TimeZone::fixed(offset));
    }
    TimeZone::get(name).ok()
}

/// Go's durations: `1h30m`, `-1.5s`.
pub(in crate::cel) fn parse_duration(text: &str) -> Option<SignedDuration> {
    let nanos = euston_api::duration::parse(text).ok()?;
    Some(SignedDuration::from_nanos(nanos))
}

/// RFC 3339, without the variants of ISO 8601 that jiff also accepts.
pub(in crate::cel) fn parse_timestamp(text: &str) -> Option<Timestamp> {
    let bytes = text.as_bytes();
    let time = crate::schema::parse_date_time(text)?;
    let has_zone = text.ends_with('Z') || bytes[bytes.len() - 3] == b':';
    (bytes[10] == b'T' && bytes[16] == b':' && has_zone).then_some(time)
}
