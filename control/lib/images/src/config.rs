//! The execution parameters of an image
//! (<https://github.com/opencontainers/image-spec/blob/main/config.md>), and how a pod overrides them.

use serde::{Deserialize, Deserializer, Serialize};

/// Where a command is looked up if the environment has no `PATH`.
const DEFAULT_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// Go writes empty lists and maps as `null`.
pub(crate) fn null_as_default<'de, D, T>(deserializer: D) -> Result<T, D::Error>
where
    D: Deserializer<'de>,
    T: Deserialize<'de> + Default,
{
    Option::deserialize(deserializer).map(Option::unwrap_or_default)
}

/// The `config` object of an image configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
#[non_exhaustive]
pub struct RunConfig {
    /// The program and its first arguments. A pod's `command` replaces it.
    #[serde(deserialize_with = "null_as_default")]
    pub entrypoint: Vec<String>,
    /// Default arguments. A pod's `args` replaces them, and its `command` discards them.
    #[serde(deserialize_with = "null_as_default")]
    pub cmd: Vec<String>,
    /// Default variables, as `NAME=value`.
    #[serde(deserialize_with = "null_as_default")]
    pub env: Vec<String>,
    /// The default working directory; empty for `/`.
    #[serde(deserialize_with = "null_as_default")]
    pub working_dir: String,
}

impl RunConfig {
    /// The variables as pairs, in order. An entry without `=` has an empty value.
    pub fn variables(&self) -> impl DoubleEndedIterator<Item = (&str, &str)> {
        let entries = self.env.iter();
        entries.map(|entry| entry.split_once('=').unwrap_or((entry, "")))
    }

    /// Whether there is an entrypoint. Docker and runwasi write `[""]` for none.
    pub fn has_entrypoint(&self) -> bool {
        self.entrypoint.first().is_some_and(|word| !word.is_empty())
    }

    /// The command line for a container's `command` and `args`, by the rules of Kubernetes.
    pub fn command_line(&self, command: &[String], args: &[String]) -> Vec<String> {
        if !command.is_empty() {
            return [command, args].concat();
        }
        let entrypoint = if self.has_entrypoint() {
            &self.entrypoint[..]
        } else {
            &[]
        };
        [entrypoint, if args.is_empty() { &self.cmd } else { args }].concat()
    }

    /// Where commands are looked up, given a container's own `PATH` and working directory.
    pub fn search_path(&self, path: Option<&str>, working_dir: Option<&str>) -> SearchPath {
        let own = self.variables().rfind(|(name, _)| *name == "PATH");
        SearchPath {
            path: path
                .or(own.map(|(_, value)| value))
                .unwrap_or(DEFAULT_PATH)
                .to_owned(),
            working_dir: working_dir.unwrap_or(&self.working_dir).to_owned(),
        }
    }
}

/// The directories in which a command is looked up.
#[derive(Clone, Debug)]
pub struct SearchPath {
    path: String,
    working_dir: String,
}

impl SearchPath {
    /// The absolute guest paths that `command` may mean, in order. Unlike a shell, this includes
    /// the working directory and the root: Wasm images often have `ENTRYPOINT ["app.wasm"]`.
    pub(crate) fn candidates(&self, command: &str) -> impl Iterator<Item = std::path::PathBuf> {
        let working_dir = std::path::Path::new("/").join(&self.working_dir);
        let dirs = self.path.split(':').filter(|_| !command.contains('/'));
        dirs.chain(["", "/"])
            .map(move |dir| working_dir.join(dir).join(command))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_pod_overrides_entrypoint_and_cmd_as_in_kubernetes() {
        let words = |text: &str| -> Vec<_> { text.split_whitespace().map(String::from).collect() };
        let both = json!({"Entrypoint": ["e", "1"], "Cmd": ["c"], "Env": null});
        for (config, command, args, expect) in [
            (&both, "", "", "e 1 c"),
            (&both, "", "a", "e 1 a"),
            (&both, "p", "", "p"),
            (&both, "p", "a", "p a"),
            (&json!({"Entrypoint": [""], "Cmd": ["c"]}), "", "", "c"),
            (&json!({"Entrypoint": null, "Cmd": ["c"]}), "", "a", "a"),
        ] {
            let config = RunConfig::deserialize(config).unwrap();
            assert_eq!(
                config.command_line(&words(command), &words(args)),
                words(expect)
            );
        }
    }
}
