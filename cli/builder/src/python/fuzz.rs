//! The fuzz target of start commands; see docs/internals/fuzzing.md.

use super::detect;
use super::start::{Start, line};
use crate::tree::Tree;

fn read(file: &str, text: &str) -> Start {
    let files = [
        ("main.py", ""),
        ("Dockerfile", "FROM a\nCMD ./start.sh"),
        (file, text),
    ];
    let files = files.map(|(path, text)| (path.to_owned(), text.to_owned()));
    let tree = Tree(files.into_iter().collect());
    assert!(detect::find(&tree).is_none_or(|handler| handler.path == "main.py"));
    Start::read(&tree)
}

/// Reads the input as a Procfile, a Dockerfile and a start script.
///
/// # Panics
/// If a warning has a control character, Windows's line endings change the result, or the release command changes when it is written and read again.
pub fn start_command(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    for file in ["Procfile", "Dockerfile", "start.sh"] {
        let start = read(file, &text);
        assert!(!start.warnings.concat().contains(char::is_control));
        if !text.contains('\r') {
            assert_eq!(read(file, &text.replace('\n', "\r\n")), start);
        }
        if let Some(written) = start.release.as_deref().map(line)
            && !written.contains(['\n', '\r'])
        {
            assert_eq!(
                read("Procfile", &format!("release: {written}")).release,
                start.release
            );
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
