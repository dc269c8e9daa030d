//! `wasi:cli/environment`, read from the container's shared copy.

use crate::spec::{Output, SharedEnv};
use wasmtime::component::HasData;
use wasmtime_wasi::p2::bindings::cli::environment;
use wasmtime_wasi::p3;

/// Arguments and environment; shared by all sandboxes of a container, copied only when a guest
/// asks for them.
#[derive(Debug, Clone)]
pub(crate) struct Program {
    pub(crate) args: Vec<String>,
    pub(crate) env: Vec<(String, String)>,
    /// Variables shared with other containers. `env` takes precedence.
    pub(crate) shared_env: SharedEnv,
    pub(crate) work_dir: Option<String>,
}

impl Program {
    /// Sets a variable unless the container has set it.
    pub(crate) fn set_default(&mut self, name: &str, value: String) {
        if !self.env.iter().any(|(known, _)| known == name) {
            self.env.push((name.to_owned(), value));
        }
    }

    pub(crate) fn env(&self) -> Vec<(String, String)> {
        let own = |name: &str| self.env.iter().any(|(known, _)| known == name);
        let shared = self.shared_env.values().flat_map(|group| group.iter());
        let shared = shared.filter(|(name, _)| !own(name));
        self.env.iter().chain(shared).cloned().collect()
    }
}

/// Sets `TERM=xterm` for a terminal unless `TERM` is set, as container runtimes do.
pub(crate) fn at_terminal(
    mut env: Vec<(String, String)>,
    output: &dyn Output,
) -> Vec<(String, String)> {
    if output.is_terminal() && !env.iter().any(|(name, _)| name == "TERM") {
        env.push(("TERM".to_owned(), "xterm".to_owned()));
    }
    env
}

/// A guest's view of it.
pub(crate) struct ProgramView<'a>(pub(crate) &'a Program);

impl environment::Host for ProgramView<'_> {
    fn get_environment(&mut self) -> wasmtime::Result<Vec<(String, String)>> {
        Ok(self.0.env())
    }

    fn get_arguments(&mut self) -> wasmtime::Result<Vec<String>> {
        Ok(self.0.args.clone())
    }

    fn initial_cwd(&mut self) -> wasmtime::Result<Option<String>> {
        Ok(self.0.work_dir.clone())
    }
}

impl p3::bindings::cli::environment::Host for ProgramView<'_> {
    fn get_environment(&mut self) -> wasmtime::Result<Vec<(String, String)>> {
        Ok(self.0.env())
    }

    fn get_arguments(&mut self) -> wasmtime::Result<Vec<String>> {
        Ok(self.0.args.clone())
    }

    fn get_initial_cwd(&mut self) -> wasmtime::Result<Option<String>> {
        Ok(self.0.work_dir.clone())
    }
}

/// Selects the environment from a sandbox's data, for the linker.
pub(crate) struct HasProgram;

impl HasData for HasProgram {
    type Data<'a> = ProgramView<'a>;
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::StdStream;

    struct Screen(bool);

    impl Output for Screen {
        fn write(&self, _: StdStream, _: &[u8]) {}

        fn is_terminal(&self) -> bool {
            self.0
        }
    }

    #[test]
    fn programs_at_a_terminal_know_what_it_can_do() {
        for (own, is_terminal, expect) in [
            (None, false, None),
            (None, true, Some("xterm")),
            (Some("dumb"), true, Some("dumb")),
        ] {
            let env = own.map(|own: &str| ("TERM".to_owned(), own.to_owned()));
            let env = at_terminal(env.into_iter().collect(), &Screen(is_terminal));
            let term = env.first().map(|(_, value)| value.as_str());
            assert_eq!((term, env.len()), (expect, usize::from(expect.is_some())));
        }
    }
}
