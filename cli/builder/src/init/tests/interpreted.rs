//! What is taken over for Python and Node.js.

use super::*;

const BOOT: &str = "#!/bin/sh\nwhile true; do\n  flask db upgrade # it's retried\n  if [ $? = 0 ]; then break; fi\ndone\nexec \"$@\"";
pub(super) const PYTHON: Files<'_> = &[
    ("main.py", "app = Flask()"),
    ("requirements.txt", "flask\nhuey"),
    ("requirements-dev.txt", "lxml"),
    ("shop/web.py", ""),
    ("bin/boot.sh", BOOT),
    (
        "bin/start",
        "#!/usr/bin/env bash\nexport MODE=${MODE:-fast} ID=$(hostname)\nexec gunicorn -w ${COUNT:-3} main:app",
    ),
    (
        "wait.sh",
        "python << END\nit's\nflask db upgrade\nEND\nalembic upgrade head",
    ),
    ("unread.sh", ""),
    ("loop.sh", "./loop.sh; ./loop.sh"),
    (
        "server.ini",
        "[uwsgi]\nmodule = main:app\nprocesses = 2\nharakiri = 9",
    ),
    ("settings/live.cfg", ""),
];
const NODE: Files<'_> = &[
    ("app.js", "express()"),
    ("jobs.js", ""),
    (
        "package.json",
        r#"{"scripts": {"start": "node app.js", "jobs": "QUEUE=mail node jobs", "db": "knex migrate:up"}}"#,
    ),
];

pub(super) fn with(base: Files<'_>, texts: &[&str]) -> (File, Vec<String>) {
    settings(&Vec::from_iter(
        base.iter()
            .copied()
            .chain(texts.iter().map(|text| start_file(text))),
    ))
}

pub(super) fn release(file: &File) -> String {
    file.release
        .as_ref()
        .map(|one| one.args.join(" "))
        .unwrap_or_default()
}

#[test]
fn one_command_becomes_the_release_command_and_the_others_are_named() {
    #[rustfmt::skip]
    let cases: &[(&str, &str, &[&str])] = &[
        ("web: ./manage.py collectstatic && ./manage.py migrate && gunicorn a", "./manage.py migrate", &[]),
        ("web: flask seed; flask db upgrade; gunicorn a", "flask db upgrade", &["`euston app run -- flask seed`"]),
        ("web: flask seed; gunicorn a", "", &[r#"`command = ["flask","seed"]` under [release]"#]),
        ("web: [ -f a ] && huey run & gunicorn a", "", &["[[workers]]"]),
        ("web: echo 'a()' | flask shell; gunicorn a", "", &["| flask shell"]),
        ("web: mkdir -p shop data/a; mkdir /b; gunicorn a", "", &["lacks /0/data/a, /b."]),
        ("release: python seed.py", "python seed.py", &[]),
        ("release: make migrate", "", &["make migrate"]),
        ("release: alembic upgrade $TO", "", &["$TO"]),
        ("release: DB=a alembic upgrade head", "DB=a alembic upgrade head", &[]),
        ("release: DB=$A alembic upgrade head", "", &["[env] lacks: DB"]),
        ("web: export DB=a; alembic upgrade head; gunicorn a", "alembic upgrade head", &[]),
        ("release: yoyo apply -d mysql://a:hunter2@b/c", "", &["-d ...` does not run, because it has a credential"]),
        ("web: cd a && alembic upgrade head && uvicorn a:b", "", &["starts in \"a\"", "another directory"]),
        ("web: [ -f a ] && alembic upgrade head; uvicorn a:b", "alembic upgrade head", &["has a condition"]),
        ("web: python main.py 2>&1", "", &["__main__"]),
        ("web: sh loop.sh", "", &["not a known server", "loop.sh:1"]),
        ("web: . wait.sh; waitress-serve a:b", "alembic upgrade head", &["wait.sh:1"]),
        ("web: ./unread.sh", "", &["unread.sh"]),
        ("web: $PY manage.py migrate; gunicorn a", "", &["migrate"]),
        ("web: python -u -m flask run", "", &[]),
        ("web: gunicorn $APP -b $HOST", "", &["$APP"]),
        ("web gunicorn a:b", "", &["Procfile:1"]),
        ("release: alembic upgrade 'head", "", &["alembic"]),
        ("FROM a\nSTART gunicorn a", "", &["Dockerfile:2"]),
        ("FROM a\nENTRYPOINT gunicorn a\nCMD [\"--limit\"]", "", &[]),
        ("FROM a\nENTRYPOINT [\"/boot.sh\"]\nCMD [\"flask\", \"run\"]", "flask db upgrade", &[]),
        ("FROM a\nWORKDIR /srv\nCOPY . .\nCMD /venv/bin/python /srv/main.py migrate && uvicorn a:b", "python main.py migrate", &[]),
    ];
    for (text, expected, named) in cases {
        let (file, warnings) = with(PYTHON, &[text]);
        assert_eq!(release(&file), *expected, "{text}: {warnings:?}");
        assert_named(&warnings, named);
    }
}

#[test]
fn the_options_of_a_server_become_settings_or_warnings() {
    #[rustfmt::skip]
    let cases: &[(&str, &str, &[&str])] = &[
        ("web: gunicorn -w4 --threads 8 -b :$PORT --log-file - a", "None Some(4) [] []", &[]),
        ("web: gunicorn --workers=99 -t 5 -e A=1 -b 0.0.0.0:5000 a", r#"Some(5000) Some(32) [] [("A", "1")]"#, &["taken over: t.", "at most 32"]),
        ("web: gunicorn -c conf.py a", "None None [] []", &["conf.py"]),
        ("web: uvicorn a:b --root-path=/api", r#"None None ["uvicorn", "a:b", "--root-path", "/api"] []"#, &[]),
        ("web: uwsgi server.ini", "None None [] []", &["`workers = 2`", "harakiri"]),
        ("web: uwsgi --lazy-apps --processes 2 --module a", "None Some(2) [] []", &[]),
        ("web: bin/start", r#"None Some(3) [] [("MODE", "fast")]"#, &["script: ID."]),
        ("FROM a\nENV WEB_CONCURRENCY=2 PORT=81 PIP_X=1\nEXPOSE 81 82\nCMD gunicorn a", "Some(81) Some(2) [] []", &["port 82"]),
    ];
    for (text, expected, named) in cases {
        let (file, warnings) = with(PYTHON, &[text]);
        let found = format!(
            "{:?} {:?} {:?} {:?}",
            file.port, file.sandbox.workers, file.args, file.env
        );
        assert_eq!(found, *expected, "{text}");
        assert_named(&warnings, named);
    }
}

#[test]
fn a_wsgi_application_keeps_its_threads() {
    #[rustfmt::skip]
    let cases: &[(&str, Option<u16>, &[&str])] = &[
        ("", Some(4), &[]),
        ("web: gunicorn a", None, &[]),
        ("web: gunicorn --threads 8 a", Some(8), &[]),
        ("web: gunicorn -w 3 --threads 2 --preload a", Some(6), &["forks its workers"]),
        ("web: gunicorn --threads $N a", None, &["number of threads"]),
        ("web: uwsgi --module a --threads 999", Some(256), &["at most 256"]),
        ("web: waitress-serve a:b", Some(4), &[]),
        ("web: waitress-serve --threads=6 a:b", Some(6), &[]),
        ("web: gunicorn a\njobs: celery worker -P prefork", None, &["its pool forks"]),
        ("web: gunicorn a\njobs: celery worker -c 4", None, &["set `replicas`"]),
    ];
    for (text, expected, named) in cases {
        let (file, warnings) = with(PYTHON, &[text]);
        assert_eq!(file.sandbox.threads, *expected, "{text}");
        assert_named(&warnings, named);
    }
    assert_eq!(settings(&[("main.py", FASTAPI)]).0.sandbox.threads, None);
}

#[test]
fn a_procfile_and_a_dockerfile_both_count() {
    let dockerfile = "FROM node\nWORKDIR /srv\nCOPY . .\nENV LOGIN=1 NODE_ENV=production FILES=/srv/files API_KEY=abc\nVOLUME /srv/files\nCMD npm run db && npm start";
    let (file, warnings) = with(
        NODE,
        &[
            "web: node app.js\nMail_Jobs: npm run jobs\nclock: ./tick",
            dockerfile,
        ],
    );
    assert_eq!(release(&file), "knex migrate:up");
    let workers = file
        .workers
        .iter()
        .map(|one| format!("{}: {}", one.name, one.args.join(" ")));
    assert_eq!(
        Vec::from_iter(workers),
        ["mail-jobs: QUEUE=mail node jobs.js"]
    );
    assert_eq!(
        format!("{:?}", file.env),
        r#"[("FILES", "/app/files"), ("LOGIN", "1")]"#
    );
    assert_named(
        &warnings,
        &[
            "Dockerfile:4: API_KEY looks",
            "Procfile:3: the process clock",
            r#"`"/app/files" = "my-shop-files"`"#,
        ],
    );
    assert!(!warnings.concat().contains("abc"));
}

#[test]
fn the_processes_of_a_manager_become_workers() {
    let uwsgi = "[uwsgi]\nhttp = :90\nmodule = main:app\nhook-pre-app = exec:flask db upgrade\nattach-daemon = flask mail --all\nif-env = A\nattach-daemon = flask other\nendif =";
    let supervisord = "[supervisord]\n[program:a]\ncommand=gunicorn -b :90 main:app\n[program:b]\ncommand=celery -A main worker\n[program:c]\ncommand=nginx";
    let package = r#"{"scripts": {"start": "run-s db all", "db": "knex migrate:latest", "all": "concurrently -n a,b 'node jobs.js' npm:web", "web": "node app.js -p 90"}}"#;
    #[rustfmt::skip]
    let cases: [(_, _, &str, &[&str]); 3] = [
        (PYTHON, [("a.ini", uwsgi), ("Procfile", "web: uwsgi --ini a.ini")], "flask db upgrade; mail: flask mail --all", &["a.ini:7"]),
        (PYTHON, [("a.conf", supervisord), ("Procfile", "web: supervisord -c a.conf")], "; worker: celery -A main worker --pool=solo", &["nginx"]),
        (NODE, [("package.json", package), ("Procfile", "web: npm start")], "knex migrate:latest; jobs: node jobs.js", &[]),
    ];
    for (base, files, expected, named) in cases {
        let (file, warnings) = settings(&[base, &files].concat());
        let workers = file
            .workers
            .iter()
            .map(|one| format!("; {}: {}", one.name, one.args.join(" ")));
        assert_eq!(
            (release(&file) + &String::from_iter(workers), file.port),
            (expected.to_owned(), Some(90))
        );
        assert_named(&warnings, named);
    }
}

#[test]
fn a_server_that_a_library_creates_is_guessed_with_a_warning() {
    let package =
        r#"{"main": "src/a.ts", "scripts": {"start": "tasks"}, "dependencies": {"express": "5"}}"#;
    let (file, warnings) = settings(&[("package.json", package), ("src/a.ts", "boot()")]);
    assert_eq!(file.entry.as_deref(), Some("src/a.ts"));
    assert_named(&warnings, &["a guess"]);
}

#[test]
fn the_entry_is_traced_from_the_image_to_the_builds_output() {
    let dockerfile = "FROM node AS one\nWORKDIR /src\nCOPY . .\nRUN npm ci && npm run build\nFROM node\nWORKDIR /srv\nCOPY --from=one /src/dist .\nCMD [\"node\", \"main.js\"]";
    let (file, warnings) = settings(&[
        ("src/main.ts", HONO),
        ("package.json", r#"{"scripts": {"build": "tsc"}}"#),
        ("Dockerfile", dockerfile),
    ]);
    assert_eq!(
        (file.entry.as_deref(), &warnings[..]),
        (Some("dist/main.js"), &[][..])
    );
}

#[test]
fn a_step_of_the_build_is_named_unless_the_adapter_replaces_it() {
    #[rustfmt::skip]
    let cases: &[(&str, &[&str])] = &[
        ("RUN pip install -U pip && pip install -r requirements.txt gunicorn && rm -rf /root && useradd a && mkdir shop", &[]),
        ("RUN apt-get update && apt-get install -y gcc libpq-dev ffmpeg", &["fails: ffmpeg"]),
        ("RUN rm -r /srv/settings absent", &["lacks settings, but"]),
("RUN for d in *; do pip install -r $d/a.txt; done", &["-r $d/a.txt"]),
("RUN pip install lxml==5 flask", &["install lxml==5;"]),
        ("RUN npm i -g pnpm@9 && npm i -g svgo", &["`npm i -g svgo`"]),
        ("COPY settings/live.cfg shop\nFROM python\nCOPY --from=0 /srv /srv", &[r#""settings/live.cfg" as "shop/live.cfg""#]),
        ("RUN uv sync --frozen --extra mail", &["--extra mail"]),
        ("RUN cd shop && pybabel compile -d .", &["`cd shop && pybabel compile -d .` does not run"]),
        ("RUN npm ci\nRUN echo a > b", &["\n  line 4: npm ci\n  line 5: echo a > b"]),
        ("COPY settings/live.cfg app.cfg", &["not as \"app.cfg\""]),
        ("COPY --from=other /bin/convert /bin/", &["/bin/convert"]),
        ("HEALTHCHECK CMD a\nUSER shop", &["HEALTHCHECK"]),
    ];
    for (lines, named) in cases {
        let text = format!("FROM python\nWORKDIR /srv\nCOPY . .\n{lines}");
        assert_named(&with(PYTHON, &[&text]).1, named);
    }
    let (file, _) = with(
        PYTHON,
        &["FROM python\nWORKDIR /srv\nCOPY settings/live.cfg /etc/shop.cfg"],
    );
    assert_eq!(
        file.files,
        [("/etc/shop.cfg".to_owned(), "settings/live.cfg".into())]
    );
}

#[test]
fn a_project_without_a_start_command_gets_the_migration_of_its_tool() {
    let flask = (
        "migrations/env.py",
        "from alembic import context\nfrom flask import current_app",
    );
    let alembic = ("db/versions/env.py", "from alembic import context");
    let django = [
        ("site/manage.py", "import django"),
        ("site/settings.py", "DATABASES = {}"),
    ];
    let package = |name: &str, script: &str| {
        serde_json::json!({"devDependencies": {name: "1"}, "scripts": {"a": script}}).to_string()
    };
    let node = |name, script, file| {
        settings(&[
            ("app.js", HONO),
            ("package.json", &package(name, script)),
            (file, ""),
        ])
    };
    let python = |files: Files<'_>| settings(&[&PYTHON[..2], files].concat());
    assert_eq!(
        python(&[flask]).0.env,
        [("FLASK_APP".to_owned(), "main.py:app".to_owned())]
    );
    #[rustfmt::skip]
    let cases: [(_, &str, &[&str]); 14] = [
        (python(&django), "python site/manage.py migrate", &[]),
        (python(&django[..1]), "", &[]),
        (python(&[flask]), "flask db upgrade", &[]),
        (python(&[alembic, ("alembic.ini", "")]), "alembic upgrade head", &[]),
        (python(&[alembic, ("db/alembic.ini", "script_location = versions")]), "", &["%(here)s"]),
        (node("knex", "", "knexfile.js"), "knex migrate:latest", &[]),
        (node("knex", "", "other.js"), "", &[]),
        (node("sequelize-cli", "", "config/config.json"), "sequelize db:migrate", &[]),
        (node("sequelize-cli", "", ".sequelizerc"), "", &[".sequelizerc"]),
        (node("typeorm", "ts-node ./node_modules/typeorm/cli.js -d b.ts migration:run", "b.ts"), "typeorm -d b.ts migration:run", &[]),
        (node("@mikro-orm/cli", "", "src/mikro-orm.config.ts"), "mikro-orm migration:up", &[]),
        (node("node-pg-migrate", "", "migrations/1.js"), "node-pg-migrate up", &[]),
        (node("drizzle-kit", "", "drizzle.config.ts"), "", &["drizzle-kit migrate"]),
        (node("prisma", "npx prisma migrate deploy", "a"), "", &["prisma migrate deploy"]),
    ];
    for ((file, warnings), expected, named) in cases {
        assert_eq!(release(&file), expected, "{warnings:?}");
        assert_named(&warnings, named);
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 64,
rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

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
            "FROM a\nENTRYPOINT [\"/pass.sh\"]\nCMD SCRIPT",
            "FROM a AS base\nCMD SCRIPT\nFROM base AS test\nENV A=1\nCMD pytest\nFROM base",
            "FROM a AS other\nRUN <<END python\nfrom a import b\nEND\nFROM a\nCMD SCRIPT",
        ]),
    ) {
        let script = format!("{wrapper}alembic upgrade head{separator}{wrapper}{server} shop.web:api{end}");
        let text = form.replace("SCRIPT", &script).replace("JSON", &format!("{script:?}")).replace('\n', &newline);
        let (file, warnings) = with(&[PYTHON, &[("pass.sh", "exec \"$@\"")]].concat(), &[&text]);
        prop_assert_eq!(warnings.concat(), "");
        prop_assert_eq!(release(&file), "alembic upgrade head");
        prop_assert_eq!(file.entry.as_deref(), Some("shop/web.py:api"));
    }

    #[test]
    fn any_start_command_gives_a_valid_file_and_no_server_as_the_release_command(
        text in r#"(FROM a\n)?(\nweb: |\nrelease: |\nb: |\nCMD |\nRUN |\nENV |<<|sh -c |flask |run |upgrade |exec |if |fi|case |node |shop |start\.sh|[é '"\\$;&|#=\[(){}@:>/-]){0,16}"#,
    ) {
        fuzz::start_command(text.as_bytes());
        prop_assert!(!release(&with(PYTHON, &[&text]).0).starts_with("flask run"));
    }
}

#[test]
fn the_argument_of_a_start_script_selects_its_server_and_variables() {
    let script = r#"if [ "$1" = prd ]; then
        export ENV=production
        gunicorn main:app -k gevent --bind :8000
    else
        export ENV=development
        uvicorn main:app --port 9001
    fi"#;
    let files = [PYTHON, &[("start.sh", script)]].concat();
    let text = "FROM python\nCOPY . .\nCMD [\"sh\", \"start.sh\", \"prd\"]";
    let files = [&files[..], &[start_file(text)]].concat();
    check(
        &files,
        "Flask",
        "port = 8000; ENV = \"production\"; threads = 32",
    );
    check_warnings(&files, &[]);
}

#[test]
fn the_extras_that_an_image_installs_are_taken_over() {
    let project = "[project.optional-dependencies]\nmail = []\nMy_SQL = []\nredis = []";
    let files = [
        ("app.py", "application = main(settings)"),
        ("pyproject.toml", project),
    ];
    #[rustfmt::skip]
    let cases: &[(&str, &str, &[&str])] = &[
        ("uv sync --extra mail --extra=my.sql", "mail my-sql", &[]),
        ("pip install '.[redis,mail]'", "mail redis", &[]),
        ("poetry install --all-extras", "mail my-sql redis", &[]),
        ("uv sync --extra mail --extra post", "mail", &["install --extra post;"]),
    ];
    for (line, extras, named) in cases {
        let (file, warnings) = with(&files, &[&format!("FROM python\nCOPY . .\nRUN {line}")]);
        assert_eq!(file.entry.as_deref(), Some("app.py:application"));
        assert_eq!(file.packages.extras.join(" "), *extras, "{line}");
        assert_named(&warnings, named);
    }
}

#[test]
fn a_process_that_may_end_is_named() {
    let (file, warnings) = with(PYTHON, &["web: gunicorn main:app\nreport: flask report"]);
    assert_eq!(file.workers.len(), 1);
    assert_named(&warnings, &["report is under [[workers]]"]);
}
