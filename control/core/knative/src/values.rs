//! Reads typed values from annotations and ConfigMap data.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use euston_api::field::{ErrorList, Path};

pub(crate) type Map = BTreeMap<String, String>;

/// The largest count: replicas are 32-bit signed integers.
pub(crate) const COUNT_MAX: u32 = i32::MAX.unsigned_abs();

/// The result of a validation.
#[derive(Debug, Default)]
pub struct Report {
    /// Reasons to reject the object.
    pub errors: ErrorList,
    /// Texts for `Warning` headers.
    pub warnings: Vec<String>,
}

impl Report {
    /// Appends another report.
    pub fn extend(&mut self, other: Report) {
        self.errors.extend(other.errors);
        self.warnings.extend(other.warnings);
    }

    /// Turns the errors that the stored object also has into warnings, so that it can still be updated.
    pub fn ratchet(&mut self, stored: &ErrorList) {
        for error in std::mem::take(&mut self.errors).iter() {
            if stored.iter().any(|old| old == error) {
                self.warnings.push(error.to_string());
            } else {
                self.errors.add(error.clone());
            }
        }
    }

    pub(crate) fn no_effect(&mut self, path: &Path, reason: &str) {
        self.warnings
            .push(format!("{path}: has no effect: {reason}"));
    }
}

/// An invalid value is reported and read as absent.
pub(crate) struct Reader<'a> {
    map: Option<&'a Map>,
    prefix: &'static str,
    path: Path,
    read: Vec<String>,
    pub(crate) report: Report,
}

impl<'a> Reader<'a> {
    /// Reads the keys that begin with `prefix`. With a prefix, Knative's older camel-case names are accepted too.
    pub(crate) fn new(map: Option<&'a Map>, prefix: &'static str, path: Path) -> Self {
        Self {
            map,
            prefix,
            path,
            read: Vec::new(),
            report: Report::default(),
        }
    }

    fn entry(&mut self, name: &str) -> Option<(&'a String, &'a String)> {
        let map = self.map?;
        let mut keys = vec![format!("{}{name}", self.prefix)];
        if !self.prefix.is_empty() {
            keys.push(format!("{}{}", self.prefix, camel_case(name)));
        }
        let (key, value) = keys.iter().find_map(|key| map.get_key_value(key))?;
        self.read.push(key.clone());
        Some((key, value))
    }

    /// Reports an error if the key is present.
    pub(crate) fn reject(&mut self, name: &str, detail: impl Into<String>) {
        if let Some((key, value)) = self.entry(name) {
            let path = self.path.key(key);
            self.report.errors.invalid(path, value, detail);
        }
    }

    /// Reports a warning if the key is present.
    pub(crate) fn ignore(&mut self, name: &str, reason: &str) {
        if let Some((key, _)) = self.entry(name) {
            self.report.no_effect(&self.path.key(key), reason);
        }
    }

    pub(crate) fn parse<T>(
        &mut self,
        name: &str,
        expected: &str,
        parse: impl FnOnce(&'a str) -> Option<T>,
    ) -> Option<T> {
        let parsed = parse(self.entry(name)?.1.trim());
        if parsed.is_none() {
            self.reject(name, format!("must be {expected}"));
        }
        parsed
    }

    pub(crate) fn count(&mut self, name: &str, range: RangeInclusive<u32>) -> Option<u32> {
        let expected = format!("an integer from {} to {}", range.start(), range.end());
        let parse = |text: &str| text.parse().ok().filter(|n| range.contains(n));
        self.parse(name, &expected, parse)
    }

    pub(crate) fn number(&mut self, name: &str, range: RangeInclusive<f64>) -> Option<f64> {
        let expected = format!("a number from {} to {}", range.start(), range.end());
        let parse = |text: &str| text.parse().ok().filter(|n| range.contains(n));
        self.parse(name, &expected, parse)
    }

    pub(crate) fn duration(
        &mut self,
        name: &str,
        seconds: RangeInclusive<u64>,
    ) -> Option<Duration> {
        let (min, max) = seconds.into_inner();
        let range = Duration::from_secs(min)..=Duration::from_secs(max);
        let parse = |text: &str| duration(text).filter(|time| range.contains(time));
        self.parse(name, &format!("a duration from {min}s to {max}s"), parse)
    }

    pub(crate) fn flag(&mut self, name: &str) -> Option<bool> {
        self.parse(name, "true or false", flag)
    }

    /// Adds a warning for each key that was not read. Keys that begin with `_` are comments by Knative's convention.
    pub(crate) fn finish(mut self, reason: &str) -> Report {
        for key in self.map.into_iter().flat_map(Map::keys) {
            if key.starts_with(self.prefix) && !key.starts_with('_') && !self.read.contains(key) {
                self.report.no_effect(&self.path.key(key), reason);
            }
        }
        self.report
    }
}

pub(crate) fn duration(text: &str) -> Option<Duration> {
    let nanos = euston_api::duration::parse(text).ok()?;
    u64::try_from(nanos).ok().map(Duration::from_nanos)
}

/// The spellings of Go's `strconv.ParseBool`.
pub(crate) fn flag(text: &str) -> Option<bool> {
    match text {
        "1" | "t" | "T" | "true" | "True" | "TRUE" => Some(true),
        "0" | "f" | "F" | "false" | "False" | "FALSE" => Some(false),
        _ => None,
    }
}

fn camel_case(name: &str) -> String {
    let mut parts = name.split('-');
    let mut joined = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let mut letters = part.chars();
        joined.extend(letters.next().map(|first| first.to_ascii_uppercase()));
        joined.extend(letters);
    }
    joined
}
