//! Packages and their versions, as Cargo prints them.

use std::collections::BTreeSet;
use std::fmt;

#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct Version(pub u64, pub u64, pub u64);

impl Version {
    /// Ignores a pre-release and build metadata.
    pub fn parse(text: &str) -> Option<Self> {
        let mut numbers = text.split(['.', '-', '+']).map(|part| part.parse().ok());
        Some(Self(numbers.next()??, numbers.next()??, numbers.next()??))
    }

    /// Whether `cargo update` can replace one with the other.
    pub fn is_compatible(self, other: Self) -> bool {
        self.0 == other.0 && (self.0 > 0 || self.1 == other.1)
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}", self.0, self.1, self.2)
    }
}

#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct Package {
    pub name: String,
    pub version: Version,
    /// A path or URL; `None` for crates.io.
    pub source: Option<String>,
}

impl Package {
    pub fn id(&self) -> String {
        format!("{}@{}", self.name, self.version)
    }
}

/// Reads the error of a failed resolution.
pub fn in_conflict(message: &str) -> Option<Package> {
    let rest = message.split_once("previously selected package `")?.1;
    in_tree(rest.split_once('`')?.0).pop_first()
}

/// Reads the lines of `cargo tree --prefix none`: `NAME vVERSION [(SOURCE)] [(*)]`.
pub fn in_tree(text: &str) -> BTreeSet<Package> {
    let package = |line: &str| {
        let mut words = line.trim_end_matches(" (*)").splitn(3, ' ');
        Some(Package {
            name: words.next()?.to_owned(),
            version: Version::parse(words.next()?.strip_prefix('v')?)?,
            source: words
                .next()
                .map(|rest| rest.trim_matches(['(', ')']).to_owned()),
        })
    };
    text.lines().filter_map(package).collect()
}

pub fn in_lock(text: &str) -> Vec<(&str, Version)> {
    let pairs = text.lines().zip(text.lines().skip(1));
    let packages = pairs.filter_map(|(first, second)| {
        let name = first.strip_prefix("name = ")?.trim_matches('"');
        Some((
            name,
            Version::parse(second.strip_prefix("version = ")?.trim_matches('"'))?,
        ))
    });
    packages.collect()
}
