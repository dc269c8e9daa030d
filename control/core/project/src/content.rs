//! The keys that say what goes into the image: `[build]`, `[files]` and `[static]`.

use std::path::{Component, Path, PathBuf};

use crate::reader::{Invalid, Reader};
use crate::values::{self, SecretReference};

/// A library that the binary carries, which builds a project of one language.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Adapter {
    /// An ASGI or WSGI application.
    Python,
    /// A `fetch` handler or a Node.js server, also in JavaScript.
    Typescript,
    /// A main package of a Go module.
    Go,
    /// A Rust binary that runs on tokio.
    Tokio,
}

impl Adapter {
    /// Its value of `build.adapter`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Python => "python",
            Self::Typescript => "typescript",
            Self::Go => "go",
            Self::Tokio => "tokio",
        }
    }

    /// Whether it builds a program with its own `main`, and not a handler.
    pub fn builds_command(self) -> bool {
        matches!(self, Self::Go | Self::Tokio)
    }

    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let mut all = [Self::Python, Self::Typescript, Self::Go, Self::Tokio].into_iter();
        all.find(|adapter| adapter.name() == text).ok_or_else(|| {
            "expected go, tokio, python or typescript (also for JavaScript)".to_owned()
        })
    }
}

/// A directory whose files the node serves.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Site {
    /// Relative to `euston.toml`.
    pub directory: PathBuf,
    /// The file for pages that do not exist, relative to the directory.
    pub fallback: Option<String>,
}

impl Site {
    pub(crate) fn read(keys: &mut Reader) -> Result<Option<Self>, Invalid> {
        let directory = keys.string("static.directory", values::path)?;
        let fallback = keys.string("static.fallback", |text| {
            let file = shortest(text).filter(|file| !file.is_empty());
            file.ok_or_else(|| "expected a file of the directory, such as index.html".to_owned())
        })?;
        Ok(directory.map(|directory| Self {
            directory,
            fallback,
        }))
    }
}

/// An absolute path in the image, and the project's file or directory.
pub(crate) fn file(path: &str, source: &str) -> Result<(String, PathBuf), String> {
    let inner = shortest(path).filter(|_| path.starts_with('/'));
    let inner = inner.ok_or("expected \"/PATH\" = \"FILE OR DIRECTORY\"")?;
    if Path::new(&inner).starts_with(".euston") {
        return Err("/.euston is reserved".to_owned());
    }
    Ok((format!("/{inner}"), values::path(source)?))
}

/// An absolute path in the image, and the main package that is built for it.
pub(crate) fn program(path: &str, entry: &str) -> Result<(String, String), String> {
    let is_file =
        |path: &str| path.starts_with('/') && shortest(path).is_some_and(|one| !one.is_empty());
    match is_file(path) {
        true => Ok((file(path, ".")?.0, values::nonempty(entry)?)),
        false => Err("expected \"/PATH\" = \"PACKAGE\"".to_owned()),
    }
}

/// A path below the project's directory.
pub(crate) fn kept(text: &str) -> Result<String, String> {
    let inner = shortest(text).filter(|path| !path.is_empty() && !text.starts_with('/'));
    let inner = inner.filter(|path| !path.contains(['*', '?']));
    inner.ok_or_else(|| "expected a relative path inside the project, without wildcards".to_owned())
}

/// `reference` is `SECRET/KEY`, or `SECRET` if the key is the file's name.
pub(crate) fn secret_file(path: &str, reference: &str) -> Result<SecretReference, String> {
    let inner = shortest(path).filter(|inner| path.starts_with('/') && !inner.is_empty());
    let inner = inner.ok_or("expected \"/PATH\" = \"SECRET/KEY\"")?;
    let name = inner.rsplit('/').next().unwrap_or_default();
    let reference = match reference.contains('/') {
        true => reference.to_owned(),
        false => format!("{reference}/{name}"),
    };
    Ok(SecretReference {
        name: file(path, ".")?.0,
        ..values::secret("FILE", &reference)?
    })
}

pub(crate) fn flag(text: &str) -> Result<String, String> {
    match text.starts_with('-') {
        true => Ok(text.to_owned()),
        false => Err("expected a flag with its value, such as -tags=prod".to_owned()),
    }
}

/// The path without `.` and extra slashes; `None` if it has `..`.
fn shortest(path: &str) -> Option<String> {
    let mut names = Vec::new();
    for component in Path::new(path).components() {
        match component {
            Component::Normal(name) => names.push(name.to_str()?),
            Component::ParentDir => return None,
            _ => {}
        }
    }
    Some(names.join("/"))
}

#[cfg(test)]
mod tests {
    use crate::Settings;

    #[test]
    fn paths_are_normalised_and_incomplete_settings_are_refused() {
        let text = "files.'//a/./b/' = 'c'\nstatic = {directory = 'd', fallback = '/e.html'}";
        let file = Settings::parse(text).unwrap();
        assert_eq!(file.files, [("/a/b".to_owned(), "c".into())]);
        assert_eq!(file.site.unwrap().fallback.unwrap(), "e.html");
        for (text, message) in [
            ("files.a = 'b'", "expected \"/PATH\""),
            ("files.'/a/../b' = 'b'", "expected \"/PATH\""),
            ("files.'/.euston/static' = 'b'", "reserved"),
            ("files = {'/a' = 'b', '/a/' = 'c'}", "/a is named twice"),
            ("build.keep = ['a']", "requires `ignore-file = true`"),
            ("build.keep = ['*.mo']", "without wildcards"),
            ("build.keep = ['../a']", "inside the project"),
            ("secret-files.a = 'b'", "\"SECRET/KEY\""),
            ("secret-files.'/a b' = 'c'", "SECRET or SECRET/KEY"),
            ("secret-files = {'/a' = 'b', '/a/b' = 'b'}", "/a is a file"),
            ("secret-files = {'/a' = 'b', '//a' = 'b'}", "/a is a file"),
            (
                "secret-files.'/a' = 'b'\nvolumes.'/a' = 'c'",
                "/a is a file",
            ),
            ("[static]", "requires `directory`"),
            ("static.fallback = 'a'", "requires `directory`"),
            ("static.directry = 'a'", "did you mean `directory`?"),
            ("static = {directory = 'a', fallback = '../b'}", "a file of"),
            ("build.adapter = 'java'", "python or typescript"),
            ("build.adapter = 'python'", "requires `entry`"),
            ("protocol = 'https'", "http, grpc or tcp"),
            ("image.working-dir = 'app'", "absolute"),
            ("image.cmd = ['--quiet']", "the program's path"),
            ("image.entrypoint = ['/bin/sh', '-c']", "no shell"),
            ("build.entry = 'a.py'", "requires `adapter`"),
            ("build.flags = ['-tags', 'a']", "such as -tags=prod"),
            ("build.flags = ['-a']", "requires the adapter `go`"),
            ("build.programs.'/a' = 'b'", "requires the adapter `go`"),
            ("build.programs.'/' = 'b'", "\"PACKAGE\""),
            ("build.programs.'/.euston/a' = 'b'", "reserved"),
            (
                "build = {adapter = 'go', entry = '.', programs.'/a' = 'b'}\nimage.cmd = ['/a']",
                "/a is named twice",
            ),
            (
                "source = 'a.wasm'\nbuild = {adapter = 'python', entry = 'a.py'}",
                "cannot be combined with `source`",
            ),
        ] {
            let error = Settings::parse(text).unwrap_err();
            assert!(error.message.contains(message), "{text}: {error}");
        }
    }
}
