//! What a project's Procfile, Dockerfile and start scripts run, for every language. No I/O.
//!
//! `script` follows wrappers, scripts and process managers down to simple commands, and `paths` finds the project's file for a path in an image.

mod managers;
mod paths;
mod procfile;
mod purpose;
mod script;
mod server;
mod step;
mod workspaces;
mod wrappers;

use std::path::Path;
use std::rc::Rc;

use euston_project::Adapter;

pub(crate) use self::managers::{ini_entries, is_uwsgi_command};
use self::paths::Paths;
pub(crate) use self::purpose::is_worker_name;
use self::script::Shell;
pub(crate) use self::server::{Migration, Server};
pub(crate) use self::step::{Step, Variable, Variables};
use crate::docker::{self, Image};
use crate::tree::{Tree, is_within};

/// The port of a server that takes it from `PORT`, unless its files name one.
pub(crate) const DEFAULT_PORT: u16 = 8080;

#[derive(Debug, Default)]
pub(crate) struct Launch {
    pub(crate) image: Option<Image>,
    /// The Dockerfile's `ENV`.
    pub(crate) variables: Variables,
    /// The commands of the Dockerfile's `ENTRYPOINT` and `CMD`.
    pub(crate) container: Vec<Step>,
    /// The commands of its `RUN` instructions, each with whether it changes the image itself.
    pub(crate) build: Vec<(Step, bool)>,
    /// The commands of the Procfile's `web`.
    pub(crate) web: Vec<Step>,
    /// The commands of its `release`.
    pub(crate) release: Vec<Step>,
    /// Its other processes, by name.
    pub(crate) workers: Vec<(String, Vec<Step>)>,
    /// What could not be read.
    pub(crate) warnings: Vec<String>,
    paths: Rc<Paths>,
}

impl Launch {
    /// `code` is a file of the service, or empty if that is still to be found.
    pub(crate) fn read(tree: &Tree, adapter: Adapter, code: &str) -> Self {
        let mut launch = Self::default();
        if let Some(path) = docker::candidates(tree, adapter, code).first() {
            match docker::read(tree, adapter, path) {
                Ok(image) => launch.read_image(tree, image),
                Err(error) => launch.warnings.push(format!(
                    "{path}:{}: {}; copy its settings to euston.toml",
                    error.line, error.message
                )),
            }
        }
        let paths = Rc::new(launch.paths.with_project_at(paths::BUILDPACK_ROOT));
        for process in procfile::read(tree.text(procfile::FILE), &mut launch.warnings) {
            let mut shell = launch.shell(tree, &paths, paths::BUILDPACK_ROOT);
            let steps = shell.run_line(&process.place, &process.script);
            match process.name.as_str() {
                "web" => launch.web = steps,
                "release" => launch.release = steps,
                _ => launch.workers.push((process.name, steps)),
            }
        }
        launch
    }

    fn read_image(&mut self, tree: &Tree, image: Image) {
        let (config, details) = (&image.file.config, &image.details);
        self.paths = Rc::new(Paths::of(&image));
        for (name, definition) in &details.variables {
            let (place, value) = (image.place(definition.line), definition.value.clone());
            self.variables
                .insert(name.clone(), Variable { place, value });
        }
        let root = Rc::new(Paths::default().with_project_at(paths::BUILDPACK_ROOT));
        for (line, step) in &details.steps {
            let directory = format!("{}/{}", paths::BUILDPACK_ROOT, step.directory);
            let mut shell = Shell::for_build(tree, &root, &directory);
            let steps = shell.run_words(&image.place(*line), step.words.clone());
            self.build
                .extend(steps.into_iter().map(|one| (one, step.is_final)));
        }
        let words = [&config.entrypoint[..], &config.cmd[..]].concat();
        let start = details.start_line.map(|line| image.place(line));
        let directory = config.working_dir.clone().unwrap_or_else(|| "/".to_owned());
        self.image = Some(image);
        if let Some(place) = start {
            self.container = self
                .shell(tree, &self.paths, &directory)
                .run_words(&place, words);
        }
    }

    fn shell<'a>(&self, tree: &'a Tree, paths: &Rc<Paths>, directory: &str) -> Shell<'a> {
        let exposed = self.image.iter().flat_map(|image| &image.file.ports).next();
        Shell::new(
            tree,
            paths,
            directory,
            self.variables.clone(),
            exposed.copied(),
        )
    }

    /// The commands of a script of the `package.json` in `directory`, with those of its `pre` and `post` scripts.
    pub(crate) fn package_script(&self, tree: &Tree, directory: &str, name: &str) -> Vec<Step> {
        let paths = Rc::new(Paths::default().with_project_at(paths::BUILDPACK_ROOT));
        let directory = format!("{}/{directory}", paths::BUILDPACK_ROOT);
        self.shell(tree, &paths, &directory)
            .run_package_script(name)
    }

    /// The commands that start the service: the Procfile's, and the Dockerfile's.
    pub(crate) fn starts(&self) -> impl Iterator<Item = &[Step]> {
        [&self.web[..], &self.container[..]]
            .into_iter()
            .filter(|steps| !steps.is_empty())
    }

    /// The words of the commands that build and then start the service, which tell its program from others.
    pub(crate) fn words(&self) -> Vec<String> {
        let built = self.image.iter().flat_map(|image| &image.file.run_words);
        let started = self
            .web
            .iter()
            .chain(&self.container)
            .flat_map(|step| &step.words);
        built.chain(started).cloned().collect()
    }

    /// As [`Self::project_path`], but only in the copied directory that contains the working directory, or above it, where an interpreter's image has the project.
    pub(crate) fn moved_path(&self, path: &str) -> Option<String> {
        let config = self.image.as_ref().map(|image| &image.file.config);
        let Some(directory) = config.and_then(|config| config.working_dir.as_deref()) else {
            let inner = Path::new(path).strip_prefix(paths::BUILDPACK_ROOT).ok()?;
            return Some(inner.to_str()?.to_owned()).filter(|_| self.image.is_none());
        };
        let above = Path::new(directory).ancestors().filter_map(Path::to_str);
        let root = above
            .take_while(|one| *one != "/" && self.project_path(one).is_some())
            .last()
            .unwrap_or(directory);
        self.project_path(path)
            .filter(|_| path != "/" && (is_within(path, root) || is_within(root, path)))
    }

    /// The project's file or directory that the image has at an absolute path.
    pub(crate) fn project_path(&self, path: &str) -> Option<String> {
        self.paths.in_project(path)
    }
}
