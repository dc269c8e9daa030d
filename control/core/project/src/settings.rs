//! All keys of `euston.toml`. New ones go here, because [`File`] cannot grow.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::commands::{ReleaseCommand, Worker};
use crate::content::{self, Adapter, Site};
use crate::edition::{Defaults, Edition};
use crate::events::Events;
use crate::file::File;
use crate::gateway::Gateway;
use crate::image::ImageConfig;
use crate::packages::Packages;
use crate::protocol::Protocol;
use crate::reader::{self, Invalid, Reader};
use crate::sandbox::{self, Mode, Sandbox};
use crate::values::SecretReference;
use crate::{sqlite_files, values};

const IGNORE_FILE: &str = "build.ignore-file";

/// The annotations that the keys of subscriptions or schedules set, by the name of each.
pub(crate) type Annotations = BTreeMap<String, BTreeMap<String, String>>;

/// The content of `euston.toml`.
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
#[allow(missing_docs)] // docs/reference/euston-toml.md describes each key
pub struct Settings {
    pub base: File,
    pub edition: Edition,
    /// The other fields do not include these.
    pub defaults: Defaults,
    /// Labels of databases, and their directories.
    pub migrations: Vec<(String, PathBuf)>,
    /// Paths of SQLite files, and the labels of the databases that take their place.
    pub sqlite_files: Vec<(String, String)>,
    pub adapter: Option<Adapter>,
    /// Set if `adapter` is.
    pub entry: Option<String>,
    /// Arguments of `go build`.
    pub build_flags: Vec<String>,
    /// Absolute paths in the image, and the further entries that are built for them.
    pub programs: Vec<(String, String)>,
    /// Absolute paths in the image, and their files or directories.
    pub files: Vec<(String, PathBuf)>,
    /// Whether `.dockerignore`, or else `.gitignore`, decides which files the image gets. `None` gets a warning where it would.
    pub follows_ignore_file: Option<bool>,
    /// Files and directories to which that file does not apply.
    pub kept: Vec<String>,
    pub packages: Packages,
    /// Each has the absolute path of its file as the name.
    pub secret_files: Vec<SecretReference>,
    pub image: ImageConfig,
    pub protocol: Option<Protocol>,
    pub worker: bool,
    pub sandbox: Sandbox,
    pub release: Option<ReleaseCommand>,
    pub workers: Vec<Worker>,
    pub site: Option<Site>,
    pub protect_event_paths: bool,
    pub gateway: Gateway,
    pub requests_at_once: Option<u32>,
    pub grace_period: Option<Duration>,
    pub subjects: Vec<String>,
    pub consumer_group: Option<String>,
    /// The annotations of each subscription's Trigger, by the subscription's name.
    pub subscription_annotations: Annotations,
    /// The same for schedules.
    pub schedule_annotations: Annotations,
}

impl Deref for Settings {
    type Target = File;

    fn deref(&self) -> &File {
        &self.base
    }
}

impl Settings {
    /// Parses a document.
    ///
    /// # Errors
    /// If it is not TOML, a key is unknown, a value is invalid, or keys contradict each other.
    pub fn parse(text: &str) -> Result<Self, Invalid> {
        let root = reader::parse(text)?;
        let mut keys = Reader::new(text, &root);
        // First, because a later edition may allow other values.
        let edition = Edition::read(&mut keys)?;
        let mut base = File::read(&mut keys)?;
        let (mut subscription_annotations, mut schedule_annotations) = Default::default();
        base.events = Events::read(
            &mut keys,
            &mut subscription_annotations,
            &mut schedule_annotations,
        )?;
        let adapter = keys.string("build.adapter", Adapter::parse)?;
        let settings = Self {
            base,
            edition,
            defaults: Defaults::read(&mut keys, edition, adapter)?,
            migrations: migrations(&mut keys)?,
            sqlite_files: keys.entries(sqlite_files::KEY, sqlite_files::entry)?,
            adapter,
            entry: keys.string("build.entry", values::nonempty)?,
            build_flags: keys.list("build.flags", content::flag)?,
            programs: keys.entries("build.programs", content::program)?,
            files: keys.entries("files", content::file)?,
            follows_ignore_file: keys.has(IGNORE_FILE)?.then_some(keys.boolean(IGNORE_FILE)?),
            kept: keys.list("build.keep", content::kept)?,
            packages: Packages::read(&mut keys)?,
            secret_files: keys.entries("secret-files", content::secret_file)?,
            image: ImageConfig::read(&mut keys)?,
            protocol: keys.string("protocol", str::parse)?,
            worker: keys.boolean("worker")?,
            sandbox: Sandbox::read(&mut keys)?,
            release: ReleaseCommand::read(&mut keys)?,
            workers: Worker::read_all(&mut keys)?,
            site: Site::read(&mut keys)?,
            protect_event_paths: keys.boolean("protect-event-paths")?,
            gateway: Gateway::read(&mut keys)?,
            requests_at_once: keys.number("limits.requests-at-once", 1..=1_000_000)?,
            grace_period: keys.string("limits.grace-period", values::request_timeout)?,
            subjects: keys.list("messaging.subscriptions", word)?,
            consumer_group: keys.string("messaging.consumer-group", word)?,
            subscription_annotations,
            schedule_annotations,
        };
        keys.reject_unknown()?;
        settings.base.check_combinations(&mut keys)?;
        settings.image.check_combinations(&mut keys)?;
        settings.packages.check_combinations(&mut keys, adapter)?;
        settings.gateway.check_combinations(&mut keys)?;
        keys.require(
            "stores.migrations",
            !settings.local_data,
            "cannot be combined with `local-data`",
        )?;
        let has_subjects = !settings.subjects.is_empty();
        keys.require(
            "messaging.consumer-group",
            has_subjects,
            "requires `subscriptions`",
        )?;
        settings.check_content(&mut keys)?;
        keys.require("release", settings.release.is_some(), "requires `command`")?;
        sandbox::check_combinations(&mut keys, adapter, settings.mode(), settings.worker)?;
        sqlite_files::check_combinations(
            &mut keys,
            &settings.sqlite_files,
            adapter,
            settings.mode(),
            settings.local_data,
        )?;
        Ok(settings)
    }

    /// What the adapter builds; `None` unless it has modes.
    pub fn mode(&self) -> Option<Mode> {
        let has_modes = self.adapter.is_some_and(|one| !one.builds_command());
        has_modes.then(|| self.sandbox.mode.unwrap_or(self.edition.mode()))
    }

    /// The argument lists with which the guest is started.
    pub fn command_lines(&self) -> Vec<&[String]> {
        let own = Some(&self.args[..]).filter(|args| !args.is_empty());
        let release = self.release.iter().map(|one| &one.args[..]);
        let workers = self.workers.iter().map(|one| &one.args[..]);
        own.into_iter().chain(release).chain(workers).collect()
    }

    fn check_content(&self, keys: &mut Reader) -> Result<(), Invalid> {
        keys.require("static", self.site.is_some(), "requires `directory`")?;
        keys.require("build.entry", self.adapter.is_some(), "requires `adapter`")?;
        keys.require("build.adapter", self.entry.is_some(), "requires `entry`")?;
        let why = "cannot be combined with `source`";
        keys.require("build.adapter", self.source.is_none(), why)?;
        for key in ["build.flags", "build.programs"] {
            keys.require(
                key,
                self.adapter == Some(Adapter::Go),
                "requires the adapter `go`",
            )?;
        }
        let why = "requires `ignore-file = true`";
        keys.require("build.keep", self.follows_ignore_file == Some(true), why)?;
        let mut mounts = Vec::from_iter(self.volumes.iter().map(|(_, path)| path));
        for SecretReference { name, .. } in &self.secret_files {
            let is_parent = |other: &&String| Path::new(other).starts_with(name);
            let why = format!("{name} is a file, so it cannot be or contain another mount");
            let others = self.secret_files.iter().map(|one| &one.name);
            let mut others = others.filter(|other| *other != name).chain(mounts.clone());
            keys.require("secret-files", !others.any(|one| is_parent(&one)), &why)?;
            mounts.push(name);
        }
        let mut paths = BTreeSet::new();
        if let Some((path, _)) = self
            .files
            .iter()
            .find(|(path, _)| !paths.insert(path.clone()))
        {
            keys.require("files", false, &format!("{path} is named twice"))?;
        }
        paths.extend(self.image.program_path());
        match self
            .programs
            .iter()
            .find(|(path, _)| !paths.insert(path.clone()))
        {
            Some((path, _)) => {
                keys.require("build.programs", false, &format!("{path} is named twice"))
            }
            None => Ok(()),
        }
    }
}

impl File {
    /// Parses a document, and returns its [`Settings::base`].
    ///
    /// # Errors
    /// As [`Settings::parse`].
    pub fn parse(text: &str) -> Result<Self, Invalid> {
        Settings::parse(text).map(|settings| settings.base)
    }
}

/// A directory for the default database, or a table of them by label.
fn migrations(keys: &mut Reader) -> Result<Vec<(String, PathBuf)>, Invalid> {
    const KEY: &str = "stores.migrations";
    if keys.is_table(KEY)? {
        return keys.entries(KEY, |label, dir| Ok((label.to_owned(), values::path(dir)?)));
    }
    let dir = keys.string(KEY, values::path)?;
    Ok(Vec::from_iter(
        dir.map(|dir| (values::DEFAULT_LABEL.to_owned(), dir)),
    ))
}

fn word(text: &str) -> Result<String, String> {
    match text.contains(|c: char| c == ',' || c.is_whitespace()) {
        true => Err("expected a name without commas or spaces".to_owned()),
        false => values::nonempty(text),
    }
}
