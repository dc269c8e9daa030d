//! The rule that chooses an image's files.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use anyhow::Context;
use euston_project::{Adapter, Mode};
use serde_json::json;

use super::patterns::{DOCKER, Docker, GIT, Git, has_within};
use super::walk::{Entry, Lister, is_hidden};
use super::{exclusions, generated, named, released};
use crate::adapter;
use crate::project::Project;
use crate::tree::join;

/// In the adapter's directory; see README.md.
const LIST: &str = "files.json";
const REMEDY: &str = "Under [build] in euston.toml, `ignore-file = true` leaves them out, and `false` hides this warning";
/// A build command may leave these as they are, if they are current.
const OUTPUT: [&str; 3] = ["dist", "build", "out"];

/// The settings of a project that choose its files. Paths are relative to the project.
#[derive(Clone, Debug, PartialEq)]
pub struct Selection {
    directory: PathBuf,
    /// One that copies the project, with the entry's file.
    adapter: Option<(Adapter, PathBuf)>,
    is_process: bool,
    follows_ignore_file: Option<bool>,
    has_command: bool,
    kept: Vec<PathBuf>,
    env_files: Vec<PathBuf>,
    /// Absolute paths in the image that other settings provide.
    provided: Vec<PathBuf>,
}

/// The chosen entries of one directory.
#[derive(Default)]
pub struct Listing {
    /// Sorted, parents first.
    pub entries: Vec<Entry>,
    /// The entries that are left out, by their paths in the project, and why. Hidden files and tools' by-products are not among them.
    pub excluded: BTreeMap<PathBuf, String>,
    /// About files that the application may miss, or should not have.
    pub warnings: Vec<String>,
    /// Modules that stay only if the program imports them at its start.
    optional: BTreeSet<PathBuf>,
}

enum IgnoreFile {
    Docker(Docker),
    Git(Git),
}

/// The ignore file, with the exceptions to it.
struct Filter {
    file: IgnoreFile,
    /// Paths below which it does not apply.
    kept: BTreeSet<PathBuf>,
    has_command: bool,
}

impl Filter {
    fn name(&self) -> &'static str {
        match self.file {
            IgnoreFile::Docker(_) => DOCKER,
            IgnoreFile::Git(_) => GIT,
        }
    }

    fn matches(&mut self, path: &Path, is_dir: bool) -> anyhow::Result<bool> {
        match &mut self.file {
            IgnoreFile::Docker(rules) => Ok(rules.excluding(path).is_some()),
            IgnoreFile::Git(rules) => rules.excludes(path, is_dir),
        }
    }

    /// Keeps the highest excluded directory around a path that the build needs.
    fn keep_around(&mut self, path: &Path, is_dir: bool) -> anyhow::Result<()> {
        let chain = Vec::from_iter(path.ancestors().filter(|one| *one != Path::new("")));
        for one in chain.into_iter().rev() {
            // The file then says which parts of the directory are needed.
            let is_partial =
                matches!(&self.file, IgnoreFile::Docker(rules) if rules.has_exception_in(one));
            if !is_partial
                && self.matches(one, is_dir || one != path)?
                && (!self.has_exceptions(one) || self.matches(path, is_dir)?)
            {
                self.kept.insert(one.to_owned());
                break;
            }
        }
        Ok(())
    }

    fn excludes(&mut self, path: &Path, is_dir: bool) -> anyhow::Result<bool> {
        if path.ancestors().any(|one| self.kept.contains(one)) || !self.matches(path, is_dir)? {
            return Ok(false);
        }
        let is_output =
            is_dir && self.has_command && OUTPUT.iter().any(|name| path.ends_with(name));
        self.kept.extend(is_output.then(|| path.to_owned()));
        Ok(!is_output)
    }

    /// Whether something inside an excluded directory may stay.
    fn has_exceptions(&self, directory: &Path) -> bool {
        has_within(&self.kept, directory)
            || matches!(&self.file, IgnoreFile::Docker(rules) if rules.has_exception_after(directory))
    }
}

impl Selection {
    /// Reads no file.
    pub fn of(
        Project {
            directory, file, ..
        }: &Project,
    ) -> Self {
        let inner = |path: &str| PathBuf::from(join("", path));
        let entry = file
            .entry
            .as_deref()
            .and_then(|entry| entry.split(':').next());
        let adapter = file.adapter.filter(|adapter| !adapter.builds_command());
        let root = Path::new(adapter.map_or("/", image_directory));
        let files = file.files.iter().map(|(path, _)| path);
        let files = files.chain(file.secret_files.iter().map(|one| &one.name));
        let provided = files.chain(file.sqlite_files.iter().map(|(path, _)| path));
        Self {
            directory: Path::new(".").join(directory),
            adapter: adapter.zip(entry.map(inner)),
            is_process: file.mode() == Some(Mode::Process),
            follows_ignore_file: file.follows_ignore_file,
            has_command: file.build_command.is_some(),
            kept: file.kept.iter().map(|path| inner(path)).collect(),
            env_files: file.env_files.clone(),
            provided: provided.map(|path| root.join(path)).collect(),
        }
    }

    /// Where the image has the project; `None` unless the adapter copies it.
    pub fn image_directory(&self) -> Option<&'static str> {
        self.adapter.as_ref().map(|(one, _)| image_directory(*one))
    }

    /// Starts to record the files that the build writes, if the choice depends on them.
    pub(crate) fn record(&self) -> anyhow::Result<Option<generated::Recorder>> {
        let is_needed =
            self.adapter.is_some() || self.has_command && self.follows_ignore_file == Some(true);
        is_needed
            .then(|| generated::Recorder::start(&self.directory))
            .transpose()
    }

    /// `None` if the project has turned it off.
    fn filter(&self) -> anyhow::Result<Option<Filter>> {
        let read = || {
            let file = match Docker::read(&self.directory)? {
                Some(rules) => IgnoreFile::Docker(rules),
                None => IgnoreFile::Git(Git::new(&self.directory.canonicalize()?)?),
            };
            let mut kept = generated::read(&self.directory);
            kept.extend(self.kept.iter().cloned());
            Ok(Filter {
                file,
                kept,
                has_command: self.has_command,
            })
        };
        match self.follows_ignore_file {
            Some(true) => read().map(Some),
            Some(false) => Ok(None),
            // It would only give a warning.
            None => Ok(read().ok()),
        }
    }

    /// A directory of `[files]` or `[static]`.
    ///
    /// # Errors
    /// If a file cannot be read, the ignore file is invalid, or a limit is exceeded.
    pub fn directory(&self, dir: &Path, lister: &mut Lister) -> anyhow::Result<Listing> {
        let real = dir.canonicalize();
        let real = real.with_context(|| format!("cannot read {}", dir.display()))?;
        let base = real.strip_prefix(self.directory.canonicalize()?).ok();
        let mut filter = self.filter()?.filter(|_| base.is_some());
        if let Some((filter, base)) = filter.as_mut().zip(base) {
            filter.keep_around(base, true)?;
        }
        let skipped = |name: &Path| name.iter().any(is_hidden);
        self.list((dir, base.unwrap_or(dir)), None, filter, &skipped, lister)
    }

    /// The files that the adapter copies; none without such an adapter.
    ///
    /// # Errors
    /// As [`Self::directory`].
    pub fn project(&self) -> anyhow::Result<Listing> {
        let Some((adapter, entry)) = &self.adapter else {
            return Ok(Listing::default());
        };
        let (mut filter, mut lister) = (self.filter()?, Lister::default());
        let env_files = self.env_files.iter();
        lister
            .private
            .extend(env_files.flat_map(|path| self.directory.join(path).canonicalize()));
        let output = hidden_output(entry).filter(|_| *adapter == Adapter::Typescript);
        if let Some(filter) = &mut filter {
            filter.keep_around(entry, false)?;
        }
        let skipped = |name: &Path| match &output {
            Some(output) if output.starts_with(name) => false,
            Some(output) if name.starts_with(output) => (name.iter().skip(output.iter().count()))
                .any(|one| one != ".next" && is_hidden(one)),
            _ => name.iter().any(is_hidden),
        };
        let place = (&*self.directory, Path::new(""));
        let mut listing = self.list(place, Some(*adapter), filter, &skipped, &mut lister)?;
        listing.warnings.extend(lister.warnings);
        if self.is_process
            && self.follows_ignore_file != Some(true)
            && let Some(rules) = Docker::read(&self.directory)?
        {
            let files = listing.entries.iter().filter(|one| !one.is_dir);
            match released::excluded(*adapter, &rules, entry, files.map(|one| &*one.name)) {
                None => listing.warnings.push(format!(
                    "{DOCKER} is not applied, because it excludes the entry"
                )),
                Some(paths) if *adapter == Adapter::Typescript => listing.optional = paths,
                Some(paths) => {
                    listing.entries.retain(|one| !paths.contains(&one.name));
                    listing.excluded.extend(
                        paths
                            .into_iter()
                            .map(|path| (path, format!("{DOCKER} excludes it"))),
                    );
                }
            }
        }
        Ok(listing)
    }

    /// `base` is the path of `dir` in the project.
    fn list(
        &self,
        (dir, base): (&Path, &Path),
        adapter: Option<Adapter>,
        mut filter: Option<Filter>,
        skipped: &dyn Fn(&Path) -> bool,
        lister: &mut Lister,
    ) -> anyhow::Result<Listing> {
        let follows = self.follows_ignore_file == Some(true);
        let file = filter.as_ref().map_or("", Filter::name);
        let (mut listing, mut ignored, mut entered) =
            (Listing::default(), BTreeSet::new(), Vec::new());
        let mut keys = Vec::new();
        let takes = |entry: &Entry, target: &Path| {
            let path = base.join(&entry.name);
            if adapter.is_some_and(|one| exclusions::is_by_product(one, &entry.path, entry.is_dir))
            {
                return Ok(false);
            }
            if let Some(filter) = &mut filter
                && (filter.excludes(&path, entry.is_dir)?
                    || target != entry.name && filter.excludes(&base.join(target), entry.is_dir)?)
            {
                if entry.is_dir && filter.has_exceptions(&path) {
                    entered.push(entry.name.clone());
                    return Ok(true);
                }
                ignored.insert(path.clone());
                if follows {
                    return Ok(false);
                }
            }
            let is_kept = adapter.is_none() && !follows;
            if entry.is_dir || is_kept && self.follows_ignore_file.is_some() {
                return Ok(true);
            }
            let why = exclusions::of_content(adapter, &entry.path);
            let Some(why) = why.with_context(|| format!("cannot read {}", entry.path.display()))?
            else {
                return Ok(true);
            };
            if is_kept {
                keys.push(path);
                return Ok(true);
            }
            ignored.remove(&path);
            listing.warnings.extend(self.withheld(&path, why, adapter));
            listing.excluded.insert(path, why.to_owned());
            Ok(false)
        };
        let mut entries = lister.list_if(dir, skipped, takes)?;
        let mut names = BTreeSet::from_iter(entries.iter().map(|one| one.name.clone()));
        entered.sort();
        for name in entered.into_iter().rev().filter(|_| follows) {
            names.remove(&name);
            match has_within(&names, &name) {
                true => names.insert(name),
                false => ignored.insert(base.join(name)),
            };
        }
        entries.retain(|one| names.contains(&one.name));
        listing.entries = entries;
        if !keys.is_empty() {
            keys.sort();
            let warning = format!(
                "the image has the private keys in {}. {REMEDY}",
                named(&keys)
            );
            listing.warnings.push(warning);
        }
        let missing = self
            .kept
            .iter()
            .filter(|path| path.starts_with(base) && !self.directory.join(path).exists());
        listing
            .warnings
            .extend(missing.map(|path| format!("build.keep: {path:?} does not exist")));
        let is_highest =
            |path: &&PathBuf| !path.ancestors().skip(1).any(|one| ignored.contains(one));
        let highest = Vec::from_iter(ignored.iter().filter(is_highest).cloned());
        if follows {
            listing.excluded.extend(
                highest
                    .into_iter()
                    .map(|path| (path, format!("{file} excludes it"))),
            );
        } else if !highest.is_empty() {
            listing.warnings.push(format!(
                "the image may have {}, although {file} excludes them. {REMEDY}",
                named(&highest)
            ));
        }
        Ok(listing)
    }

    /// The warning for a private file, unless a setting provides it.
    fn withheld(&self, path: &Path, why: &str, adapter: Option<Adapter>) -> Option<String> {
        let place = adapter.map(|one| Path::new(image_directory(one)).join(path));
        let (shown, source) = (path.display(), json!(path));
        let remedy = match place {
            Some(place) if self.provided.contains(&place) => return None,
            Some(place) => format!("write {} = {source} under [files]", json!(place)),
            None => "name the file itself under [files]".to_owned(),
        };
        let secret = if why == exclusions::PRIVATE_KEY {
            ", or mount a Secret with [secret-files]"
        } else {
            ""
        };
        Some(format!(
            "{shown} is not in the image, because {why}. To add it, {remedy}{secret}"
        ))
    }

    /// Writes the list that the adapter reads, and prints what it lacks.
    pub(crate) fn write_list(&self) -> anyhow::Result<()> {
        let listing = self.project()?;
        for warning in &listing.warnings {
            eprintln!("warning: {warning}");
        }
        if let Some(note) = listing.note() {
            eprintln!("{note}");
        }
        let names = |is_dir| {
            Vec::from_iter(
                listing
                    .entries
                    .iter()
                    .filter(|one| one.is_dir == is_dir)
                    .map(|one| &one.name),
            )
        };
        let list = json!({"files": names(false), "directories": names(true), "optional": listing.optional, "excluded": listing.excluded});
        let path = adapter::directory(&self.directory)?.join(LIST);
        std::fs::write(&path, list.to_string())
            .with_context(|| format!("cannot write {}", path.display()))
    }
}

impl Listing {
    /// Names the entries that the ignore file has left out.
    pub fn note(&self) -> Option<String> {
        [DOCKER, GIT].into_iter().find_map(|file| {
            let ignored = self
                .excluded
                .iter()
                .filter(|(_, why)| why.starts_with(file));
            let paths = Vec::from_iter(ignored.map(|(path, _)| path.clone()));
            (!paths.is_empty()).then(|| {
                format!(
                    "{file} excludes {}; list what the application needs in `keep` under [build]",
                    named(&paths)
                )
            })
        })
    }
}

fn image_directory(adapter: Adapter) -> &'static str {
    match adapter {
        Adapter::Python => "/0",
        _ => "/app",
    }
}

/// The build output around an entry in a hidden directory, such as `.output` or `.next/standalone`.
fn hidden_output(entry: &Path) -> Option<PathBuf> {
    let depth = entry.parent()?.iter().position(is_hidden)? + 1;
    let root = PathBuf::from_iter(entry.iter().take(depth));
    let standalone = Some(root.join("standalone")).filter(|path| entry.starts_with(path));
    Some(standalone.unwrap_or(root))
}
