//! The fuzz target of Procfiles, Dockerfiles and start scripts; see docs/internals/fuzzing.md.

use super::plan::Plan;
use crate::project::File;
use crate::tree::Tree;

/// An application of each language.
const APPLICATIONS: &[&[(&str, &str)]] = &[
    &[("main.py", "app = Flask()")],
    &[
        ("app.js", "express()"),
        ("package.json", r#"{"scripts": {"start": "./start.sh"}}"#),
    ],
    &[
        ("go.mod", "module shop"),
        (
            "main.go",
            "package main\nfunc main() { http.Serve(l, nil) }",
        ),
    ],
    &[
        (
            "Cargo.toml",
            "package.name = 'shop'\ndependencies.tokio = '1'",
        ),
        ("src/main.rs", ""),
    ],
];

fn read(application: &[(&str, &str)], file: &str, text: &str) -> Option<(String, Vec<String>)> {
    let files = [("Dockerfile", "FROM a\nCMD ./start.sh"), (file, text)];
    let files = application.iter().chain(&files);
    let tree = Tree(
        files
            .map(|(path, text)| ((*path).to_owned(), (*text).to_owned()))
            .collect(),
    );
    Plan::new(&tree, "shop")
        .ok()
        .map(|plan| (plan.text, plan.warnings))
}

/// Reads the input as a Procfile, a Dockerfile and a start script, in a project of each language.
///
/// # Panics
/// If the project is no longer recognised, `euston.toml` is invalid, a warning has a control character, or Windows's line endings change the result.
pub fn start_command(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    for application in APPLICATIONS {
        for file in ["Procfile", "Dockerfile", "start.sh"] {
            let result = read(application, file, &text);
            let Some((settings, warnings)) = &result else {
                panic!("{application:?} is not recognised");
            };
            assert_eq!(File::parse(settings).err(), None, "{settings}");
            assert!(
                !warnings
                    .concat()
                    .replace("\n  line ", "")
                    .contains(char::is_control),
                "{warnings:?}"
            );
            if !text.contains('\r') {
                assert_eq!(read(application, file, &text.replace('\n', "\r\n")), result);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    #[test]
    fn the_corpus_passes() {
        let corpus = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../control/fuzz/corpus");
        let seeds = [
            "release: python manage.py migrate '' \"é\\\"\"\nweb: A=1 uv run gunicorn 'main:make(1)' 2>&1\nmail: rq",
            "FROM a AS b\nENV A=1 \\\n B=2\nRUN <<E\nfrom a\nE\nENTRYPOINT [\"tini\", \"--\"]\nFROM b\nCMD flask db upgrade && \\\n uvicorn main:app",
            "cat <<-E\nit's\nE\n[ -f a ] && . start.sh\nuntil alembic upgrade head; do :; done\nexec sh -ec 'python -m flask run'",
        ];
        let seeds = seeds.map(|seed| ("start_command", seed.into()));
        fuzz_support::replay(&corpus, &[("start_command", super::start_command)], &seeds);
    }
}
