//! Runs a project's build commands, and its adapter.

use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use euston_project::Adapter;
use rustix::process::{Pid, Signal, kill_process_group};
use tokio::process::Command;

use crate::files::Selection;
use crate::files::generated::Recorder;
use crate::project::{FILE, Project};
use crate::toolchain::Missing;
use crate::{adapter, languages};

const COMMAND_TIMEOUT: Duration = Duration::from_secs(3600);
/// The exit code of a shell that cannot find a program.
const NOT_FOUND: i32 = 127;

/// The node sets these, so a snapshot that has read them would be of no use.
const POD_VARIABLES: [&str; 2] = ["HOSTNAME", "KUBERNETES_SERVICE_HOST"];

/// The steps that build a project.
#[derive(Debug, PartialEq)]
pub struct Build {
    /// Each with its working directory.
    commands: Vec<(PathBuf, String)>,
    /// Runs after them.
    adapter: Option<AdapterBuild>,
    files: Selection,
    /// Directories, each with the patterns of its sources. Without patterns, every file is one.
    pub sources: Vec<(PathBuf, Vec<String>)>,
}

#[derive(Debug, PartialEq)]
struct AdapterBuild {
    directory: PathBuf,
    adapter: Adapter,
    entry: String,
    /// Paths in the image, and their entries.
    programs: Vec<(String, String)>,
    environment: adapter::Environment,
}

impl Build {
    /// The project's command, or else those of its Spin components. `None` if there is nothing to run.
    /// `variables` are the names that the deployment sets.
    ///
    /// # Errors
    /// If the Spin manifest is invalid, or `build.watch` has no effect.
    pub fn of(project: &Project, mut variables: Vec<String>) -> anyhow::Result<Option<Self>> {
        variables.extend(project.file.image.env.keys().cloned());
        variables.extend(POD_VARIABLES.map(str::to_owned));
        let (file, directory) = (&project.file, &project.directory);
        let (mut commands, mut sources) = (Vec::new(), Vec::new());
        if let Some(command) = &file.build_command {
            commands.push((directory.clone(), command.clone()));
            sources.push((directory.clone(), Vec::new()));
        } else if let Some(manifest) = project.spin_manifest()? {
            for build in manifest.builds {
                let workdir = project.source.parent().unwrap_or(directory);
                let workdir = workdir.join(&build.workdir);
                sources.push((workdir.clone(), build.watch));
                commands.extend(build.commands.into_iter().map(|one| (workdir.clone(), one)));
            }
        }
        let adapter = file.adapter.zip(file.entry.clone());
        let adapter = adapter.map(|(adapter, entry)| AdapterBuild {
            directory: Path::new(".").join(directory),
            adapter,
            entry,
            programs: file.programs.clone(),
            environment: adapter::environment(file, &variables),
        });
        if adapter.is_some() && commands.is_empty() {
            sources.push((directory.clone(), Vec::new()));
        }
        let has_steps = !commands.is_empty() || adapter.is_some();
        if !file.build_watch.is_empty() {
            ensure!(
                has_steps,
                "{FILE}: build.watch has no effect without a build command"
            );
            sources = vec![(directory.clone(), file.build_watch.clone())];
        }
        Ok(has_steps.then_some(Self {
            commands,
            adapter,
            files: Selection::of(project),
            sources,
        }))
    }

    /// Stops at the first command that fails. All output goes to stderr.
    ///
    /// # Errors
    /// If a command fails, or takes more than an hour.
    pub async fn run(&self) -> anyhow::Result<()> {
        // A command may use the adapter's scripts.
        if let Some(build) = &self.adapter {
            adapter::install(&build.directory, build.adapter)?;
        }
        let recorder = self.files.record()?;
        let prepared = self.prepare().await;
        recorder.map(Recorder::finish).transpose()?;
        prepared?;
        let Some(build) = &self.adapter else {
            return Ok(());
        };
        if !build.adapter.builds_command() {
            self.files.write_list()?;
        }
        let mut programs = vec![(build.entry.as_str(), None)];
        programs.extend((build.programs.iter()).map(|(path, entry)| (&**entry, Some(&**path))));
        for program in programs {
            eprintln!("Building: {}", program.0);
            build
                .run(adapter::commands(
                    build.adapter,
                    program,
                    &build.environment,
                )?)
                .await?;
        }
        Ok(())
    }

    /// The steps that may write into the project.
    async fn prepare(&self) -> anyhow::Result<()> {
        for (directory, command) in &self.commands {
            eprintln!("Building: {}", command.trim().replace('\n', "\n          "));
            let mut shell = Command::new("/bin/sh");
            // With -e, a failure in any line of a script fails the build.
            shell.args(["-e", "-c", command]);
            if let Some(build) = &self.adapter {
                shell.envs(adapter::of_scripts(&build.environment));
            }
            run(&Path::new(".").join(directory), shell).await?;
        }
        if let Some(build) = self
            .adapter
            .as_ref()
            .filter(|one| !one.adapter.builds_command())
        {
            let mut commands =
                adapter::commands(build.adapter, ("--prepare", None), &build.environment)?;
            commands.last_mut().map(|last| last.arg(&build.entry));
            build.run(commands).await?;
        }
        Ok(())
    }
}

impl AdapterBuild {
    async fn run(&self, commands: Vec<Command>) -> anyhow::Result<()> {
        for command in commands {
            if let Err(error) = run(&self.directory, command).await {
                print_missing_tools(self.adapter).await;
                return Err(error);
            }
        }
        Ok(())
    }
}

async fn print_missing_tools(adapter: Adapter) {
    if let Some(language) = languages::named(adapter.name()) {
        for Missing { tool, install } in (language.missing_tools)().await {
            eprintln!("hint: the build needs {tool}. Install it with\n\n  {install}\n");
        }
    }
}

/// Terminates the shell and its children when a build is abandoned.
struct ProcessGroup(Option<Pid>);

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        if let Some(pid) = self.0 {
            // It may have ended meanwhile.
            let _ = kill_process_group(pid, Signal::TERM);
        }
    }
}

async fn run(directory: &Path, mut command: Command) -> anyhow::Result<()> {
    let program = command.as_std().get_program().display().to_string();
    let mut child = command
        .current_dir(directory)
        .stdin(Stdio::null())
        .stdout(std::io::stderr().as_fd().try_clone_to_owned()?)
        .process_group(0)
        .spawn()
        .with_context(|| {
            format!(
                "cannot start {program} for the build in {}",
                directory.display()
            )
        })?;
    let pid = child.id().and_then(|id| Pid::from_raw(id.try_into().ok()?));
    let mut group = ProcessGroup(pid);
    let Ok(status) = tokio::time::timeout(COMMAND_TIMEOUT, child.wait()).await else {
        bail!("the build did not finish within an hour");
    };
    group.0 = None;
    let status = status?;
    ensure!(
        status.code() != Some(NOT_FOUND),
        "the build needs a program that is not installed or not in PATH; nothing was deployed"
    );
    ensure!(
        status.success(),
        "the build failed ({status}); nothing was deployed"
    );
    Ok(())
}
