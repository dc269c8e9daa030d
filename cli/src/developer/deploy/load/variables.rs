//! Collects the container's environment from the project, the flags and the files that they name.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use euston_machine::text_file;
use euston_project::env_file::{self, EnvFile, Outside};
use euston_project::values::{SecretReference, Variable};
use euston_spin::{App, variable_env_name};

use crate::developer::deploy::plan::{Environment, Setting};
use crate::developer::deploy::settings::{Settings, Variables};

struct Loader<'a> {
    app: Option<&'a App>,
    inputs: &'a mut Vec<PathBuf>,
    env: Environment,
    /// What the environment files have set so far, which later ones may refer to.
    from_files: BTreeMap<String, String>,
    warnings: Vec<String>,
}

/// Also returns warnings, and adds the files that it reads to `inputs`. Flags override the project.
pub(crate) fn load(
    settings: &Settings,
    app: Option<&App>,
    inputs: &mut Vec<PathBuf>,
) -> anyhow::Result<(Environment, Vec<String>)> {
    let mut loader = Loader {
        app,
        inputs,
        env: Environment::new(),
        from_files: BTreeMap::new(),
        warnings: Vec::new(),
    };
    loader.add(&settings.project_variables)?;
    loader.add(&settings.flag_variables)?;
    Ok((loader.env, loader.warnings))
}

impl Loader<'_> {
    /// Later sources take precedence.
    fn add(&mut self, sources: &Variables) -> anyhow::Result<()> {
        let Variables {
            directory,
            env_files,
            env,
            spin,
            secrets,
        } = sources;
        for path in env_files {
            self.add_env_file(&directory.join(path))?;
        }
        for (name, value) in env {
            self.env.insert(name.clone(), Setting::Plain(value.clone()));
        }
        for variable in spin {
            match variable {
                Variable::Literal(name, value) => self.set_variable(name, value.clone())?,
                Variable::File(name, path) => {
                    let value = self.read(&directory.join(path));
                    self.set_variable(name, value.with_context(|| format!("variable {name}"))?)?;
                }
                Variable::Table(path) => {
                    let path = directory.join(path);
                    for (name, value) in parse_table(&path, &self.read(&path)?)? {
                        self.set_variable(&name, value)?;
                    }
                }
            }
        }
        for SecretReference { name, secret, key } in secrets.iter().cloned() {
            let name = match self.app {
                Some(app) if app.variables.contains_key(&name) => variable_env_name(&name),
                _ => name,
            };
            self.env.insert(name, Setting::Reference { secret, key });
        }
        Ok(())
    }

    fn add_env_file(&mut self, path: &Path) -> anyhow::Result<()> {
        let text = self.read(path)?;
        let outside = Outside {
            earlier_files: &self.from_files,
            shell: &|name| std::env::var(name).ok(),
        };
        let file = EnvFile::parse(&text, outside).with_context(|| path.display().to_string())?;
        let warnings = file.warnings.iter();
        self.warnings
            .extend(warnings.map(|warning| format!("{}: {warning}", path.display())));
        for (name, value) in file.variables {
            self.env
                .insert(name.clone(), Setting::Hidden(value.clone()));
            self.from_files.insert(name, value);
        }
        Ok(())
    }

    fn read(&mut self, path: &Path) -> anyhow::Result<String> {
        self.inputs.push(path.to_owned());
        Ok(text_file::read(path)?)
    }

    fn set_variable(&mut self, name: &str, value: String) -> anyhow::Result<()> {
        euston_spin::check_variable_name(name)?;
        if let Some(app) = self.app.filter(|app| !app.variables.contains_key(name)) {
            let declared = app.variables.keys();
            bail!("variable {name}: the application declares only {declared:?}");
        }
        let name = variable_env_name(name);
        self.env.insert(name, Setting::Plain(value));
        Ok(())
    }
}

fn parse_table(path: &Path, text: &str) -> anyhow::Result<BTreeMap<String, String>> {
    let table = match path.extension().is_some_and(|end| end == "json") {
        true => serde_json::from_str(text).ok(),
        false => toml::from_str(text).ok(),
    };
    table.with_context(|| format!("{} is not a table of names and strings", path.display()))
}

/// Warnings for the values that `spin up` would take from the shell or `.env`. A deployment does not, because those are
/// usually meant for this machine.
pub(crate) fn unused(app: &App, manifest: &Path, env: &Environment) -> Vec<String> {
    let mut files = vec![PathBuf::from(".env")];
    files.push(match manifest.is_dir() {
        true => manifest.join(".env"),
        false => manifest.with_file_name(".env"),
    });
    let files = Vec::from_iter(files.into_iter().filter_map(|path| {
        let text = text_file::read(&path).ok()?;
        Some((
            path,
            Vec::from_iter(env_file::names(&text).map(str::to_owned)),
        ))
    }));
    let warning = |name: &String| {
        let key = variable_env_name(name);
        if env.contains_key(&key) || env.contains_key(&name.to_ascii_uppercase()) {
            return None;
        }
        if std::env::var_os(&key).is_some() {
            return Some(format!(
                "{key} is set in this shell but is not deployed; pass --variable {name}=\"${key}\""
            ));
        }
        let (path, _) = files.iter().find(|(_, names)| names.contains(&key))?;
        let path = path.display();
        Some(format!(
            "{key} is set in {path} but is not deployed; pass --env-file {path}"
        ))
    };
    app.variables.keys().filter_map(warning).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_override_the_project_and_values_override_files() {
        let temp = tempfile::tempdir().unwrap();
        let dir = temp.path();
        for (name, text) in [
            ("a.env", "A=file\nB=file\nC=file\nD=file"),
            ("b.env", "\u{feff}C=flag-$C\r\nD=flag#file\r\n"),
            ("name.txt", "text\n"),
            ("more.json", r#"{"two": "json"}"#),
            ("more.toml", "three = 'toml'"),
            (
                "euston.toml",
                "source = 'a.wasm'\nenv-files = ['a.env']\nenv = { B = 'key', C = 'key' }\n\
                 variables = { one = '@name.txt', two = 'key' }\nsecrets.E = 'vault/e'",
            ),
        ] {
            std::fs::write(dir.join(name), text).unwrap();
        }
        let flags = "DIR --env-file DIR/b.env -e D=flag --variable @DIR/more.json --variable @DIR/more.toml";
        let flags = flags
            .split(' ')
            .map(|flag| flag.replace("DIR", dir.to_str().unwrap()));
        let flags =
            crate::developer::deploy::settings::flags::DeployArgs::parse_flags(flags).unwrap();
        let mut inputs = Vec::new();
        let (env, warnings) = load(&Settings::read(&flags).unwrap(), None, &mut inputs).unwrap();
        assert!(
            matches!(&warnings[..], [one] if one.contains("b.env: line 2: `#`")),
            "{warnings:?}"
        );
        assert_eq!(
            Vec::from_iter(env.iter().map(|(name, value)| format!("{name} {value:?}"))),
            [
                r#"A Hidden("file")"#,
                r#"B Plain("key")"#,
                r#"C Hidden("flag-file")"#,
                r#"D Plain("flag")"#,
                r#"E Reference { secret: "vault", key: "e" }"#,
                r#"SPIN_VARIABLE_ONE Plain("text\n")"#,
                r#"SPIN_VARIABLE_THREE Plain("toml")"#,
                r#"SPIN_VARIABLE_TWO Plain("json")"#,
            ]
        );
        assert_eq!(inputs.len(), 5);
    }
}
