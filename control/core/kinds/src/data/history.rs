//! The annotations that bound a Database's history.

use std::time::Duration;

use euston_api::field::{ErrorList, Path};
use euston_api::quantity::parse_value;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;

use super::database::Database;

const DURATION: &str = "euston.dev/history";
const SIZE: &str = "euston.dev/history-size";
const DAY_SECONDS: u64 = 86_400;
const DEFAULT_DAYS: u64 = 7;
const DAYS_MAX: u64 = 365;

impl Database {
    /// How long changes and a deletion can be undone; zero if they cannot.
    pub fn history_duration(&self) -> Duration {
        let seconds = self.annotation(DURATION).and_then(seconds);
        Duration::from_secs(seconds.unwrap_or(DEFAULT_DAYS * DAY_SECONDS))
    }

    /// The budget of its history in bytes, if it sets one.
    pub fn history_bytes(&self) -> Option<u64> {
        self.annotation(SIZE).and_then(bytes)
    }

    /// An object with only this one's spec and history settings.
    #[must_use]
    pub fn settings(&self) -> Self {
        let mut settings = Self::default();
        settings.spec.clone_from(&self.spec);
        let entry = |key: &str| Some((key.to_owned(), self.annotation(key)?.to_owned()));
        settings.metadata.annotations =
            Some([DURATION, SIZE].into_iter().filter_map(entry).collect());
        settings
    }

    fn annotation(&self, key: &str) -> Option<&str> {
        self.metadata
            .annotations
            .as_ref()?
            .get(key)
            .map(String::as_str)
    }
}

fn seconds(text: &str) -> Option<u64> {
    if text == "0" {
        return Some(0);
    }
    let mut units = [('s', 1), ('m', 60), ('h', 3600), ('d', DAY_SECONDS)].into_iter();
    let seconds =
        units.find_map(|(unit, factor)| factor.checked_mul(text.strip_suffix(unit)?.parse().ok()?));
    seconds.filter(|seconds| *seconds <= DAYS_MAX * DAY_SECONDS)
}

fn bytes(text: &str) -> Option<u64> {
    let bytes = u64::try_from(parse_value(&Quantity(text.to_owned()))?).ok();
    bytes.filter(|bytes| *bytes >= 1 << 20)
}

pub(super) fn validate(database: &Database, errors: &mut ErrorList) {
    let mut check = |key: &str, parse: fn(&str) -> Option<u64>, rule: &str| {
        if let Some(text) = database
            .annotation(key)
            .filter(|text| parse(text).is_none())
        {
            errors.invalid(
                Path::new("metadata").child("annotations").key(key),
                text,
                rule,
            );
        }
    };
    check(
        DURATION,
        seconds,
        "must be 0, or a duration such as 12h or 30d of at most 365d",
    );
    check(SIZE, bytes, "must be a size of at least 1Mi");
}
