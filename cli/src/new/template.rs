//! The files of each template, embedded from cli/templates.

/// Stands for the project's name. It is a valid name itself, so that linters can check the files.
const PLACEHOLDER: &str = "project-name";

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
pub(super) enum Template {
    /// axum, built with Cargo
    Rust,
    /// Hono, built with Node.js
    Typescript,
    /// Flask, built with componentize-py
    Python,
}

macro_rules! embed {
    ($dir:literal: $($path:literal),+) => {
        &[
            $(($path, include_str!(concat!("../../templates/", $dir, "/", $path))),)+
            ("migrations/0001_counters.sql", include_str!("../../templates/migrations/0001_counters.sql")),
        ]
    };
}

impl Template {
    /// Relative paths and contents. `name` must be a DNS label, which needs no quoting in any of the files.
    pub(super) fn files(self, name: &str) -> Vec<(&'static str, String)> {
        let files: &[(&str, &str)] = match self {
            Self::Rust => embed!("rust": "src/lib.rs", "Cargo.toml", ".gitignore", "euston.toml"),
            Self::Typescript => embed!(
                "typescript": "src/index.ts", "src/index.test.ts", "package.json", "tsconfig.json", ".gitignore", "euston.toml"
            ),
            Self::Python => {
                embed!("python": "src/app.py", "tests/test_app.py", "requirements.txt", "pytest.ini", ".gitignore", "euston.toml")
            }
        };
        let files = files.iter();
        files
            .map(|(path, text)| (*path, text.replace(PLACEHOLDER, name)))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use clap::ValueEnum;

    use super::*;
    use crate::project;

    #[test]
    fn every_project_has_its_name_and_checks_its_rollouts() {
        for template in Template::value_variants() {
            let files = template.files("shop");
            let found = files.iter().find(|(path, _)| *path == project::FILE);
            let (_, text) = found.unwrap();
            if let Err(error) = project::File::parse(text) {
                panic!("{template:?}: {error}");
            }
            for line in ["name = \"shop\"", "rollout-check = true"] {
                assert!(text.lines().any(|own| own == line), "{template:?}: {line}");
            }
        }
    }
}
