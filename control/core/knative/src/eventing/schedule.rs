//! The schedule of a PingSource: that of a CronJob, with an optional first field for the second.

use euston_api::cron::{self, Calendar, time_zone, zone_of};
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp};

/// The start of 2030. A zone's transitions from then on follow its current rules, so that a check needs no clock.
const CURRENT_RULES: Timestamp = Timestamp::constant(1_893_456_000, 0);
/// Those of eleven years, in which a transition falls on each of its possible dates.
const TRANSITIONS: usize = 22;

/// A parsed schedule with its time zone.
#[derive(Clone, Debug)]
pub struct Schedule {
    /// Bit `n` stands for second `n`.
    seconds: u64,
    minutes: cron::Schedule,
    zone: TimeZone,
}

fn calendar(text: &str) -> Result<Calendar, String> {
    match cron::Schedule::parse(text)? {
        cron::Schedule::Calendar(calendar) => Ok(calendar),
        cron::Schedule::Every(_) => Err("@every is not supported".to_owned()),
    }
}

impl Schedule {
    /// Parses a schedule. Without a zone, that of a `CRON_TZ=` prefix applies, or else UTC.
    ///
    /// # Errors
    /// A message for the user, also if no time matches.
    pub fn parse(text: &str, zone: Option<&str>) -> Result<Self, String> {
        let mut fields = Vec::from_iter(text.split_whitespace());
        let prefix = fields.first().copied().and_then(zone_of);
        if prefix.is_some() {
            fields.remove(0);
        }
        if prefix.and(zone).is_some() || fields.iter().any(|field| field.contains('=')) {
            return Err("only one time zone may be given".to_owned());
        }
        let zone = zone.or(prefix).unwrap_or("UTC");
        let zone = time_zone(zone).ok_or_else(|| format!("unknown time zone {zone}"))?;
        let seconds = match fields[..] {
            [first, ..] if first.starts_with('@') => "0",
            [_, _, _, _, _] => "0",
            [_, _, _, _, _, _] => fields.remove(0),
            _ => return Err(format!("expected 5 or 6 fields, found {}", fields.len())),
        };
        // Seconds have the syntax and the range of minutes.
        let seconds = calendar(&format!("{seconds} * * * *"))?.minutes;
        let minutes = calendar(&fields.join(" "))?;
        let schedule = Self {
            seconds,
            minutes: cron::Schedule::Calendar(minutes),
            zone,
        };
        // An empty field would make the search visit every minute of decades.
        match [seconds, minutes.minutes, minutes.hours].contains(&0) || schedule.next(0).is_none() {
            true => Err("no time matches it".to_owned()),
            false => Ok(schedule),
        }
    }

    /// Describes a time of day that a clock change skips, and one that it repeats. An hourly schedule has neither.
    pub(super) fn clock_changes(&self) -> Vec<String> {
        let is_hourly = |one: &Calendar| (0..24).all(|hour| one.hours >> hour & 1 == 1);
        if matches!(&self.minutes, cron::Schedule::Calendar(one) if is_hourly(one)) {
            return Vec::new();
        }
        let (mut skipped, mut repeated) = (None, None);
        for transition in self.zone.following(CURRENT_RULES).take(TRANSITIONS) {
            let last = transition.timestamp() - SignedDuration::from_secs(1);
            let (before, after) = (self.zone.to_offset(last), transition.offset());
            // At the smaller offset, the affected times of day directly follow the transition.
            let offset = before.min(after);
            let end = last + before.duration_until(after).abs();
            let next = self.minutes.next(last, &TimeZone::fixed(offset));
            let time = next
                .filter(|next| *next <= end)
                .map(|next| offset.to_datetime(next));
            match before < after {
                true => skipped = skipped.or(time),
                false => repeated = repeated.or(time),
            }
        }
        let effects = [
            (skipped, "does not fire when the clocks go forward"),
            (repeated, "fires twice when the clocks go back"),
        ];
        let effects = effects.into_iter();
        Vec::from_iter(
            effects
                .filter_map(|(time, effect)| Some(format!("{} {effect}", time?.strftime("%H:%M")))),
        )
    }

    /// The first scheduled Unix time after `after`.
    pub fn next(&self, after: i64) -> Option<i64> {
        // The current minute may have later seconds.
        let mut minute = Timestamp::from_second(after.checked_sub(60)?).ok()?;
        loop {
            minute = self.minutes.next(minute, &self.zone)?;
            let seconds = (0..60).filter(|second| self.seconds >> second & 1 == 1);
            let mut times = seconds.map(|second| minute.as_second() + second);
            if let Some(time) = times.find(|time| *time > after) {
                return Some(time);
            }
        }
    }
}
