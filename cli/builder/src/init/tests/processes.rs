//! Which of a start's commands become the server, the release command and the workers, and with which variables.

use serde_json::json;

use super::interpreted::{PYTHON, release, with};
use super::*;

const SERVER: &str = "require('express')().listen(3000)";

/// The entry, the release command, the workers and the variables.
fn summary(file: &File) -> String {
    let workers = file
        .workers
        .iter()
        .map(|one| format!("{}x {}", one.replicas, one.args.join(" ")));
    let variables = file
        .env
        .iter()
        .map(|(name, value)| format!("{name}={value}"));
    let all = [file.entry.clone().unwrap_or_default(), release(file)]
        .into_iter()
        .chain(workers)
        .chain(variables);
    Vec::from_iter(all.filter(|part| !part.is_empty())).join("; ")
}

#[track_caller]
fn check_start(files: Files<'_>, expected: &str, named: &[&str]) -> File {
    let (file, warnings) = settings(files);
    assert_eq!(summary(&file), expected, "{files:?}: {warnings:#?}");
    assert_named(&warnings, named);
    file
}

#[track_caller]
fn check_node(
    scripts: serde_json::Value,
    files: Files<'_>,
    expected: &str,
    named: &[&str],
) -> File {
    let package = json!({"scripts": scripts}).to_string();
    let base = [
        ("package.json", &*package),
        ("shop.js", SERVER),
        ("worker.js", ""),
        ("other.js", ""),
    ];
    check_start(&[&base[..], files].concat(), expected, named)
}

#[test]
fn the_release_command_never_reverts_or_only_inspects() {
    #[rustfmt::skip]
    let cases: &[(&str, &str, &[&str])] = &[
        ("web: case $1 in a) ./manage.py migrate shop zero;; b) ./manage.py migrate;; esac; gunicorn a", "./manage.py migrate", &["has a condition", "when you need it"]),
        ("web: ./manage.py migrate --check || ./manage.py migrate; gunicorn a", "./manage.py migrate", &["has a condition", "--check"]),
        ("web: if [ $A ]; then alembic upgrade 12; fi; alembic upgrade head; gunicorn a", "alembic upgrade head", &["upgrade 12"]),
        ("web: flask db migrate; flask db upgrade; gunicorn a", "flask db upgrade", &["db migrate"]),
        ("web: python migrate_down.py; gunicorn a", "", &["migrate_down"]),
        ("release: alembic downgrade -1", "", &["downgrade"]),
        ("release: flask create-admin", "flask create-admin", &[]),
        ("release: ./manage.py migrate --fake-initial --skip-checks", "./manage.py migrate --fake-initial --skip-checks", &[]),
        ("back: alembic downgrade -1", "", &["only once"]),
    ];
    for (text, expected, named) in cases {
        let (file, warnings) = with(PYTHON, &[text]);
        assert_eq!(
            (&*release(&file), file.workers.len()),
            (*expected, 0),
            "{text}"
        );
        assert_named(&warnings, named);
    }
    let start =
        "knex migrate:status && knex migrate:rollback --all && knex migrate:latest && node shop.js";
    check_node(
        json!({"start": start}),
        &[],
        "shop.js; knex migrate:latest",
        &["migrate:status", "migrate:rollback"],
    );
}

#[test]
fn the_script_that_listens_is_the_entry() {
    for start in [
        "node shop.js & node worker.js",
        "node shop.js & node worker.js & wait",
        "concurrently 'npm:start:*'",
    ] {
        let scripts =
            json!({"start": start, "start:a": "node shop.js", "start:b": "node worker.js"});
        check_node(scripts, &[], "shop.js; 1x node worker.js", &[]);
    }
    check_node(
        json!({"start": "node shop.js", "poststart": "node other.js"}),
        &[],
        "shop.js",
        &["other.js"],
    );
    check_node(
        json!({"start": "if [ $A ]; then node shop.js; else node worker.js; fi"}),
        &[],
        "shop.js",
        &["[[workers]]"],
    );
    check_node(
        json!({"start": "node shop.js & npm start --prefix ui"}),
        &[(
            "ui/package.json",
            r#"{"scripts": {"start": "vite preview"}}"#,
        )],
        "shop.js",
        &["vite preview"],
    );
    let stages = "FROM node AS a\nCMD node shop.js\nFROM a\nENV ROLE=b\nCMD node worker.js";
    check_node(
        json!({"start": "node shop.js"}),
        &[("Dockerfile", stages)],
        "shop.js; ROLE=b",
        &["`node worker.js` is not", "suit the server"],
    );
    let apps = "module.exports = { apps: [{ script: 'worker.js', instances: 3, env: {} }, { script: 'shop.js', instances: 2 }] }";
    let file = check_node(
        json!({"start": "pm2-runtime start ecosystem.config.js"}),
        &[("ecosystem.config.js", apps)],
        "shop.js",
        &["worker.js does not run"],
    );
    assert_eq!(file.sandbox.workers, Some(2));
}

#[test]
fn a_package_manager_selects_the_member_of_a_workspace() {
    let member = |name| {
        json!({"name": name, "scripts": {"start": "node a.js", "db": "knex migrate:up"}})
            .to_string()
    };
    let (admin, api) = (member("admin"), member("@shop/api"));
    let check = |start: &str, procfile: &str, expected: &str, named: &[&str]| {
        let top = json!({"workspaces": ["apps/*"], "scripts": {"start": start}}).to_string();
        #[rustfmt::skip]
        let files = [
            ("package.json", &*top), ("Procfile", procfile),
            ("apps/admin/package.json", &admin), ("apps/admin/a.js", SERVER),
            ("apps/api/package.json", &api), ("apps/api/a.js", "http.createServer(a).listen(1)"),
        ];
        check_start(&files, expected, named);
    };
    for call in [
        "npm run X -w apps/api",
        "npm --workspace=@shop/api run X",
        "pnpm --filter api X",
        "yarn workspace @shop/api X",
    ] {
        let (start, migration) = (call.replace('X', "start"), call.replace('X', "db"));
        check(&start, "", "apps/api/a.js", &[]);
        check(
            "",
            &format!("web: {start}\nrelease: {migration}"),
            "apps/api/a.js; npm run db -w apps/api",
            &[],
        );
    }
    let procfile = "web: pnpm -F api exec node a.js\nadmin: yarn workspace admin start\nrelease: npm run db -w apps/api -- a";
    check(
        "",
        procfile,
        "apps/api/a.js",
        &["one server", "migrate:up a"],
    );
}

#[test]
fn paths_beside_a_lower_working_directory_move_with_the_project() {
    let dockerfile = "FROM python\nWORKDIR /srv\nCOPY . .\nENV A=/srv/settings/live.cfg B=/data PYTHONPATH=/srv/bin\nWORKDIR shop\nCMD gunicorn web:a";
    check_start(
        &[PYTHON, &[("Dockerfile", dockerfile)]].concat(),
        "shop/web.py:a; A=/0/settings/live.cfg; B=/data; PYTHONPATH=/0/bin",
        &[r#"`args = ["gunicorn","web:a","--chdir","shop"]`"#],
    );
}

#[test]
fn supervisord_s_variables_and_counts_are_kept() {
    let text = "[supervisord]\nenvironment=A=1,B=1\n[program:a]\ncommand=gunicorn main:app ; note\nenvironment=\n  B=\"x,y\",\n  C='5%% $',D=\"%(ENV_E)s\"\n\
        [program:b]\ncommand=python mail.py --n %(process_num)02d\n[program:c]\ncommand=python once.py\nautorestart=false\n\
        [program:d]\ncommand=python jobs.py\nnumprocs=4\nenvironment=B=\"x,y\"";
    let files = [
        ("a.conf", text),
        start_file("FROM python\nCOPY . .\nENV E=e\nCMD supervisord -c a.conf"),
    ];
    check_start(
        &[PYTHON, &files].concat(),
        "main.py:app; 4x python jobs.py; A=1; B=x,y; C=5% $; D=e; E=e",
        &["${process_num}", "once.py"],
    );
}

#[test]
fn the_groups_that_poetry_installs_are_named() {
    let groups = "[tool.poetry.group]\ndev = {}\nprod = {}\ndocs = { optional = true }";
    #[rustfmt::skip]
    let cases: &[(&str, &[&str])] = &[("", &["install the group prod;"]), ("--without dev,prod", &[]), ("--only main", &[]), ("--only=main,docs", &["install the group docs;"])];
    for (options, named) in cases {
        let text = format!("FROM python\nRUN poetry install {options}");
        assert_named(
            &with(&[PYTHON[0], ("pyproject.toml", groups)], &[&text]).1,
            named,
        );
    }
}

#[test]
fn a_start_script_loses_no_variable_and_no_process() {
    #[rustfmt::skip]
    let cases: &[(&str, &str, &[&str])] = &[
        (": \"${A:=1}\" ${Z:=2}; export A", "A=1; Z=0", &[]),
        ("set -ea; A=1; . ./a.conf; set +a; C=3", "A=1; B=2; Z=0", &[]),
        ("declare -x A=1; declare -r B=2", "A=1; Z=0", &[]),
        ("read A; export A", "Z=0", &["script: A."]),
        ("export $(cat a.conf | xargs)", "Z=0", &["`env-files`"]),
        ("export A=1; unset A Z", "", &["Z is left out"]),
        ("for a in b c; do A=$a node worker.js & done", "Z=0", &["[env] lacks: A"]),
        ("for a in b c; do node worker.js & done", "1x node worker.js; Z=0", &["`replicas`"]),
        ("node worker.js & node worker.js &", "2x node worker.js; Z=0", &[]),
    ];
    for (lines, expected, named) in cases {
        let script = format!("{lines}\nexec node shop.js");
        let files = [
            ("a.sh", &*script),
            ("a.conf", "B=2"),
            start_file("FROM node\nCOPY . .\nENV Z=0\nCMD sh a.sh"),
        ];
        check_node(
            json!({}),
            &files,
            format!("shop.js; {expected}").trim_end_matches("; "),
            named,
        );
    }
}

#[test]
fn the_callable_of_uwsgi_is_the_entry_s_attribute() {
    for option in ["--module shop.web", "--wsgi-file shop/web.py"] {
        let procfile = format!("web: uwsgi {option} --callable api");
        check_start(
            &[PYTHON, &[start_file(&procfile)]].concat(),
            "shop/web.py:api",
            &[],
        );
    }
}

#[test]
fn a_script_for_a_migration_or_a_worker_is_named_unless_it_runs() {
    let scripts = json!({"start": "node shop.js", "migrate": "node other.js", "migrate:undo": "node other.js -1", "worker": "node worker.js", "worker:dev": "nodemon worker.js"});
    check_node(
        scripts.clone(),
        &[],
        "shop.js",
        &["its `migrate` script", "its `worker` script"],
    );
    let package =
        r#"{"scripts": {"migrate": "node-pg-migrate"}, "dependencies": {"node-pg-migrate": "7"}}"#;
    check_start(
        &[
            ("package.json", package),
            ("shop.js", SERVER),
            ("migrations/1.js", ""),
        ],
        "shop.js; node-pg-migrate up",
        &[],
    );
    let procfile = start_file("release: npm run migrate\nworker: node worker.js");
    check_node(
        scripts,
        &[procfile],
        "shop.js; node other.js; 1x node worker.js",
        &[],
    );
}

#[test]
fn a_server_s_options_in_variables_are_taken_over() {
    #[rustfmt::skip]
    let cases: &[(&str, &str, &[&str])] = &[
        ("web: UVICORN_WORKERS=4 UVICORN_PORT=90 UVICORN_ROOT_PATH=/a uvicorn a:b", "Some(90) Some(4) None uvicorn a:b --root-path /a", &[]),
        ("web: GUNICORN_CMD_ARGS='-w 3 --threads=2 -b :90 -t 5' gunicorn -w 2 a", "Some(90) Some(2) Some(2) ", &["taken over: t."]),
        ("web: UVICORN_WORKERS=4 gunicorn a", "None None None ", &["has no effect"]),
    ];
    for (text, expected, named) in cases {
        let (file, warnings) = with(PYTHON, &[text]);
        let found = format!(
            "{:?} {:?} {:?} {}",
            file.port,
            file.sandbox.workers,
            file.sandbox.threads,
            file.args.join(" ")
        );
        assert_eq!((&*found, file.env.len()), (*expected, 0), "{text}");
        assert_named(&warnings, named);
    }
}

#[test]
fn a_python_script_with_its_own_server_gets_a_protocol() {
    let tornado =
        "def make_app():\n    return tornado.web.Application([])\nmake_app().listen(8888)";
    let run = [("run.py", "import web"), ("requirements.txt", "tornado")];
    check(
        &[&run[..], &[("web/app.py", tornado)]].concat(),
        "Tornado",
        r#"port = 8888; protocol = "http"; entry = "web/app.py""#,
    );
    let start = [
        ("web/app.py", tornado),
        ("Procfile", "web: python run.py -v"),
    ];
    check(
        &[&run[..], &start].concat(),
        "Tornado",
        r#"port = 8080; args = ["python","run.py","-v"]; entry = "run.py""#,
    );
    let image = "FROM python\nEXPOSE 81\nCMD python -m shop";
    check(
        &[("shop/__main__.py", "serve()"), ("Dockerfile", image)],
        "Python",
        r#"port = 81; protocol = "http"; entry = "shop/__main__.py""#,
    );
    let script = "FLAGS=(\n  'a b'\n  c\n)\nexec python /venv/bin/shop -p 81";
    let mut files = [
        ("shop/views.py", "app = Bottle()"),
        ("shop/cli.py", "def main(): serve(configure())"),
        (
            "pyproject.toml",
            "[project.scripts]\nshop = \"shop.cli:main\"",
        ),
        ("start.sh", script),
        ("Procfile", "web: bash start.sh"),
    ];
    let (file, warnings) = settings(&files);
    assert_eq!(file.args, ["shop", "-p", "81"]);
    assert!(!warnings.concat().contains("start.sh"), "{warnings:#?}");
    files[1].1 = "def main(): app.run()";
    check(&files, "Bottle", r#"entry = "shop/views.py:app""#);
    let flask = [("app.py", "app = Flask()"), ("tool.py", "run_app(site)")];
    check(&flask, "Flask", r#"entry = "app.py:app""#);
    assert_eq!(settings(&flask).0.protocol, None);
    plan(&[("tools/preview.py", "server.serve_forever()")]).unwrap_err();
}

#[test]
fn a_python_worker_keeps_its_variables_and_a_dependency_group_is_installed() {
    let project = "[project]\nname = 'a'\n[dependency-groups]\nPostgres = ['psycopg']";
    let image = "FROM python\nRUN uv sync --no-dev --group postgres\nCMD fastapi run";
    let files = [
        ("main.py", FASTAPI),
        ("pyproject.toml", project),
        ("Dockerfile", image),
        ("Procfile", "worker: QUEUE=mail python tasks.py"),
        ("tasks.py", ""),
    ];
    let file = check_start(&files, "main.py:app; 1x QUEUE=mail python tasks.py", &[]);
    assert_eq!(file.packages.extras, ["postgres"]);
}

#[test]
fn without_a_build_script_the_entry_is_the_source_of_the_started_file() {
    let settings = r#"{"compilerOptions": {"outDir": "./lib", "rootDir": "./src"}}"#;
    for start in ["node lib/", "node lib/index.js"] {
        let package = json!({"scripts": {"compile": "tsc", "start": start}}).to_string();
        let files = [
            ("package.json", &*package),
            ("tsconfig.json", settings),
            ("src/index.ts", "app.listen(port)"),
        ];
        check(&files, "Node.js", r#"entry = "src/index.ts""#);
    }
}

#[test]
fn the_only_command_of_a_package_with_a_server_is_the_entry() {
    let mut files = [
        ("package.json", r#"{"bin": {"wiki": "./wiki.js"}}"#),
        ("wiki.js", "boot()"),
        ("core/web.js", "http.createServer(handle)"),
    ];
    check_start(&files, "wiki.js", &["check `entry` and `args`"]);
    files[2].1 = "";
    plan(&files).unwrap_err();
}

#[test]
fn a_program_is_known_by_the_command_that_finds_it() {
    let script = "NODE=$(command -v node)\nexec \"$NODE\" ./other";
    let files = [("Procfile", "web: sh start.sh"), ("start.sh", script)];
    check_node(json!({}), &files, "other.js", &[]);
}

#[test]
fn a_front_end_that_moves_to_the_server_s_files_is_no_static_site() {
    for (step, kinds) in [
        ("mv ./client/dist/* public", "Express"),
        ("ls", "Express, Vite"),
    ] {
        let image = format!("FROM node\nCOPY . .\nRUN {step}\nCMD node shop.js");
        let files = [
            ("package.json", "{}"),
            (
                "shop.js",
                "express().use(express.static('public')).listen()",
            ),
            ("client/package.json", VITE),
            ("client/index.html", ""),
            ("Dockerfile", &image),
        ];
        check(&files, kinds, r#"entry = "shop.js""#);
    }
}

#[test]
fn the_entry_of_adonis_is_in_its_build() {
    let scripts = json!({"build": "node ace build", "start": "node bin/server.js"});
    let package = json!({"scripts": scripts, "dependencies": {"@adonisjs/core": "6"}}).to_string();
    let files = [("package.json", &*package), ("bin/server.ts", "")];
    check(&files, "AdonisJS", r#"entry = "build/bin/server.js""#);
}
