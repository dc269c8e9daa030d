//! `--config FILE`: flags in a YAML file, keyed by their long names. The command line and environment variables take
//! precedence.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow, bail, ensure};
use clap::parser::ValueSource;
use clap::{Arg, ArgAction, Command};
use euston_machine::text_file;
use serde::de::{Deserializer, MapAccess, Visitor};
use serde_json::Value;

use crate::machine::config_flag::FLAG;

/// The values of each flag, as written.
type Settings = BTreeMap<String, Vec<String>>;

/// Appends the flags of the configuration file, if `arguments` name one.
///
/// # Errors
/// When the file cannot be read, or has an unknown key or an invalid value.
pub(crate) fn expand(
    command: &Command,
    mut arguments: Vec<OsString>,
) -> anyhow::Result<Vec<OsString>> {
    // Required flags may be in the file, so this pass must not fail for their absence.
    let mut lenient = command.clone().ignore_errors(true);
    let Ok(matches) = lenient.try_get_matches_from_mut(&arguments) else {
        return Ok(arguments);
    };
    let Some((name, given)) = matches.subcommand() else {
        return Ok(arguments);
    };
    let (Ok(Some(path)), Some(subcommand)) = (
        given.try_get_one::<PathBuf>(FLAG),
        lenient.find_subcommand(name),
    ) else {
        return Ok(arguments);
    };
    let context = || format!("cannot use the configuration file {}", path.display());
    for (key, values) in read(path).with_context(context)? {
        let arg = find(subcommand, &key).with_context(context)?;
        let flags = flags(arg, &key, &values).with_context(context)?;
        let source = given.value_source(arg.get_id().as_str());
        if source.is_none_or(|source| source == ValueSource::DefaultValue) {
            arguments.extend(flags.into_iter().map(OsString::from));
        }
    }
    if let Err(error) = command.clone().try_get_matches_from(&arguments) {
        let text = error.to_string();
        let message = text
            .split("\n\n")
            .next()
            .unwrap_or_default()
            .trim_start_matches("error: ");
        let message = message.split_whitespace().collect::<Vec<_>>().join(" ");
        bail!("with the configuration file {}: {message}", path.display());
    }
    Ok(arguments)
}

fn find<'a>(command: &'a Command, key: &str) -> anyhow::Result<&'a Arg> {
    let settable = !matches!(key, FLAG | "help" | "version");
    let found = command
        .get_arguments()
        .find(|arg| settable && arg.get_long() == Some(key));
    let name = command.get_name();
    found.ok_or_else(|| anyhow!("unknown key {key:?}; the keys are the long flags of `euston {name} --help`, without `--`"))
}

/// The arguments that set `arg` to `values`.
fn flags(arg: &Arg, key: &str, values: &[String]) -> anyhow::Result<Vec<String>> {
    let count = match (arg.get_action(), values) {
        (ArgAction::Append, _) | (ArgAction::Set, [_]) => {
            return Ok(values
                .iter()
                .map(|value| format!("--{key}={value}"))
                .collect());
        }
        (ArgAction::SetTrue, [value]) => match value.to_ascii_lowercase().as_str() {
            "true" | "yes" | "on" => 1,
            "false" | "no" | "off" => 0,
            _ => bail!("{key} must be true or false, not {value:?}"),
        },
        (ArgAction::Count, [value]) => {
            let count: Option<u8> = value.parse().ok();
            count.with_context(|| format!("{key} must be a number, not {value:?}"))?
        }
        _ => bail!("{key} takes one value, not a list"),
    };
    Ok(vec![format!("--{key}"); usize::from(count)])
}

fn read(path: &Path) -> anyhow::Result<Settings> {
    parse(&text_file::read(path).map_err(|e| e.cause)?)
}

/// The first pass finds the lists. The second reads every scalar as text, so that `off` and `1.10` stay as written.
fn parse(text: &str) -> anyhow::Result<Settings> {
    // A rendered error would quote lines of the file, which can hold a token.
    let invalid = |error: serde_saphyr::Error| anyhow!("{}", error.without_snippet());
    let shapes = match serde_saphyr::from_str(text).map_err(invalid)? {
        Value::Null => return Ok(Settings::new()),
        Value::Object(shapes) => shapes,
        _ => bail!("expected lines of the form `flag: value`"),
    };
    for (key, value) in &shapes {
        let mut items = value
            .as_array()
            .map_or(std::slice::from_ref(value), Vec::as_slice)
            .iter();
        let scalars =
            items.all(|item| !matches!(item, Value::Null | Value::Array(_) | Value::Object(_)));
        ensure!(scalars, "{key} needs a value or a list of values");
    }
    serde_saphyr::with_deserializer_from_str(text, |yaml| yaml.deserialize_map(AsWritten(&shapes)))
        .map_err(invalid)
}

struct AsWritten<'a>(&'a serde_json::Map<String, Value>);

impl<'de> Visitor<'de> for AsWritten<'_> {
    type Value = Settings;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("a mapping of flags to values")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Settings, A::Error> {
        let mut settings = Settings::new();
        while let Some(key) = map.next_key::<String>()? {
            let values = match self.0.get(&key) {
                Some(Value::Array(_)) => map.next_value()?,
                _ => vec![map.next_value()?],
            };
            settings.insert(key, values);
        }
        Ok(settings)
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::args::Cli;

    /// The arguments that `file` adds to `line`.
    fn added(line: &str, file: &str) -> Result<String, String> {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("config.yaml");
        std::fs::write(&path, file).unwrap();
        let mut arguments: Vec<OsString> = line.split(' ').map(OsString::from).collect();
        arguments.extend(["--config".into(), path.into()]);
        let given = arguments.len();
        let all = expand(&Cli::command(), arguments).map_err(|e| format!("{e:#}"))?;
        Ok(all[given..].join(" ".as_ref()).into_string().unwrap())
    }

    #[test]
    fn the_file_sets_flags_that_the_command_line_does_not() {
        for (line, file, expect) in [
            ("euston server", "", ""),
            ("euston server", "# nothing\n", ""),
            (
                "euston server",
                "\u{feff}api-port: 7443\r\nno-agent: true\r\n",
                "--api-port=7443 --no-agent",
            ),
            (
                "euston server",
                "no-agent: false\nverbose: 2\noutput: json",
                "--output=json --verbose --verbose",
            ),
            (
                "euston server",
                "ingress-http: off\nname: 1.10",
                "--ingress-http=off --name=1.10",
            ),
            (
                "euston server",
                "tls-san: [a, 010]\ndata-dir: -x y",
                "--data-dir=-x y --tls-san=a --tls-san=010",
            ),
            (
                "euston server --tls-san c --api-port 1",
                "tls-san: [a, b]\napi-port: 2",
                "",
            ),
            (
                "euston agent --server https://a",
                "log-format: json",
                "--log-format=json",
            ),
            ("euston -o text server", "output: json", ""),
            (
                "euston agent",
                "server: https://a:6443",
                "--server=https://a:6443",
            ),
            ("euston dev", "filename: [a.yaml]", "--filename=a.yaml"),
            ("euston store --name a", "data-dir: d", "--data-dir=d"),
        ] {
            assert_eq!(added(line, file).as_deref(), Ok(expect), "{line}: {file}");
        }
    }

    #[test]
    fn errors_name_the_file_and_the_key() {
        for (file, expect) in [
            ("api_port: 1", "unknown key \"api_port\""),
            ("config: other.yaml", "unknown key \"config\""),
            ("api-port: 0", "--api-port"),
            ("api-port: [1, 2]", "api-port takes one value"),
            ("no-agent: maybe", "no-agent must be true or false"),
            ("name:", "name needs a value"),
            ("node-label: {a: b}", "node-label needs a value"),
            ("token: secret\nname: a\nname: b", "duplicate"),
            ("token: secret\nname: [", "line"),
            ("- a", "`flag: value`"),
            ("join: https://a:6443", "--token"),
        ] {
            let error = added("euston server", file).unwrap_err();
            assert!(
                error.contains("config.yaml") && error.contains(expect),
                "{file}: {error}"
            );
            assert!(!error.contains("secret"), "{error}");
        }
    }

    #[test]
    fn every_flag_can_be_set_in_the_file() {
        let mut command = Cli::command();
        command.build();
        for name in ["dev", "server", "agent", "store"] {
            let subcommand = command.find_subcommand(name).unwrap();
            for arg in subcommand.get_arguments() {
                let key = arg.get_long().unwrap();
                if !matches!(key, FLAG | "help" | "version") {
                    let value = if matches!(arg.get_action(), ArgAction::Count) {
                        "1"
                    } else {
                        "true"
                    };
                    let flags =
                        flags(find(subcommand, key).unwrap(), key, &[value.into()]).unwrap();
                    assert_eq!(flags.len(), 1, "{name} --{key}");
                }
            }
        }
    }
}
