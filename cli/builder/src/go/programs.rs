//! The flags and the further programs of a Go service, from its Dockerfile.

use std::collections::BTreeMap;

use euston_project::internal::GoProgram;

use super::detect::entry_of;

/// The keys `flags` and `programs` of `[build]`.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct BuildSettings {
    pub(crate) flags: Vec<String>,
    /// Entries by their paths in the image.
    pub(crate) programs: BTreeMap<String, String>,
    /// Each with its line of the Dockerfile.
    pub(crate) warnings: Vec<(usize, String)>,
}

impl BuildSettings {
    /// `None` if no command of the Dockerfile builds `package`, the directory of the service.
    pub(crate) fn of(package: &str, built: &[GoProgram]) -> Option<Self> {
        let own = built.iter().find(|one| one.package == package)?;
        let mut settings = Self {
            flags: own.flags.clone(),
            ..Self::default()
        };
        let mut warn = |one: &GoProgram, text: String| settings.warnings.push((one.line, text));
        for option in &own.unknown {
            let text = format!(
                "the value of {option} depends on the build; add it to `flags` under [build]"
            );
            warn(own, text);
        }
        for other in built.iter().filter(|one| one.package != package) {
            let (Some(path), entry) = (&other.path, entry_of(&other.package)) else {
                continue;
            };
            if (&other.flags, &other.unknown) != (&own.flags, &own.unknown) {
                let text = format!(
                    "{entry} has other -tags or -X options, but all programs get `flags` under [build]"
                );
                warn(other, text);
            }
            settings.programs.insert(path.clone(), entry);
        }
        Some(settings)
    }
}
