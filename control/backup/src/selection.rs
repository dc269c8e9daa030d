//! Which archive of a location is restored, and which ones a schedule deletes. Pure.

use std::collections::{BTreeMap, BTreeSet};

use jiff::{SignedDuration, Timestamp};

use crate::names::Name;

/// The clock of the machine that wrote an archive may be ahead by this much.
const CLOCK_SKEW_MAX: SignedDuration = SignedDuration::from_mins(5);

/// Precedes a database among what an archive lacks.
pub(crate) const DATABASE: &str = "database:";
/// The same for the digest of an image blob. An image's name would change when its tag moves.
pub(crate) const BLOB: &str = "blob:";

/// An archive with a generated name.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Listed {
    pub name: Name,
    pub bytes: u64,
    /// `None` if it cannot be read.
    pub cluster: Option<String>,
    /// The claims whose volumes it lacks, as `NAMESPACE/NAME`, its damaged databases and its lost image blobs.
    pub(crate) missing: BTreeSet<String>,
}

impl Listed {
    pub fn missing_volumes(&self) -> Vec<&str> {
        let all = self.missing.iter().map(String::as_str);
        all.filter(|name| !name.starts_with(DATABASE) && !name.starts_with(BLOB))
            .collect()
    }

    pub fn damaged_databases(&self) -> Vec<&str> {
        self.missing
            .iter()
            .filter_map(|name| name.strip_prefix(DATABASE))
            .collect()
    }

    pub fn lost_blobs(&self) -> Vec<&str> {
        self.missing
            .iter()
            .filter_map(|name| name.strip_prefix(BLOB))
            .collect()
    }

    pub fn is_in_future(&self, now: Timestamp) -> bool {
        self.name.time.duration_since(now) > CLOCK_SKEW_MAX
    }
}

/// The newest archive of each cluster, preferring those that are not dated in the future. `all` is ordered by time.
pub(crate) fn newest_by_cluster(all: &[Listed], now: Timestamp) -> Vec<&Listed> {
    let (future, past): (Vec<_>, Vec<_>) = all.iter().partition(|one| one.is_in_future(now));
    let both = future.into_iter().chain(past);
    let newest: BTreeMap<_, _> = both.map(|one| (&one.cluster, one)).collect();
    let mut newest: Vec<_> = newest.into_values().collect();
    newest.sort_by_key(|one| &one.name);
    newest
}

/// The scheduled archives of one cluster. Those dated after `now` are left out: after a clock was set back, they would
/// suppress new backups and displace them from the retention.
pub fn scheduled(mut all: Vec<Listed>, cluster: &str, now: Timestamp) -> Vec<Listed> {
    all.retain(|one| one.name.origin == cluster && one.name.time <= now);
    all
}

/// The archives beyond the newest `keep`, apart from the last one with each volume, database or blob that all newer ones lack.
pub(crate) fn expired(own: &[Listed], keep: usize) -> Vec<&Listed> {
    let newest = own.last().map(|one| one.missing.clone());
    let (mut lacking, mut expired) = (newest.unwrap_or_default(), Vec::new());
    for (age, one) in own.iter().rev().enumerate() {
        let before = lacking.len();
        lacking.retain(|claim| one.missing.contains(claim));
        if age >= keep && lacking.len() == before {
            expired.push(one);
        }
    }
    expired
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: i64 = 24 * 60 * 60;

    /// An archive per day and cluster, and the claims that it lacks, a letter each.
    fn listed(all: &[(i64, &str, &str)]) -> Vec<Listed> {
        let one = |(day, cluster, missing): &(i64, &str, &str)| Listed {
            name: Name {
                time: Timestamp::from_second(day * DAY).unwrap(),
                origin: (*cluster).to_owned(),
                is_encrypted: false,
            },
            bytes: 0,
            cluster: Some((*cluster).to_owned()),
            missing: missing.chars().map(String::from).collect(),
        };
        all.iter().map(one).collect()
    }

    fn days<'a>(all: impl IntoIterator<Item = &'a Listed>) -> Vec<i64> {
        let day = |one: &Listed| one.name.time.as_second() / DAY;
        all.into_iter().map(day).collect()
    }

    #[test]
    fn archives_from_the_future_displace_no_other() {
        let all = listed(&[
            (1, "a", ""),
            (2, "a", ""),
            (3, "b", ""),
            (8, "a", ""),
            (9, "c", ""),
        ]);
        let now = Timestamp::from_second(3 * DAY - 60).unwrap();
        assert_eq!(days(newest_by_cluster(&all, now)), [2, 3, 9]);
        assert_eq!(days(&scheduled(all, "a", now)), [1, 2]);
    }

    #[test]
    fn retention_keeps_the_last_copy_of_each_volume() {
        let check = |missing: &[&str], expect: &[i64]| {
            let all: Vec<_> = (1..).zip(missing).map(|(day, m)| (day, "a", *m)).collect();
            assert_eq!(days(expired(&listed(&all), 2)), expect, "{missing:?}");
        };
        check(&["", "", "", ""], &[2, 1]);
        check(&["", "", "", "x"], &[2, 1]);
        check(&["", "", "x", "x"], &[1]);
        check(&["", "", "x", "x", "xy", "xy", "xy"], &[5, 3, 1]);
        check(&["", "x", "x", ""], &[2, 1]);
        check(&["x"], &[]);
    }
}
