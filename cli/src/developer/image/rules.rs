//! Reads and checks a site's `_headers` and `_redirects`.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;

use anyhow::ensure;
use euston_images::internal::{FileLayer, SITE_DIRECTORY};
use euston_machine::text_file;
use euston_site::names::{HEADERS, REDIRECTS, RULES_DIRECTORY};
use euston_site::{FILE_BYTES_MAX, Headers, Problem, Redirects};

/// Lines that get a warning of their own.
const NAMED_MAX: usize = 50;

/// What the rules of a site ask of nodes.
#[derive(Clone, Copy)]
pub(crate) struct RuleKinds {
    pub(crate) denies: bool,
    pub(crate) rewrites: bool,
}

pub(super) struct Rules {
    pub(super) redirects: Redirects,
    /// The name and text of each file.
    files: [(&'static str, String); 2],
    ignored: Vec<Problem>,
}

impl Rules {
    /// # Errors
    /// If a file in `dir` cannot be read, exceeds a limit, or asks for a protection.
    pub(super) fn read(dir: &Path) -> anyhow::Result<Self> {
        let read = |name| {
            let path = dir.join(name);
            if path.symlink_metadata().is_err() || path.is_dir() {
                return Ok(String::new());
            }
            ensure!(path.is_file(), "{} is not a file", path.display());
            let text = text_file::read_up_to(&path, FILE_BYTES_MAX)?;
            ensure!(
                text.len() as u64 <= FILE_BYTES_MAX,
                "{name} has over {FILE_BYTES_MAX} bytes in UTF-8"
            );
            Ok(text)
        };
        let (of_redirects, of_headers) = (read(REDIRECTS)?, read(HEADERS)?);
        let (redirects, mut ignored) = Redirects::parse(&of_redirects)?;
        ignored.extend(Headers::parse(&of_headers)?.1);
        Ok(Self {
            redirects,
            files: [(REDIRECTS, of_redirects), (HEADERS, of_headers)],
            ignored,
        })
    }

    /// `None` without rules.
    pub(super) fn kinds(&self) -> Option<RuleKinds> {
        self.files
            .iter()
            .any(|(_, text)| !text.is_empty())
            .then(|| RuleKinds {
                denies: self.redirects.denies(),
                rewrites: self.redirects.rewrites(),
            })
    }

    /// For a site with the files of these `names`.
    pub(super) fn warnings(&self, names: &BTreeSet<String>) -> Vec<String> {
        let ignored = self
            .ignored
            .iter()
            .map(|line| format!("{line}; the line has no effect"));
        let ineffective = self.redirects.check(names);
        let mut all = Vec::from_iter(ignored.chain(ineffective.iter().map(Problem::to_string)));
        let misplaced = names.iter().filter(|name| {
            [HEADERS, REDIRECTS]
                .iter()
                .any(|file| Path::new(name).ends_with(file))
        });
        all.extend(misplaced.map(|name| {
            format!("{name:?} is published as a file; rules apply only at the top of the site")
        }));
        let is_misnamed = |name: &&String| {
            [HEADERS, REDIRECTS, "netlify.toml", "vercel.json"]
                .contains(&name.to_ascii_lowercase().trim_end_matches(".txt"))
        };
        all.extend(names.iter().filter(is_misnamed).map(|name| {
            format!("{name:?} has no effect, and is published with any password in it; only {HEADERS} and {REDIRECTS} have rules")
        }));
        if all.len() > NAMED_MAX {
            let more = all.drain(NAMED_MAX..).count();
            all.push(format!("the site's rules have {more} more problems"));
        }
        all
    }

    pub(super) fn add_to(&self, layer: &mut FileLayer) -> io::Result<()> {
        let dir = Path::new(SITE_DIRECTORY).with_file_name(RULES_DIRECTORY);
        self.files
            .iter()
            .try_for_each(|(name, text)| layer.add_content(&dir.join(name), text.as_bytes()))
    }
}
