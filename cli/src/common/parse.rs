//! Parsers of flag values that several commands share.

use std::time::Duration;

/// `90s`, `15m`, `1h`, `7d`
pub(crate) fn duration(text: &str) -> Result<Duration, String> {
    let wrong =
        || format!("invalid duration {text:?}: expected a number and s, m, h or d, as in 1h");
    let (number, seconds) = [("s", 1), ("m", 60), ("h", 3600), ("d", 86_400)]
        .into_iter()
        .find_map(|(unit, seconds)| Some((text.strip_suffix(unit)?, seconds)))
        .ok_or_else(wrong)?;
    let number: u64 = number.parse().map_err(|_| wrong())?;
    match number.checked_mul(seconds) {
        Some(seconds) if seconds > 0 => Ok(Duration::from_secs(seconds)),
        _ => Err(wrong()),
    }
}
