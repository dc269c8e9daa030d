//! Reads and checks everything that a deployment needs from this machine.

use std::fs::File;
use std::path::PathBuf;

use anyhow::{Context, anyhow, ensure};
use euston_builder::project::directory_name;
use euston_interfaces::Export;
use euston_machine::text_file;
use euston_project::values::{DEFAULT_LABEL, Sql};
use euston_sandbox::{ImageInfo, inspect};

use super::variables;
use crate::common::output;
use crate::developer::db::client::read_script;
use crate::developer::db::migrations::Folder;
use crate::developer::deploy::plan::data::{Script, Work};
use crate::developer::deploy::plan::process_mode;
use crate::developer::deploy::plan::workload::Guest;
use crate::developer::deploy::plan::{Inputs, Plan};
use crate::developer::deploy::settings::Settings;
use crate::developer::image::Source;

/// Guests of this size contain an interpreter, whose memory is expensive to set up for each request.
const LARGE_BYTES: u64 = 4 << 20;
const REUSE_HINT: &str = "this large guest gets a new sandbox for each request. If requests may share memory, \
    --sandbox-requests 128 makes it several times as fast, unless it is JavaScript that \
    listens for fetch events";
/// How much of a statement identifies it in an error.
const ORIGIN_CHARS_MAX: usize = 60;

pub(crate) struct Artifact {
    pub(crate) source: Source,
    pub(crate) plan: Plan,
    /// The files and directories that were read.
    pub(crate) inputs: Vec<PathBuf>,
    hint: Option<&'static str>,
}

impl Artifact {
    pub(crate) async fn load(settings: &Settings) -> anyhow::Result<Self> {
        let private = settings
            .flag_variables
            .env_files
            .iter()
            .chain(&settings.stores.runtime_config_file);
        let private = private.cloned().collect();
        let source = Source::load_with(&settings.path, settings.project.as_ref(), private).await;
        let source = source.map_err(|error| {
            // A project's errors already start with the path.
            if error.is::<euston_spin::Error>() {
                return error;
            }
            error.context(format!("cannot deploy {}", settings.path.display()))
        })?;
        let source = source.auto_pruned();
        let problems = source.problems();
        ensure!(
            problems.is_empty(),
            "cannot deploy {}: {}",
            settings.path.display(),
            problems.join("\n")
        );
        let config = settings
            .stores
            .runtime_config_file
            .as_deref()
            .map(text_file::read);
        let exports = source.info.as_ref().map_or(&[][..], |info| &info.exports);
        let (guest, mut inputs) = match &source.project {
            Some(project) => (Guest::Spin(&project.app), project.inputs.clone()),
            None if source.is_only_site => (Guest::Site, Vec::new()),
            None if source.info.as_ref().is_some_and(ImageInfo::is_resident) => {
                (Guest::Resident, vec![settings.path.clone()])
            }
            None if Export::HTTP.is_in(exports) => {
                (Guest::HttpHandler, vec![settings.path.clone()])
            }
            None if Export::MESSAGING.is_in(exports) && !Export::COMMAND.is_in(exports) => {
                (Guest::MessageHandler, vec![settings.path.clone()])
            }
            None => (Guest::Command, vec![settings.path.clone()]),
        };
        inputs.extend(source.inputs.iter().cloned());
        inputs.extend(settings.stores.runtime_config_file.clone());
        let scripts = scripts(settings, &mut inputs)?;
        let app = source.project.as_ref().map(|project| &project.app);
        let (env, env_warnings) = variables::load(settings, app, &mut inputs)?;
        let unused = app.map(|app| variables::unused(app, &settings.path, &env));
        let unused = unused.unwrap_or_default();
        let is_folder =
            source.is_only_site && settings.project.is_none() && settings.name.is_none();
        let read = Inputs {
            folder_name: is_folder
                .then(|| directory_name(&settings.path))
                .transpose()?,
            env,
            config: config.transpose()?,
            scripts,
        };
        let digest = source.package().digest().to_string();
        let mut plan = match Plan::new(settings, (guest, &source.imports()), &digest, read) {
            Ok(plan) => plan,
            // They may explain a missing variable.
            Err(error) if !unused.is_empty() => {
                return Err(anyhow!(
                    "{}\n{}",
                    output::sentence(&error),
                    unused.join("\n")
                ));
            }
            Err(error) => return Err(error),
        };
        plan.warnings.extend(env_warnings);
        plan.warnings.extend(unused);
        let suggests_reuse = settings.sandbox_requests.is_none() && has_large_p2_handler(&source);
        Ok(Self {
            hint: process_mode::hint(settings).or(suggests_reuse.then_some(REUSE_HINT)),
            source,
            plan,
            inputs,
        })
    }

    pub(crate) fn warnings(&self) -> impl Iterator<Item = String> {
        self.source
            .warnings()
            .into_iter()
            .chain(self.plan.warnings.clone())
    }

    pub(crate) fn print_warnings(&self) {
        output::warnings(&Vec::from_iter(self.warnings()));
        if let Some(hint) = self.hint {
            eprintln!("hint: {hint}");
        }
    }
}

/// Adds their files and directories to `inputs`.
fn scripts(settings: &Settings, inputs: &mut Vec<PathBuf>) -> anyhow::Result<Vec<Script>> {
    let mut scripts = Vec::new();
    for (label, dir) in &settings.stores.migrations {
        let folder = Folder::read(dir)?;
        inputs.extend(folder.inputs.clone());
        scripts.push(Script {
            label: label.clone(),
            work: Work::Once(folder),
        });
    }
    for sql in &settings.stores.sqlite {
        let (label, origin, sql) = match sql {
            Sql::Statement(sql) => {
                let start = String::from_iter(sql.chars().take(ORIGIN_CHARS_MAX));
                (DEFAULT_LABEL, format!("--sqlite {start:?}"), sql.clone())
            }
            Sql::File { path, label } => {
                inputs.push(path.clone());
                let sql = File::open(path).map_err(Into::into).and_then(read_script);
                let sql =
                    sql.with_context(|| format!("--sqlite: cannot read {}", path.display()))?;
                (label.as_str(), format!("--sqlite @{}", path.display()), sql)
            }
        };
        scripts.push(Script {
            label: label.to_owned(),
            work: Work::Always { origin, sql },
        });
    }
    Ok(scripts)
}

fn has_large_p2_handler(source: &Source) -> bool {
    let is_large_p2 = |info: &ImageInfo| {
        let is_p2 = |name: &String| name.starts_with("wasi:http/incoming-handler@");
        info.size_bytes >= LARGE_BYTES && info.exports.iter().any(is_p2)
    };
    let Some(project) = &source.project else {
        return source.info.as_ref().is_some_and(is_large_p2);
    };
    let components = project.app.components.iter();
    components
        .filter_map(|component| inspect(&project.content(&component.source)?).ok())
        .any(|info| is_large_p2(&info))
}
