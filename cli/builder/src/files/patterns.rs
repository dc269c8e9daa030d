//! The patterns of `.dockerignore` and `.gitignore`. Paths are relative to the project.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::mpsc;
use std::time::Duration;

use anyhow::Context;
use euston_machine::text_file;
use glob::{MatchOptions, Pattern};

use crate::tree::join;

pub(super) const DOCKER: &str = ".dockerignore";
pub(super) const GIT: &str = ".gitignore";
const GIT_TIMEOUT: Duration = Duration::from_secs(30);

const OPTIONS: MatchOptions = MatchOptions {
    case_sensitive: true,
    require_literal_separator: true,
    require_literal_leading_dot: false,
};
const CLASSES: [(&str, &str); 5] = [
    ("[:digit:]", "0-9"),
    ("[:lower:]", "a-z"),
    ("[:upper:]", "A-Z"),
    ("[:alpha:]", "a-zA-Z"),
    ("[:alnum:]", "a-zA-Z0-9"),
];

struct Rule {
    pattern: Pattern,
    /// False for an exception.
    excludes: bool,
    is_for_directories: bool,
}

impl Rule {
    /// `None` if the pattern is invalid.
    fn new(pattern: &str, excludes: bool) -> Option<Self> {
        let parts = pattern.split('/').map(|part| match part {
            "**" => Some(part.to_owned()),
            _ => translate(part),
        });
        let pattern = Pattern::new(&parts.collect::<Option<Vec<_>>>()?.join("/")).ok()?;
        Some(Self {
            pattern,
            excludes,
            is_for_directories: false,
        })
    }

    /// `None` for a comment, and for an invalid pattern, which matches nothing in Git.
    fn of_git(line: &str) -> Option<Self> {
        let trimmed = line.trim_end_matches(' ');
        let has_escaped_space = trimmed.ends_with('\\') && trimmed.len() < line.len();
        let line = &line[..trimmed.len() + usize::from(has_escaped_space)];
        let exception = line.strip_prefix('!');
        let whole = exception.unwrap_or(line);
        let name = whole.strip_suffix('/').unwrap_or(whole);
        let pattern = match name.contains('/') {
            _ if name.is_empty() || line.starts_with('#') => return None,
            true => name.strip_prefix('/').unwrap_or(name).to_owned(),
            false => format!("**/{name}"),
        };
        Some(Self {
            is_for_directories: name != whole,
            ..Self::new(&pattern, exception.is_none())?
        })
    }

    fn matches(&self, path: &Path, is_dir: bool) -> bool {
        (is_dir || !self.is_for_directories) && self.pattern.matches_path_with(path, OPTIONS)
    }
}

/// One name of a pattern in the syntax of `glob`, which has no escapes, no `[^a]` and no `**` within a name.
fn translate(name: &str) -> Option<String> {
    let name = CLASSES
        .iter()
        .fold(name.to_owned(), |name, (class, range)| {
            name.replace(class, range)
        });
    let (mut text, mut chars) = (String::new(), name.chars().peekable());
    while let Some(c) = chars.next() {
        match c {
            '\\' => text += &Pattern::escape(&chars.next()?.to_string()),
            '*' if text.ends_with('*') => {}
            '[' => {
                text.push('[');
                text.extend(chars.next_if(|c| matches!(c, '!' | '^')).map(|_| '!'));
                text.extend(chars.next_if_eq(&']'));
                while let Some(c) = Some(chars.next()?).filter(|c| *c != ']') {
                    text.push(if c == '\\' { chars.next()? } else { c });
                }
                text.push(']');
            }
            _ => text.push(c),
        }
    }
    Some(text)
}

/// Unlike Git's, these patterns start at the top, and an exception also applies inside an excluded directory.
pub(super) struct Docker(Vec<Rule>);

impl Docker {
    pub(super) fn read(root: &Path) -> anyhow::Result<Option<Self>> {
        let text = text_file::read_optional(&root.join(DOCKER))?;
        text.as_deref().map(Self::parse).transpose()
    }

    pub(super) fn parse(text: &str) -> anyhow::Result<Self> {
        let mut rules = Vec::new();
        for (index, line) in text.lines().enumerate() {
            let rule = line.trim();
            if rule.is_empty() || line.starts_with('#') {
                continue;
            }
            let exception = rule.strip_prefix('!');
            let mut pattern = join("", exception.unwrap_or(rule).trim());
            // A leading `**` needs no slash.
            if pattern.starts_with("**") && !pattern.starts_with("**/") {
                pattern.insert_str(0, "**/");
            }
            let invalid = || format!("{DOCKER}:{}: {rule:?} is not a valid pattern", index + 1);
            rules.push(Rule::new(&pattern, exception.is_none()).with_context(invalid)?);
        }
        Ok(Self(rules))
    }

    /// The number of the last pattern that matches the path or a parent, if that pattern excludes it.
    pub(super) fn excluding(&self, path: &Path) -> Option<usize> {
        let paths = || path.ancestors().filter(|one| *one != Path::new(""));
        let last = (self.0.iter()).rposition(|rule| paths().any(|one| rule.matches(one, true)));
        last.filter(|index| self.0[*index].excludes)
    }

    /// Whether an exception names a path inside the directory.
    pub(super) fn has_exception_in(&self, directory: &Path) -> bool {
        let mut exceptions = self.0.iter().filter(|rule| !rule.excludes);
        exceptions.any(|rule| Path::new(rule.pattern.as_str()).starts_with(directory))
    }

    /// Whether a later exception may apply inside this excluded directory.
    pub(super) fn has_exception_after(&self, directory: &Path) -> bool {
        let later = self.excluding(directory).map(|index| &self.0[index..]);
        later.is_some_and(|rules| rules.iter().any(|rule| !rule.excludes))
    }
}

/// The files of the project's directories, and of those above it in its repository.
pub(super) struct Git {
    root: PathBuf,
    /// The highest directory whose file applies.
    top: PathBuf,
    files: BTreeMap<PathBuf, Vec<Rule>>,
    /// Git ignores no file that it tracks. Read at the first match.
    tracked: Option<BTreeSet<PathBuf>>,
}

impl Git {
    /// `root` is canonical.
    pub(super) fn new(root: &Path) -> anyhow::Result<Self> {
        let top = root.ancestors().find(|dir| dir.join(".git").exists());
        let mut git = Self {
            root: root.to_owned(),
            top: top.unwrap_or(root).to_owned(),
            files: BTreeMap::new(),
            tracked: None,
        };
        // A repository that ignores the project says nothing about its files.
        if git.matches(root, true)? {
            root.clone_into(&mut git.top);
        }
        Ok(git)
    }

    pub(super) fn excludes(&mut self, path: &Path, is_dir: bool) -> anyhow::Result<bool> {
        if !self.matches(&self.root.join(path), is_dir)? {
            return Ok(false);
        }
        let tracked = self.tracked.get_or_insert_with(|| tracked(&self.root));
        Ok(!has_within(tracked, path))
    }

    /// The nearest file decides, and nothing returns from an excluded directory.
    fn matches(&mut self, path: &Path, is_dir: bool) -> anyhow::Result<bool> {
        let top = self.top.clone();
        let chain = Vec::from_iter(path.ancestors().take_while(|one| one.starts_with(&top)));
        for (index, one) in chain.iter().enumerate() {
            for directory in &chain[index + 1..] {
                let (name, mut rules) =
                    (one.strip_prefix(directory)?, self.file(directory)?.iter());
                match rules.rfind(|rule| rule.matches(name, is_dir || index > 0)) {
                    Some(rule) if rule.excludes => return Ok(true),
                    Some(_) => break,
                    None => {}
                }
            }
        }
        Ok(false)
    }

    fn file(&mut self, directory: &Path) -> anyhow::Result<&[Rule]> {
        if !self.files.contains_key(directory) {
            let text = text_file::read_optional(&directory.join(GIT))?.unwrap_or_default();
            let rules = text.lines().filter_map(Rule::of_git).collect();
            self.files.insert(directory.to_owned(), rules);
        }
        Ok(&self.files[directory])
    }
}

/// Whether the set has the path, or one below it.
pub(super) fn has_within(all: &BTreeSet<PathBuf>, path: &Path) -> bool {
    let next = all.range(path.to_owned()..).next();
    next.is_some_and(|one| one.starts_with(path))
}

/// Empty without Git or a repository.
fn tracked(root: &Path) -> BTreeSet<PathBuf> {
    let mut git = Command::new("git");
    git.args(["-c", "core.fsmonitor=false", "ls-files", "-z"]);
    git.current_dir(root).stdin(Stdio::null());
    let (sender, receiver) = mpsc::channel();
    std::thread::spawn(move || sender.send(git.output().ok()));
    let output = receiver.recv_timeout(GIT_TIMEOUT).ok().flatten();
    let names = output.map(|output| output.stdout).unwrap_or_default();
    let names = String::from_utf8_lossy(&names);
    names.split_terminator('\0').map(PathBuf::from).collect()
}
