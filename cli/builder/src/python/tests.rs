use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::start::Start;
use super::{detect, fuzz, resolver};
use crate::handler::{Build, shell_word};
use crate::shell;
use crate::tree::Tree;

fn tree(file: &str, text: &str) -> Tree {
    let boot = "#!/bin/sh\nwhile true; do\n  flask db upgrade # it's retried\n  if [ $? = 0 ]; then break; fi\ndone\nexec \"$@\"";
    let files = [
        ("main.py", "app = Flask()"),
        ("shop/web.py", ""),
        ("bin/boot.sh", boot),
        (
            "wait.sh",
            "python << END\nit's\nflask db upgrade\nEND\nalembic upgrade head",
        ),
        ("unread.sh", ""),
        ("loop.sh", "./loop.sh; ./loop.sh"),
        (file, text),
    ];
    Tree(
        files
            .map(|(path, text)| (path.to_owned(), text.to_owned()))
            .into(),
    )
}

#[test]
fn the_entry_is_the_one_that_the_server_gets() {
    for (file, text, expected) in [
        (
            "Procfile",
            "web: gunicorn \"shop.web:make('prod', debug=False)\"",
            "shop/web.py:make('prod', debug=False)",
        ),
        (
            "Procfile",
            "web: gunicorn --name main shop.web",
            "shop/web.py:application",
        ),
        (
            "Procfile",
            "\u{feff}web: python -m uvicorn --factory shop.web:new\r\nadmin: uvicorn main:app",
            "shop/web.py:new()",
        ),
        (
            "Dockerfile",
            "FROM a\nCMD uvicorn main:app\nFROM b\ncmd [\"gunicorn\", \\\n \"-b\", \":80\", \"shop.web:api\"]",
            "shop/web.py:api",
        ),
        (
            "Dockerfile",
            "FROM a\nCMD fastapi run main.py",
            "main.py:app",
        ),
    ] {
        let build = detect::find(&tree(file, text)).unwrap().build;
        assert!(
            matches!(&build, Build::Adapter { entry, .. } if entry == expected),
            "{text}: {build:?}"
        );
    }
}

#[test]
fn one_command_becomes_the_release_command_and_the_others_are_named() {
    for (text, release, named) in [
        (
            "web: ./manage.py collectstatic && ./manage.py migrate && gunicorn a",
            "./manage.py migrate",
            "",
        ),
        (
            "web: flask seed; flask db upgrade; gunicorn a",
            "flask db upgrade",
            "flask seed",
        ),
        (
            "release: python seed.py\nmail: rq worker",
            "python seed.py",
            "mail",
        ),
        ("release: make migrate", "", "make migrate"),
        ("release: alembic upgrade $TO", "", "$TO"),
        ("release: PORT=1 alembic upgrade head", "", "alembic"),
        (
            "web: cd a && alembic upgrade head && uvicorn a:b",
            "",
            "alembic",
        ),
        (
            "web: if [ -f a ]; then alembic upgrade head; fi; uvicorn a:b",
            "",
            "alembic",
        ),
        ("web: uvicorn a:b --root-path=/api", "", "--root-path"),
        ("web: python main.py", "", "__main__"),
        ("web: export A=1; B=2 gunicorn a", "", r#"["A", "B"]"#),
        (
            "FROM a\nENV PIP_X=1 A='b c=d'\nENV B c=d\nCMD gunicorn a",
            "",
            r#"["A", "B"]"#,
        ),
        ("web: sh loop.sh", "", "not a known server"),
        (
            "web: . wait.sh; waitress-serve a:b",
            "alembic upgrade head",
            "END",
        ),
        ("web: ./unread.sh", "", "unread.sh"),
        ("web: $PY manage.py migrate; gunicorn a", "", "migrate"),
        ("web: python -u -m flask run", "", ""),
        ("web: python main.py 2>&1", "", "__main__"),
        ("web: gunicorn $APP -b $HOST", "", "$APP"),
        ("web: gunicorn -c conf.py a", "", "option -c"),
        ("web: PORT=1 PORTAL=2 gunicorn a", "", r#"["PORTAL"]"#),
        (
            "web: [ -f a ] && echo && alembic upgrade head; uvicorn a:b",
            "",
            "alembic",
        ),
        ("web gunicorn a:b", "", "Procfile:1"),
        ("release: alembic upgrade 'head", "", "alembic"),
        (
            "release: export DB=a; alembic upgrade head",
            "alembic upgrade head",
            "DB",
        ),
        ("FROM a\nSTART gunicorn a", "", "Dockerfile:2"),
        ("FROM a\nENTRYPOINT gunicorn a\nCMD [\"--env\"]", "", ""),
        (
            "FROM a AS b\nCMD [\"--env\"]\nFROM b\nENTRYPOINT [\"gunicorn\"]",
            "",
            "",
        ),
        (
            "FROM a\nCMD poetry run alembic upgrade head && \\\n poetry run uvicorn a:b",
            "alembic upgrade head",
            "",
        ),
        (
            "FROM a\nCMD [\"sh\", \"-c\", \"alembic upgrade head; uvicorn a:b\"]",
            "alembic upgrade head",
            "",
        ),
        (
            "FROM a\nENTRYPOINT [\"/boot.sh\"]\nCMD [\"flask\", \"run\"]",
            "flask db upgrade",
            "",
        ),
    ] {
        let file = if text.starts_with("FROM") {
            "Dockerfile"
        } else {
            "Procfile"
        };
        let start = Start::read(&tree(file, text));
        assert_eq!(
            start.release.unwrap_or_default().join(" "),
            release,
            "{text}"
        );
        assert_eq!(
            start.warnings.len(),
            usize::from(!named.is_empty()),
            "{text}"
        );
        assert!(
            start.warnings.concat().contains(named),
            "{:?}",
            start.warnings
        );
    }
}

#[test]
fn the_messages_of_the_resolver_become_warnings() {
    let messages = "Resolving\nwarning: raised\nerror: native: lxml\n  Replace it\n";
    let warnings = resolver::interpret("flask\nspin-sdk\n", messages, false, false);
    assert_eq!(warnings[..2], ["raised", "native: lxml\n  Replace it"]);
    assert!(matches!(&warnings[2..], [last] if last.starts_with("spin-sdk: ")));
    assert_eq!(
        resolver::interpret("", "Traceback\n  File\nKeyError", false, false),
        ["the packages were not checked: KeyError"]
    );
}

proptest! {
    #![proptest_config(ProptestConfig {
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn quoted_words_are_read_back(words in prop::collection::vec(r#"[aé '"\\$;&|#\n]{0,6}"#, 1..4)) {
        let script = Vec::from_iter(words.iter().map(|word| shell_word(word))).join(" ");
        prop_assert_eq!(shell::commands(&script), [shell::Command { words, needs_shell: false }]);
    }

    #[test]
    fn each_spelling_of_a_start_command_has_the_same_result(
        wrapper in "(|env |/usr/bin/tini -g -- |gosu app |uv run --frozen |poetry run )",
        server in "(gunicorn|/venv/bin/uvicorn|python3 -u -m waitress|waitress-serve|uwsgi --module)",
        separator in "[ \t]?(;|&&)[ \t]?",
        end in "(| 2>&1| # note)",
        newline in " ?\r?\n",
        form in prop::sample::select(vec![
            "# a: b\n\nweb:SCRIPT\n",
            "web: bash -euo pipefail -c 'SCRIPT'",
            "FROM a\nENTRYPOINT []\ncmd SCRIPT",
            "FROM a\nCMD true && \\\n\n# note\n SCRIPT",
            "# escape=`\nFROM a\nCMD true && `\n SCRIPT",
            "FROM a\nENTRYPOINT [\"bash\", \"-lc\"]\nCMD [JSON]",
            "FROM a\nENTRYPOINT [\"/entrypoint\"]\nCMD SCRIPT",
            "FROM a AS base\nCMD SCRIPT\nFROM base AS test\nENV A=1\nCMD pytest\nFROM base",
            "FROM a\nCMD SCRIPT\nRUN <<END python\nfrom a import b\nEND\n",
        ]),
    ) {
        let script = format!("{wrapper}alembic upgrade head{separator}{wrapper}{server} shop.web:api{end}");
        let text = form.replace("SCRIPT", &script).replace("JSON", &format!("{script:?}")).replace('\n', &newline);
        let start = Start::read(&tree(if form.contains("FROM") { "Dockerfile" } else { "Procfile" }, &text));
        prop_assert_eq!(start.warnings.concat(), "");
        prop_assert_eq!(start.release.unwrap_or_default(), ["alembic", "upgrade", "head"]);
        prop_assert_eq!(&start.targets[0], "shop.web:api");
    }

    #[test]
    fn a_release_command_is_never_a_server(text in r#"(\nweb: |\nrelease: |FROM a\nCMD |<<|sh -c |flask |run |upgrade |exec |if |fi|loop\.sh|[é '"\\$;&|#=\[]){0,16}"#) {
        fuzz::start_command(text.as_bytes());
        for file in ["Procfile", "Dockerfile"] {
            let release = Start::read(&tree(file, &text)).release.unwrap_or_default();
            prop_assert!(!release.contains(&"run".to_owned()));
        }
    }
}
