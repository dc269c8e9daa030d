//! Cron expressions as Spin's cron trigger reads them, on the `croner` crate.

use std::cmp::Ordering;

use croner::errors::CronError;
use croner::parser::{CronParser, Seconds};
use croner::{CivilDate, CivilDateTime, CivilTime, Cron, CronDateTime, Resolution, Weekday};
use jiff::civil::DateTime;
use jiff::tz::Offset;
use jiff::{SignedDuration, Timestamp};

use crate::error::{Context, Result, fail};

const BYTES_MAX: usize = 256;

/// Second, minute, hour, day of the month, month, day of the week and an optional year, in UTC. A day must match both
/// of its fields.
#[derive(Debug, Clone)]
pub struct CronExpression(Cron);

impl CronExpression {
    /// Parses an expression.
    ///
    /// # Errors
    /// If it is malformed.
    pub fn parse(text: &str) -> Result<Self> {
        if text.len() > BYTES_MAX || !text.is_ascii() {
            fail!("cron_expression must be at most {BYTES_MAX} ASCII characters");
        }
        if text.split_whitespace().count() == 5 {
            fail!("cron_expression {text:?} has no field for the second; use \"0 {text}\"");
        }
        let parser = CronParser::builder()
            .seconds(Seconds::Required)
            .dom_and_dow(true)
            // Allows a step after a single value, as in `1/2`.
            .sloppy_ranges(true);
        let cron = parser.build().parse(text);
        cron.map(Self).at(format_args!("cron_expression {text:?}"))
    }

    /// The first match after a Unix time, if there is one.
    pub fn next(&self, after: i64) -> Option<i64> {
        let after = Utc(Offset::UTC.to_datetime(Timestamp::from_second(after).ok()?));
        let next = self.0.find_next_occurrence(&after, false).ok()?;
        Some(Offset::UTC.to_timestamp(next.0).ok()?.as_second())
    }
}

/// The crate's own adapter needs another major version of `jiff`.
#[derive(Clone)]
struct Utc(DateTime);

impl CronDateTime for Utc {
    fn to_civil(&self) -> CivilDateTime {
        let (at, part) = (self.0, |value: i8| u32::from(value.unsigned_abs()));
        CivilDateTime::new(
            CivilDate::from_parts_unchecked(at.year().into(), part(at.month()), part(at.day())),
            CivilTime::from_parts_unchecked(part(at.hour()), part(at.minute()), part(at.second())),
        )
    }

    fn civil_weekday(&self) -> Weekday {
        let days = self.0.weekday().to_sunday_zero_offset();
        Weekday::from_days_from_sunday(days.unsigned_abs().into())
    }

    fn resolve_civil(&self, at: CivilDateTime) -> std::result::Result<Resolution<Self>, CronError> {
        // The parts are in range: the crate searches up to the year 5000.
        let [month, day, hour, minute, second] =
            [at.month(), at.day(), at.hour(), at.minute(), at.second()].map(|part| part as i8);
        let at = DateTime::new(at.year() as i16, month, day, hour, minute, second, 0);
        let at = at.map_err(|_| CronError::InvalidDate)?;
        Ok(Resolution::Single(Self(at)))
    }

    fn checked_add_seconds(&self, seconds: i64) -> Option<Self> {
        let later = self.0.checked_add(SignedDuration::from_secs(seconds));
        later.ok().map(Self)
    }

    fn cmp_instant(&self, other: &Self) -> Ordering {
        self.0.cmp(&other.0)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::testing::{assert_fails, seeded};

    /// A Thursday.
    const NOW: &str = "2026-01-01T00:00:01Z";

    fn second(text: &str) -> i64 {
        text.parse::<Timestamp>().unwrap().as_second()
    }

    #[test]
    fn an_expression_gives_its_next_time() {
        for (text, expect) in [
            ("1/2 * * * * *", Some("2026-01-01T00:00:03Z")),
            ("*/10 * * * * ?", Some("2026-01-01T00:00:10Z")),
            ("0 30 9 * * Mon-Wed", Some("2026-01-05T09:30:00Z")),
            ("0 0 0 * * 0", Some("2026-01-04T00:00:00Z")),
            ("0 0 0 13 * 5", Some("2026-02-13T00:00:00Z")),
            ("0 0 0 L Feb *", Some("2026-02-28T00:00:00Z")),
            ("0 0 0 1 1 * 2030/2", Some("2030-01-01T00:00:00Z")),
            ("@daily", Some("2026-01-02T00:00:00Z")),
            ("0 0 0 1 1 * 2020", None),
            ("0 0 0 31 2 *", None),
        ] {
            let next = CronExpression::parse(text).unwrap().next(second(NOW));
            assert_eq!(next, expect.map(second), "{text}");
        }
        assert_fails(CronExpression::parse("5 * * * *"), "use \"0 5 * * * *\"");
        for text in ["", "60 * * * * *", "*/0 * * * * *", "* * * * * * * *"] {
            assert_fails(CronExpression::parse(text), "cron_expression");
        }
    }

    proptest! {
        #![proptest_config(seeded())]

        #[test]
        fn the_next_time_is_later(
            fields in prop::collection::vec(r"\*|\*|[1-5]|[1-3][-/,#][1-5]|[-*/,#?+LW0-9]{1,3}", 6..8),
            after in prop_oneof![0..1_i64 << 32, any::<i64>()],
        ) {
            if let Ok(expression) = CronExpression::parse(&fields.join(" ")) {
                prop_assert!(expression.next(after).is_none_or(|next| next > after));
            }
        }
    }
}
