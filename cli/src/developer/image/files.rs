//! The files of a project's image: its adapter's output, `[files]` and `[static]`.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use euston_builder::adapter;
use euston_builder::files::{Entry, Lister, Listing, Selection, file_names, is_hidden};
use euston_builder::project::{FILE, INDEX_PAGE, Project};
use euston_images::internal::{
    FileLayer, FileRoles, PackedLayer, READ_ONLY_MAX, SITE_DIRECTORY, SiteSettings,
};
use euston_project::ImageConfig;
use euston_site::names::{is_rules, uncompressed};

use super::layer_cache;
use super::rules::{RuleKinds, Rules};

/// Of files that are rarely meant for the public.
const PRIVATE_ENDINGS: [&str; 5] = [".key", ".pem", ".db", ".sqlite", ".sqlite3"];
/// A checkout writes files in any order.
const CHECKOUT_TIME: Duration = Duration::from_secs(5);

/// Where the files are.
#[derive(Default)]
pub(super) struct Files {
    /// The directory of a project that an adapter builds.
    built: Option<PathBuf>,
    /// Absolute paths in the image, and their files or directories.
    named: Vec<(String, PathBuf)>,
    /// Absolute paths in the image, and the further programs that the adapter has built for them.
    programs: Vec<(String, PathBuf)>,
    /// A directory and its fallback.
    site: Option<(PathBuf, Option<String>)>,
    /// Settings and secrets, which are left out of every directory.
    private: Vec<PathBuf>,
    /// `None` without a project.
    selection: Option<Selection>,
    /// `[image]`, unless it is empty.
    pub(super) config: Option<ImageConfig>,
}

/// The files, read.
#[derive(Default)]
pub(super) struct Packed {
    pub(super) layers: Vec<PackedLayer>,
    pub(super) roles: FileRoles,
    pub(super) warnings: Vec<String>,
    /// The user's files and directories that were read.
    pub(super) inputs: Vec<PathBuf>,
    pub(super) site_files: Option<BTreeSet<String>>,
    pub(super) site_rules: Option<RuleKinds>,
}

impl Files {
    pub(super) fn of_project(project: &Project) -> Self {
        let (file, dir) = (&project.file, Path::new(".").join(&project.directory));
        let inside = |path: &PathBuf| dir.join(path).components().collect::<PathBuf>();
        let settings = file.env_files.iter().chain(&file.runtime_config_file);
        let migrations = file.migrations.iter().map(|(_, folder)| folder);
        let (named, output) = (file.files.iter(), adapter::Output::of(&dir));
        Self {
            config: Some(file.image.clone()).filter(|config| *config != ImageConfig::default()),
            selection: Some(Selection::of(project)),
            built: file.adapter.map(|_| dir.clone()),
            named: Vec::from_iter(named.map(|(path, from)| (path.clone(), inside(from)))),
            programs: Vec::from_iter(
                file.programs
                    .iter()
                    .map(|(path, _)| (path.clone(), output.program(path))),
            ),
            site: (file.site.as_ref()).map(|site| (inside(&site.directory), site.fallback.clone())),
            private: (settings.chain(migrations).chain([&FILE.into()]).map(inside)).collect(),
        }
    }

    /// A directory without an `euston.toml`.
    ///
    /// # Errors
    /// If it holds the sources of a site, not the site.
    pub(super) fn of_site(dir: &Path) -> anyhow::Result<Self> {
        let package = std::fs::read(dir.join("package.json")).unwrap_or_default();
        let package = package
            .strip_prefix("\u{feff}".as_bytes())
            .unwrap_or(&package);
        let package: serde_json::Value = serde_json::from_slice(package).unwrap_or_default();
        ensure!(
            package["scripts"]["build"].is_null(),
            "its package.json has a build; run `euston init` there, or name the directory that the build writes"
        );
        Ok(Self {
            site: Some((dir.to_owned(), None)),
            ..Self::default()
        })
    }

    /// Also leaves these files out.
    pub(super) fn without(mut self, paths: impl IntoIterator<Item = PathBuf>) -> Self {
        self.private.extend(paths);
        self
    }

    pub(super) fn is_empty(&self) -> bool {
        self.built.is_none()
            && self.named.is_empty()
            && self.site.is_none()
            && self.config.is_none()
    }

    pub(super) fn has_site(&self) -> bool {
        self.site.is_some()
    }

    fn lister(&self) -> Lister {
        let mut lister = Lister::default();
        lister
            .private
            .extend(self.private.iter().flat_map(|path| path.canonicalize()));
        lister
    }

    fn list(&self, dir: &Path, lister: &mut Lister) -> anyhow::Result<Listing> {
        if let Some(selection) = &self.selection {
            return selection.directory(dir, lister);
        }
        let mut listing = Listing::default();
        listing.entries = lister.list(dir, is_hidden)?;
        Ok(listing)
    }

    /// The user's files, without building: each place in the image, and what it gets. A site has no place.
    pub(super) fn listings(&self) -> anyhow::Result<Vec<(Option<&str>, Listing)>> {
        let (mut all, mut lister) = (Vec::new(), self.lister());
        if let Some(selection) = &self.selection
            && let Some(place) = selection.image_directory()
        {
            all.push((Some(place), selection.project()?));
        }
        let named = self.named.iter().map(|(path, from)| (Some(&**path), from));
        for (place, from) in named.chain(self.site.iter().map(|(dir, _)| (None, dir))) {
            let mut listing = Listing::default();
            if from.is_file() {
                listing.entries.push(Entry {
                    name: PathBuf::new(),
                    path: from.clone(),
                    is_dir: false,
                });
            } else {
                listing = self.list(from, &mut lister)?;
            }
            listing.warnings.append(&mut lister.warnings);
            all.push((place, listing));
        }
        Ok(all)
    }

    /// Each directory is a layer, so that a deployment uploads only those that changed. Blocks.
    pub(super) fn pack(&self, has_program: bool) -> anyhow::Result<Packed> {
        ensure!(
            has_program || self.named.is_empty(),
            "[files] requires a guest that reads them; a site's files belong in its directory"
        );
        let (mut packed, mut lister) = (Packed::default(), self.lister());
        ensure!(
            has_program || self.config.is_none(),
            "[image] requires a guest"
        );
        if let Some(project) = &self.built {
            packed.add_built(project, &mut lister)?;
        }
        for (path, from) in &self.programs {
            // Each build writes the file again, so its time would change the image.
            let mut layer = FileLayer::new(false);
            let added = layer.add_file(Path::new(path.trim_start_matches('/')), from);
            added.with_context(|| format!("cannot read {}; build the project", from.display()))?;
            packed.layers.push(layer.finish()?);
        }
        for (path, from) in &self.named {
            let mut others = self.named.iter().map(|(other, _)| other);
            let below = others.find(|other| *other != path && Path::new(other).starts_with(path));
            if let Some(other) = below.filter(|_| from.is_file() && path != "/") {
                bail!("[files] {path:?} is a file, so it cannot contain {other:?}");
            }
            let added = packed.add_named(self, (path, from), &mut lister);
            added.with_context(|| format!("[files] {path:?}"))?;
        }
        if let Some((dir, fallback)) = &self.site {
            let added = packed.add_site(self, (dir, fallback.as_deref()), has_program, &mut lister);
            added.context("the static site")?;
        }
        ensure!(
            packed.roles.read_only.len() <= READ_ONLY_MAX,
            "an image can have {READ_ONLY_MAX} directories; name a common parent in [files]"
        );
        packed.warnings.extend(lister.warnings);
        Ok(packed)
    }
}

impl Packed {
    fn add_built(&mut self, project: &Path, lister: &mut Lister) -> anyhow::Result<()> {
        let (built, none) = (adapter::Output::of(project), |_: &OsStr| false);
        if built.shared.exists() {
            let dirs = std::fs::read_dir(&built.shared)?.map(|dir| Ok(dir?.file_name()));
            let mut names = dirs.collect::<std::io::Result<Vec<_>>>()?;
            names.sort();
            for name in names {
                let entries = lister.list(&built.shared.join(&name), none)?;
                let pack = || Ok(layer_of(Path::new(&name), &entries, true)?.finish()?);
                self.layers
                    .push(layer_cache::get(&built.layers.join(&name), &entries, pack)?);
                self.roles.read_only.push(format!("/{}", name.display()));
            }
        }
        if built.files.exists() {
            let mut entries = lister.list(&built.files, none)?;
            // The adapter has copied the project to a directory below the root, and does not know the flags.
            entries.retain(|entry| {
                let original = project.join(PathBuf::from_iter(entry.name.iter().skip(1)));
                entry.is_dir
                    || !(original.canonicalize()).is_ok_and(|real| lister.private.contains(&real))
            });
            self.layers
                .push(layer_of(Path::new(""), &entries, true)?.finish()?);
        }
        Ok(())
    }

    fn entries(&mut self, listing: Listing) -> Vec<Entry> {
        if let Some(note) = listing.note() {
            eprintln!("{note}");
        }
        self.warnings.extend(listing.warnings);
        listing.entries
    }

    fn add_named(
        &mut self,
        files: &Files,
        (path, from): (&str, &Path),
        lister: &mut Lister,
    ) -> anyhow::Result<()> {
        let inner = Path::new(path.trim_start_matches('/'));
        let metadata = from.metadata();
        let metadata = metadata.with_context(|| format!("cannot read {}", from.display()))?;
        self.inputs.push(from.to_owned());
        if metadata.is_dir() {
            let entries = self.entries(files.list(from, lister)?);
            self.layers.push(layer_of(inner, &entries, true)?.finish()?);
            self.inputs.extend(entries.into_iter().map(|one| one.path));
            if path != "/" && !self.roles.read_only.iter().any(|known| known == path) {
                self.roles.read_only.push(path.to_owned());
            }
            return Ok(());
        }
        ensure!(metadata.is_file(), "{} is not a file", from.display());
        ensure!(path != "/", "a file needs its name in the image");
        lister.count(from, metadata.len())?;
        let mut layer = FileLayer::new(true);
        let added = layer.add_file(inner, from);
        added.with_context(|| format!("cannot read {}", from.display()))?;
        self.layers.push(layer.finish()?);
        Ok(())
    }

    fn add_site(
        &mut self,
        files: &Files,
        (dir, fallback): (&Path, Option<&str>),
        has_program: bool,
        lister: &mut Lister,
    ) -> anyhow::Result<()> {
        let mut entries = self.entries(files.list(dir, lister)?);
        self.inputs.push(dir.to_owned());
        self.inputs
            .extend(entries.iter().map(|one| one.path.clone()));
        let files = entries.iter().filter(|entry| !entry.is_dir);
        euston_builder::server_code::check_site(dir, files.map(|entry| entry.name.as_path()))?;
        entries.retain(|entry| !is_rules(&entry.name.to_string_lossy()));
        let (names, rules) = (file_names(&entries), Rules::read(dir)?);
        let has = |name: &str| names.contains(name);
        if let Some(fallback) = fallback.filter(|name| !has(name)) {
            bail!("static.fallback: {} has no {fallback}", dir.display());
        }
        ensure!(
            has_program || !names.is_empty(),
            "{} has no file to serve",
            dir.display()
        );
        if !has_program && fallback.is_none() && !has(INDEX_PAGE) {
            let warning = format!("{} has no {INDEX_PAGE}, so / gets a 404", dir.display());
            self.warnings.push(warning);
        }
        if has_program && dir.join(FILE).exists() {
            let warning = "static.directory is the project itself, so its source code is published";
            self.warnings.push(warning.to_owned());
        }
        self.warnings.extend(site_warnings(&entries));
        self.warnings.extend(rules.warnings(&names));
        let mut layer = layer_of(Path::new(SITE_DIRECTORY), &entries, false)?;
        rules.add_to(&mut layer)?;
        self.layers.push(layer.finish()?);
        self.site_rules = rules.kinds();
        self.site_files = Some(names);
        self.roles.site = Some(SiteSettings {
            fallback: fallback.map(str::to_owned),
        });
        Ok(())
    }
}

/// Guests' own file servers derive entity tags from the times of files.
fn layer_of(at: &Path, entries: &[Entry], keeps_times: bool) -> anyhow::Result<FileLayer> {
    let mut layer = FileLayer::new(keeps_times);
    if at != Path::new("") {
        layer.add_directory(at)?;
    }
    for Entry { name, path, is_dir } in entries {
        let added = match is_dir {
            true => layer.add_directory(&at.join(name)),
            false => layer.add_file(&at.join(name), path),
        };
        added.with_context(|| format!("cannot read {}", path.display()))?;
    }
    Ok(layer)
}

/// One for the first file of each kind that a site probably should not have.
fn site_warnings(entries: &[Entry]) -> impl Iterator<Item = String> {
    let private = entries.iter().find(|entry| {
        let name = entry.name.to_string_lossy();
        name.ends_with("node_modules") || PRIVATE_ENDINGS.iter().any(|end| name.ends_with(end))
    });
    let private =
        private.map(|entry| format!("{:?} is published; move it if it is private", entry.path));
    let modified = |path: &Path| path.metadata().ok()?.modified().ok();
    let stale = entries.iter().find_map(|Entry { path, .. }| {
        let name = path.to_str()?;
        let original = Some(uncompressed(name)).filter(|original| *original != name)?;
        let lag = modified(Path::new(original))?
            .duration_since(modified(path)?)
            .ok()?;
        (lag > CHECKOUT_TIME)
            .then(|| format!("{path:?} is older than {original:?}, and browsers get it instead"))
    });
    private.into_iter().chain(stale)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::time::SystemTime;

    use super::*;

    #[test]
    fn likely_mistakes_are_named() {
        let dir = tempfile::tempdir().unwrap();
        let pack = |settings: &str| {
            fs::write(dir.path().join(FILE), settings).unwrap();
            let project = Project::find(dir.path()).unwrap().unwrap();
            match Files::of_project(&project).pack(project.guest().is_some()) {
                Ok(packed) => packed.warnings.join("\n"),
                Err(error) => format!("{error:#}"),
            }
        };
        let site = "static.directory = '.'";
        let [_, compressed] = ["index.html", "index.html.gz"]
            .map(|name| fs::File::create(dir.path().join(name)).unwrap());
        assert_eq!(pack(site), "");
        compressed.set_modified(SystemTime::UNIX_EPOCH).unwrap();
        fs::write(dir.path().join("server.key"), "").unwrap();
        for (settings, expected) in [
            (site, "index.html.gz\" is older than"),
            (site, "server.key\" is published"),
            (
                "static = {directory = '.', fallback = 'app.html'}",
                "has no app.html",
            ),
            (
                "source = 'a.wasm'\nstatic.directory = '.'",
                "its source code is published",
            ),
            (
                "source = 'a.wasm'\nfiles = {'/a' = 'index.html', '/a/b' = 'index.html'}",
                "cannot contain \"/a/b\"",
            ),
        ] {
            let text = pack(settings);
            assert!(text.contains(expected), "{settings}: {text}");
        }
    }
}
