//! The generated names of archives, and which of them a schedule keeps. Pure.

use std::fmt;

use jiff::Timestamp;

const TIME: &str = "%Y%m%dT%H%M%SZ";
/// The origin of archives from `euston backup save`.
pub(super) const MANUAL: &str = "manual";

/// `euston-20260102T030405Z-ORIGIN.tar`; ordered by time.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Name {
    pub(super) time: Timestamp,
    /// [`MANUAL`], or the ID of the cluster whose schedule wrote it.
    pub(super) origin: String,
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "euston-{}-{}.tar", self.time.strftime(TIME), self.origin)
    }
}

impl Name {
    pub(super) fn parse(text: &str) -> Option<Self> {
        let middle = text.strip_prefix("euston-")?.strip_suffix(".tar")?;
        let (time, origin) = middle.split_once('-')?;
        let time = jiff::civil::DateTime::strptime(TIME, time).ok()?;
        let name = Self {
            time: jiff::tz::Offset::UTC.to_timestamp(time).ok()?,
            origin: origin.to_owned(),
        };
        (name.to_string() == text).then_some(name)
    }
}

/// The scheduled archives of one cluster, oldest first. Those dated after `now` are left out: after a clock was set
/// back, they would suppress new backups and displace them from the retention.
pub(super) fn scheduled(all: Vec<(Name, u64)>, cluster: &str, now: Timestamp) -> Vec<Name> {
    let names = all.into_iter().map(|(name, _)| name);
    names
        .filter(|name| name.origin == cluster && name.time <= now)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_schedule_counts_only_its_own_past_archives() {
        let all = [
            "euston-20260101T000000Z-ab.tar",
            "euston-20260102T000000Z-manual.tar",
            "euston-20260102T000000Z-cd.tar",
            "euston-20270101T000000Z-ab.tar",
            "euston-20260101T000000Z-ab.tar.copy",
            "euston-20261301T000000Z-ab.tar",
            "euston-2026011T000000Z-ab.tar",
            "euston--.tar",
        ];
        let names = all.iter().filter_map(|text| Some((Name::parse(text)?, 0)));
        assert_eq!(names.clone().count(), 4);
        let own = scheduled(
            names.collect(),
            "ab",
            "2026-06-01T00:00:00Z".parse().unwrap(),
        );
        assert_eq!(
            own.iter().map(Name::to_string).collect::<Vec<_>>(),
            all[..1]
        );
    }
}
