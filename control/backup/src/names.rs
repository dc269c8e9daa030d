//! The generated names of archives. Pure.

use std::fmt;

use jiff::Timestamp;

use crate::encryption::SUFFIX;

const TIME: &str = "%Y%m%dT%H%M%SZ";
/// The origin of archives from `euston backup save`.
pub const MANUAL: &str = "manual";

/// `euston-20260102T030405Z-ORIGIN.tar`, or `.tar.age`; ordered by time.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Name {
    pub time: Timestamp,
    /// [`MANUAL`], or the ID of the cluster whose schedule wrote it.
    pub origin: String,
    pub is_encrypted: bool,
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let suffix = if self.is_encrypted { SUFFIX } else { "" };
        write!(
            f,
            "euston-{}-{}.tar{suffix}",
            self.time.strftime(TIME),
            self.origin
        )
    }
}

impl Name {
    pub fn parse(text: &str) -> Option<Self> {
        let plain = text.strip_suffix(SUFFIX);
        let middle = plain
            .unwrap_or(text)
            .strip_prefix("euston-")?
            .strip_suffix(".tar")?;
        let (time, origin) = middle.split_once('-')?;
        let time = jiff::civil::DateTime::strptime(TIME, time).ok()?;
        let name = Self {
            time: jiff::tz::Offset::UTC.to_timestamp(time).ok()?,
            origin: origin.to_owned(),
            is_encrypted: plain.is_some(),
        };
        (name.to_string() == text).then_some(name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_generated_names_are_parsed() {
        let all = [
            "euston-20260101T000000Z-ab.tar",
            "euston-20260102T000000Z-manual.tar",
            "euston-20260102T000000Z-cd.tar.age",
            "euston-20270101T000000Z-ab.tar",
            "euston-20260101T000000Z-ab.tar.copy",
            "euston-20261301T000000Z-ab.tar",
            "euston-2026011T000000Z-ab.tar",
            "euston--.tar",
        ];
        let names = all.iter().filter_map(|text| Name::parse(text));
        assert_eq!(Vec::from_iter(names.map(|name| name.to_string())), all[..4]);
    }
}
