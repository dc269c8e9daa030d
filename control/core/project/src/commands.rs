//! The tables `[release]` and `[[workers]]`: other commands of the same guest.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::reader::{Invalid, Reader};
use crate::values;

const RELEASE_TIMEOUT: Duration = Duration::from_secs(600);
const WORKERS_MAX: usize = 32;
const SHELL_CHARACTERS: &str = "|&;<>()$`\\\"'*?#\n";

/// Runs before the rollout of a new release.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ReleaseCommand {
    /// The guest's arguments.
    pub args: Vec<String>,
    /// From the start of its container.
    pub timeout: Duration,
}

/// Keeps running beside the application, without a port.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Worker {
    /// Unique in the project.
    pub name: String,
    /// The guest's arguments.
    pub args: Vec<String>,
    /// The number of its pods.
    pub replicas: i32,
}

impl ReleaseCommand {
    pub(crate) fn read(keys: &mut Reader) -> Result<Option<Self>, Invalid> {
        let args = command(keys, "release.command")?;
        let timeout = keys
            .string("release.timeout", values::request_timeout)?
            .unwrap_or(RELEASE_TIMEOUT);
        Ok(args.map(|args| Self { args, timeout }))
    }
}

impl Worker {
    pub(crate) fn read_all(keys: &mut Reader) -> Result<Vec<Self>, Invalid> {
        let is_list = keys.is_list("workers")?;
        keys.require(
            "workers",
            is_list,
            "expected tables, as in [[workers]]; a number belongs under [sandbox]",
        )?;
        let mut names = BTreeSet::new();
        let all = keys.tables("workers", |keys| {
            let (name, args) = (
                keys.string("name", values::name)?,
                command(keys, "command")?,
            );
            let replicas = keys.number("replicas", 0..=i32::MAX.into())?.unwrap_or(1);
            keys.require(
                "name",
                names.insert(name.clone()),
                "another worker has this name",
            )?;
            Ok(match (name, args) {
                (Some(name), Some(args)) => Ok(Self {
                    name,
                    args,
                    replicas,
                }),
                (None, _) => Err("name"),
                (_, None) => Err("command"),
            })
        })?;
        keys.require(
            "workers",
            all.len() <= WORKERS_MAX,
            &format!("expected at most {WORKERS_MAX}"),
        )?;
        Ok(all)
    }
}

/// A list of words, or a line that a shell would only split.
fn command(keys: &mut Reader, key: &'static str) -> Result<Option<Vec<String>>, Invalid> {
    let words = match keys.is_list(key)? {
        true => Some(keys.list(key, |word| Ok(word.to_owned()))?),
        false => keys.string(key, split)?,
    };
    let first = words.iter().flatten().next();
    keys.require(
        key,
        first.is_some_and(|word| !word.is_empty()),
        "must not be empty",
    )?;
    Ok(words)
}

fn split(line: &str) -> Result<Vec<String>, String> {
    match line
        .trim()
        .chars()
        .find(|one| SHELL_CHARACTERS.contains(*one))
    {
        Some(special) => Err(format!(
            "there is no shell to interpret {special:?}; write one command as a list, such as [\"a\", \"b c\"]"
        )),
        None => Ok(line.split_whitespace().map(str::to_owned).collect()),
    }
}

#[cfg(test)]
mod tests {
    use crate::Settings;

    #[test]
    fn a_command_is_a_list_or_a_line_without_shell_syntax() {
        for (text, expected) in [
            (
                "release.command = ' a  b --c=d '",
                r#"[["a", "b", "--c=d"]]"#,
            ),
            (
                "args = ['x']\n[[workers]]\nname = 'a'\ncommand = ['a', '$b c']",
                r#"[["x"], ["a", "$b c"]]"#,
            ),
            ("release.command = 'a && b'", "no shell to interpret '&'"),
            (r#"release.command = "a\nb""#, "no shell"),
            ("release.command = []", "must not be empty"),
            ("release.command = ' '", "must not be empty"),
            ("release.timeout = '1m'", "release: requires `command`"),
            ("release.comand = 'a'", "did you mean `command`?"),
            ("workers = 4", "belongs under [sandbox]"),
            ("workers = [{ name = 'a' }]", "requires `command`"),
            (
                "workers = [{ name = 'a', command = 'a' }, { name = 'a', command = 'b' }]",
                "another worker",
            ),
            (
                "build = { adapter = 'python', entry = 'a' }\nrelease.command = 'a'",
                "release: requires `mode",
            ),
        ] {
            let found = Settings::parse(text).map_or_else(
                |error| error.to_string(),
                |file| format!("{:?}", file.command_lines()),
            );
            assert!(found.contains(expected), "{text}: {found}");
        }
    }
}
