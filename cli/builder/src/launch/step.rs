//! One simple command of a start or of a build.

use std::collections::BTreeMap;
use std::rc::Rc;

use super::paths::{Paths, resolve};
use crate::tree::{Tree, file_name, join};

const PORT_OPTIONS: &[&str] = &[
    "--port", "-port", "-p", "--bind", "-b", "--listen", "-listen", "--addr", "-addr", "--http",
];

pub(crate) type Variables = BTreeMap<String, Variable>;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Variable {
    /// `FILE:LINE` of its definition.
    pub(crate) place: String,
    /// `None` if it is only known in a build or a container.
    pub(crate) value: Option<String>,
}

#[derive(Clone, Debug)]
pub(crate) struct Step {
    /// `FILE:LINE`, or the path of a `package.json`.
    pub(crate) place: String,
    /// Not empty. A word whose value is not known keeps its variables.
    pub(crate) words: Vec<String>,
    /// Its environment, with the Dockerfile's.
    pub(crate) variables: Rc<Variables>,
    /// Whether it has a pipe, a pattern, a redirection, or a word whose value is not known.
    pub(crate) needs_shell: bool,
    pub(crate) is_conditional: bool,
    pub(crate) is_background: bool,
    /// How many of it run at once, if that is known.
    pub(crate) copies: Option<u32>,
    /// The script of a `package.json` that it is part of, unless that got further arguments.
    pub(crate) script: Option<String>,
    /// Its working directory in the image, if that is known.
    pub(super) working_dir: Option<String>,
    pub(super) paths: Rc<Paths>,
}

impl Step {
    /// The name of its program.
    pub(crate) fn program(&self) -> &str {
        self.words.first().map_or("", |word| file_name(word))
    }

    pub(crate) fn has_word(&self, words: &[&str]) -> bool {
        self.words.iter().any(|word| words.contains(&word.as_str()))
    }

    /// The absolute path in the image for which a word stands.
    pub(crate) fn image_path(&self, word: &str) -> Option<String> {
        let directory = self
            .working_dir
            .as_deref()
            .or(word.starts_with('/').then_some(""));
        Some(resolve(directory?, word))
    }

    /// The path in the project for which a word stands, whether or not that exists.
    pub(crate) fn path(&self, word: &str) -> Option<String> {
        self.paths.in_project(&self.image_path(word)?).or_else(|| {
            // Below a working directory that is the image's root.
            let directory = self.paths.in_project(self.working_dir.as_deref()?)?;
            (!word.starts_with('/')).then(|| join(&directory, word))
        })
    }

    /// Its working directory in the project.
    pub(crate) fn directory(&self) -> Option<String> {
        self.path(".")
    }

    /// Its words, with the project's files relative to the project instead of absolute.
    pub(crate) fn local_words(&self, tree: &Tree) -> Vec<String> {
        let local = |word: &str| {
            let path = self.path(word).filter(|_| word.starts_with('/'))?;
            let is_file = tree.below(&path).next().is_some() || file_name(&path).contains('.');
            match path.as_str() {
                "" => Some(".".to_owned()),
                _ => (is_file || tree.has(&path)).then_some(path),
            }
        };
        let words = self.words.iter().map(|word| match word.split_once('=') {
            Some((option, value)) => local(value).map(|path| format!("{option}={path}")),
            None => local(word),
        });
        let words = words.zip(&self.words);
        Vec::from_iter(words.map(|(local, word)| local.unwrap_or_else(|| word.clone())))
    }

    /// The port that its arguments name.
    pub(crate) fn port(&self) -> Option<u16> {
        let is_address = |word: &&str| {
            word.starts_with(':') || word.starts_with("0.0.0.0:") || word.starts_with("[::]:")
        };
        let values = self.words.iter().filter_map(|word| word.rsplit('=').next());
        let named = PORT_OPTIONS.iter().filter_map(|name| self.option(&[name]));
        let mut ports = named
            .chain(values.filter(is_address))
            .map(|text| text.rsplit(':').next()?.parse().ok());
        ports.find_map(|port| port.filter(|port| *port != 0))
    }

    /// The value of the first of these options, as in `-w 4`, `-w4` or `--workers=4`.
    pub(crate) fn option(&self, names: &[&str]) -> Option<&str> {
        self.words
            .iter()
            .enumerate()
            .skip(1)
            .find_map(|(index, word)| {
                names
                    .iter()
                    .find_map(|name| match word.strip_prefix(name)? {
                        "" => self.words.get(index + 1).map(String::as_str),
                        rest if name.len() == 2
                            && rest.starts_with(|c: char| c.is_ascii_digit()) =>
                        {
                            Some(rest)
                        }
                        rest => rest.strip_prefix('='),
                    })
            })
    }
}
