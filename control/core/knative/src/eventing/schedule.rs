//! The schedule of a PingSource: that of a CronJob, with an optional first field for the second.

use euston_api::cron::{self, Calendar, time_zone, zone_of};
use jiff::Timestamp;
use jiff::tz::TimeZone;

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
