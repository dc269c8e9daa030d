//! Durations in the syntax of Go's `time.ParseDuration`, such as `1h30m` or `-1.5s`.

/// Digits of a fraction that are read. Further ones are below a nanosecond in every unit.
const FRACTION_DIGITS_MAX: usize = 18;

/// Parses a duration into nanoseconds.
///
/// # Errors
/// Go's message, if the text is malformed or the value does not fit into 64 bits.
pub fn parse(text: &str) -> Result<i64, String> {
    let invalid = || format!("time: invalid duration {text:?}");
    let (sign, mut rest) = match text.strip_prefix('-') {
        Some(rest) => (-1, rest),
        None => (1, text.strip_prefix('+').unwrap_or(text)),
    };
    if rest == "0" {
        return Ok(0);
    }
    let mut nanos = 0;
    loop {
        let (whole, tail) = split_while(rest, |c| c.is_ascii_digit());
        let (fraction, tail) = match tail.strip_prefix('.') {
            Some(tail) => split_while(tail, |c| c.is_ascii_digit()),
            None => ("", tail),
        };
        if whole.is_empty() && fraction.is_empty() {
            return Err(invalid());
        }
        let (unit, tail) = split_while(tail, |c| !c.is_ascii_digit() && c != '.');
        let scale: i128 = match unit {
            "" => return Err(format!("time: missing unit in duration {text:?}")),
            "ns" => 1,
            "us" | "\u{b5}s" | "\u{3bc}s" => 1_000,
            "ms" => 1_000_000,
            "s" => 1_000_000_000,
            "m" => 60_000_000_000,
            "h" => 3_600_000_000_000,
            _ => return Err(format!("time: unknown unit {unit:?} in duration {text:?}")),
        };
        let fraction = &fraction[..fraction.len().min(FRACTION_DIGITS_MAX)];
        let divisor: i128 = fraction.bytes().fold(1, |power, _| power * 10);
        let whole = number(whole).ok_or_else(invalid)?;
        let fraction = number(fraction).ok_or_else(invalid)?;
        // Both numbers fit into 64 bits and the scale into 42, so this cannot overflow.
        let term = whole * scale + fraction * scale / divisor;
        nanos = i64::try_from(i128::from(nanos) + sign * term).map_err(|_| invalid())?;
        rest = tail;
        if rest.is_empty() {
            return Ok(nanos);
        }
    }
}

fn split_while(text: &str, accept: fn(char) -> bool) -> (&str, &str) {
    text.split_at(text.find(|c| !accept(c)).unwrap_or(text.len()))
}

fn number(digits: &str) -> Option<i128> {
    match digits {
        "" => Some(0),
        _ => digits.parse::<u64>().ok().map(i128::from),
    }
}

#[cfg(test)]
mod tests {
    use rand_xoshiro::SplitMix64;
    use rand_xoshiro::rand_core::{RngCore, SeedableRng};

    use super::*;

    #[test]
    fn values_are_exact_up_to_the_64_bit_bounds() {
        for (text, nanos) in [
            ("0", 0),
            ("-0", 0),
            ("+5s", 5_000_000_000),
            ("-1.5s", -1_500_000_000),
            (".5ms", 500_000),
            ("2.us", 2_000),
            ("1\u{b5}s1\u{3bc}s", 2_000),
            ("1h30m", 5_400_000_000_000),
            ("1.001s", 1_001_000_000),
            ("0.5000000000000000000001h", 1_800_000_000_000),
            ("9223372036854775807ns", i64::MAX),
            ("-9223372036854775808ns", i64::MIN),
        ] {
            assert_eq!(parse(text), Ok(nanos), "{text}");
        }
    }

    #[test]
    fn malformed_texts_get_gos_messages() {
        for (text, message) in [
            ("", "invalid duration"),
            ("-", "invalid duration"),
            (".s", "invalid duration"),
            ("s", "invalid duration"),
            ("9223372036854775808ns", "invalid duration"),
            ("2562047h1h", "invalid duration"),
            ("99999999999999999999999h", "invalid duration"),
            ("3", "missing unit in duration"),
            ("1.2.3s", "missing unit in duration"),
            ("1d", "unknown unit \"d\" in duration"),
            ("1s ", "unknown unit \"s \" in duration"),
        ] {
            assert_eq!(parse(text), Err(format!("time: {message} {text:?}")));
        }
    }

    #[test]
    fn every_value_is_read_back_from_its_hours_minutes_and_seconds() {
        let mut random = SplitMix64::seed_from_u64(1);
        for _ in 0..10_000 {
            let nanos = random.next_u64().cast_signed() >> (random.next_u64() % 64);
            let sign = if nanos < 0 { "-" } else { "" };
            let magnitude = nanos.unsigned_abs();
            let (seconds, fraction) = (magnitude / 1_000_000_000, magnitude % 1_000_000_000);
            let (hours, minutes, seconds) = (seconds / 3600, seconds / 60 % 60, seconds % 60);
            let text = format!("{sign}{hours}h{minutes}m{seconds}.{fraction:09}s");
            assert_eq!(parse(&text), Ok(nanos), "{text}");
        }
    }
}
