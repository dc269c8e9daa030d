mod compiled;
mod interpreted;
mod processes;

use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::*;

type Files<'a> = &'a [(&'a str, &'a str)];

const FASTAPI: &str = "from fastapi import FastAPI\napp = FastAPI()\n";
const HONO: &str = "const app = new Hono()\nexport default app\n";
const VITE: &str = r#"{"scripts": {"build": "vite build"}, "devDependencies": {"vite": "7"}}"#;
const AXUM: &str = "[package]\nname = 'my-api'\n[dependencies]\naxum = '0.8'\nsqlx = '0.9'\ntokio = { version = '1', features = ['full'] }";

fn plan(files: Files<'_>) -> anyhow::Result<Plan> {
    let files = files
        .iter()
        .map(|(path, text)| ((*path).to_owned(), (*text).to_owned()));
    let plan = Plan::new(&Tree(files.collect()), "My Shop")?;
    assert_eq!(File::parse(&plan.text).err(), None, "{}", plan.text);
    Ok(plan)
}

/// `lines` are lines of the file, separated by `;`.
#[track_caller]
fn check(files: Files<'_>, kinds: &str, lines: &str) {
    let plan = plan(files).unwrap();
    assert_eq!(plan.kinds.join(", "), kinds);
    for line in lines.split("; ") {
        assert!(
            plan.text.lines().any(|own| own == line),
            "{line} in\n{}",
            plan.text
        );
    }
}

/// The settings and the warnings.
fn settings(files: Files<'_>) -> (File, Vec<String>) {
    let plan = plan(files).unwrap();
    (File::parse(&plan.text).unwrap(), plan.warnings)
}

/// A Dockerfile if the text starts with `FROM`, and else a Procfile.
fn start_file(text: &str) -> (&str, &str) {
    (
        if text.contains("FROM ") {
            "Dockerfile"
        } else {
            "Procfile"
        },
        text,
    )
}

/// Each warning has its part, in this order.
#[track_caller]
fn assert_named(warnings: &[String], parts: &[&str]) {
    let all_match = warnings
        .iter()
        .zip(parts)
        .all(|(one, part)| one.contains(part));
    assert!(
        all_match && warnings.len() == parts.len(),
        "{parts:?} in {warnings:#?}"
    );
}

#[track_caller]
fn check_entry(files: Files<'_>, kind: &str, entry: &str) {
    check(files, kind, &format!("entry = \"{entry}\""));
}

#[track_caller]
fn check_warnings(files: Files<'_>, starts: &[&str]) {
    let warnings = plan(files).unwrap().warnings;
    let all_match = warnings
        .iter()
        .zip(starts)
        .all(|(one, start)| one.starts_with(start));
    assert!(all_match && warnings.len() == starts.len(), "{warnings:#?}");
}

#[test]
fn a_python_project_is_a_process_unless_it_lists_the_sdk_of_spin() {
    for (list, mode) in [
        ("fastapi", "process"),
        ("fastapi\nspin_sdk==4.0", "handler"),
    ] {
        let plan = plan(&[("main.py", FASTAPI), ("requirements.txt", list)]).unwrap();
        assert_eq!(
            File::parse(&plan.text).unwrap().mode().unwrap().name(),
            mode
        );
    }
}

#[test]
fn the_release_command_of_a_procfile_is_written() {
    let procfile = ("Procfile", "release: python a.py 'b c'");
    check(
        &[("main.py", FASTAPI), procfile],
        "FastAPI",
        r#"[release]; command = ["python","a.py","b c"]"#,
    );
}

#[test]
fn the_entry_of_a_python_project_is_found() {
    let factory = (
        "shop/__init__.py",
        "def create_app(config=None):\n    app = Flask(__name__)",
    );
    let django = [
        ("s/asgi.py", "application = get_asgi_application()"),
        ("s/wsgi.py", "application = get_wsgi_application()"),
    ];
    check(
        &[("app/main.py", FASTAPI), ("test_a.py", FASTAPI)],
        "FastAPI",
        r#"name = "my-shop"; adapter = "python"; entry = "app/main.py:app"; edition = 2; bucket-scope = "application""#,
    );
    check_entry(
        &[("a.py", "api: Starlette = starlette.Starlette(")],
        "Starlette",
        "a.py:api",
    );
    check_entry(&[factory], "Flask", "shop/__init__.py:create_app()");
    check_entry(
        &[factory, ("run.py", "app = create_app()")],
        "Flask",
        "run.py:app",
    );
    check_entry(
        &[
            factory,
            ("celery_worker.py", "app = create_app()"),
            ("wsgi.py", "forum = create_app()"),
        ],
        "Flask",
        "wsgi.py:forum",
    );
    check_entry(&django, "Django", "s/wsgi.py:application");
    check_entry(
        &[("a.py", "async def app(scope, receive, send):")],
        "Python",
        "a.py:app",
    );
    check_entry(
        &[
            ("main.py", FASTAPI),
            ("b/c.py", "d = wrap()"),
            ("Procfile", "web: uvicorn b.c:d --host 0.0.0.0:80"),
        ],
        "FastAPI",
        "b/c.py:d",
    );
}

#[test]
fn the_entry_of_a_javascript_project_is_found() {
    check(
        &[
            ("src/index.ts", HONO),
            ("src/books.ts", HONO),
            ("src/routes/app.ts", HONO),
        ],
        "Hono",
        r#"adapter = "typescript"; entry = "src/index.ts""#,
    );
    check_entry(&[("app.js", "var app = express();")], "Express", "app.js");
    check_entry(
        &[("a.mjs", "export default { fetch }")],
        "a fetch handler",
        "a.mjs",
    );
    check_entry(
        &[("a.ts", "export default {\n  async fetch(request) {")],
        "a fetch handler",
        "a.ts",
    );
    check_entry(
        &[
            ("a.ts", HONO),
            ("b/c.ts", ""),
            ("wrangler.toml", "main = './b/c.ts'"),
        ],
        "a fetch handler",
        "b/c.ts",
    );
}

#[test]
fn the_start_script_decides_what_runs() {
    #[rustfmt::skip]
    let cases = [
        ("node server", "server.js", "", 0),
        ("cross-env NODE_ENV=production nodemon --watch src ./server.js", "server.js", "", 0),
        ("node .", "app.js", "", 0),
        ("npm run build && node --env-file=.env dist/server.js", "dist/server.js", "", 1),
        ("nest start", "dist/main.js", "", 0),
        ("npm start", "dist/main.js", "", 0),
        ("pm2 start ecosystem.config.json --no-daemon", "server.js", "", 0),
        ("A=b node -r dotenv/config server.js --live", "server.js", "node -r dotenv/config server.js --live", 0),
        ("fastify start -l info app.js", "app.js", "fastify start -l info app.js", 0),
        ("knex seed:run && node server.js", "server.js", "", 1),
        ("node server.js --port $PORT", "server.js", "node server.js --port 8080", 0),
        ("node server.js --name $NAME", "server.js", "", 1),
    ];
    for (start, entry, args, warnings) in cases {
        let scripts =
            serde_json::json!({"build": "tsc", "start": start, "start:prod": "node dist/main"});
        let package = format!(r#"{{"main": "app.js", "scripts": {scripts}}}"#);
        let files = [
            ("package.json", &*package),
            ("app.js", "new Koa()"),
            ("server.js", ""),
            ("ecosystem.config.json", r#""script": "server.js""#),
        ];
        check_entry(&files, "Koa", entry);
        let plan = plan(&files).unwrap();
        let line = format!(
            "args = {}",
            serde_json::json!(Vec::from_iter(args.split(' ')))
        );
        let actual = plan.text.lines().find(|line| line.starts_with("args"));
        assert_eq!(actual, (!args.is_empty()).then_some(&*line), "{start}");
        assert!(plan.text.contains("run-build.mjs"), "{start}");
        assert_eq!(plan.warnings.len(), warnings, "{start}");
    }
}

#[test]
fn only_the_client_files_of_a_generated_server_are_static() {
    let package = r#"{"scripts": {"build": "a"}, "dependencies": {"@react-router/serve": "7"}}"#;
    #[rustfmt::skip]
    let cases = [
        ("astro.config.mjs", "'@astrojs/node'", "Astro", "dist", "server/entry.mjs"),
        ("svelte.config.js", "'@sveltejs/adapter-node'\nout: 'o'", "SvelteKit", "o", "index.js"),
        ("vite.config.ts", "", "React Router", "build", "server/index.js"),
    ];
    for (path, text, kind, output, entry) in cases {
        check(
            &[("package.json", package), (path, text)],
            &format!("{kind}, its client's files"),
            &format!(r#"entry = "{output}/{entry}"; directory = "{output}/client""#),
        );
    }
}

#[test]
fn a_member_of_a_workspace_is_built_and_started_in_its_directory() {
    let package =
        r#"{"scripts": {"start": "node index.js --live", "migrate": "knex migrate:latest"}}"#;
    check(
        &[("my api/index.js", HONO), ("my api/package.json", package)],
        "Hono",
        r#"command = "node .euston/typescript/run-build.mjs 'my api'"; args = ["npm","run","start","-w","my api"]; command = ["npm","run","migrate","-w","my api"]"#,
    );
}

#[test]
fn a_stock_framework_gets_its_server_unless_it_is_configured_as_static() {
    #[rustfmt::skip]
    let cases = [
        ("next", "next build", "next.config.ts", "", r#"entry = ".next/standalone/server.js""#),
        ("next", "next build", "next.config.ts", "distDir: 'a'", r#"entry = "a/standalone/server.js""#),
        ("next", "next build", "next.config.ts", "// output: 'standalone'\noutput: 'export'", r#"directory = "out""#),
        ("nuxt", "nuxt build", "nuxt.config.ts", "", r#"entry = ".output/server/index.mjs""#),
        ("nuxt", "nuxt generate", "nuxt.config.ts", "", r#"directory = ".output/public""#),
        ("@sveltejs/kit", "vite build", "svelte.config.js", "'@sveltejs/adapter-auto'", r#"entry = "build/index.js""#),
        ("@sveltejs/kit", "vite build", "svelte.config.js", "'@sveltejs/adapter-static'", r#"directory = "build""#),
    ];
    for (tool, build, path, config, line) in cases {
        let package = serde_json::json!({"scripts": {"build": build, "start": "next start"}, "dependencies": {tool: "1"}});
        let Plan { text, .. } =
            plan(&[("package.json", &package.to_string()), (path, config)]).unwrap();
        assert!(text.contains(line), "{text}");
        assert_eq!(
            text.contains("adapter ="),
            line.starts_with("entry"),
            "{text}"
        );
    }
}

#[test]
fn the_framework_of_a_workspace_gets_its_server() {
    let package = r#"{"scripts": {"build": "next build"}, "dependencies": {"next": "16"}}"#;
    let files = [
        ("package.json", r#"{"workspaces": ["*"]}"#),
        ("docs/package.json", package),
        ("web/package.json", package),
    ];
    check_entry(&files, "Next.js", "web/.next/standalone/web/server.js");
}

#[test]
fn every_project_follows_its_ignore_file_and_an_interpreted_one_its_own_tools() {
    for (file, installs) in [
        (("main.py", FASTAPI), true),
        (("a.js", HONO), true),
        (("index.html", ""), false),
        (("Cargo.toml", AXUM), false),
    ] {
        let (file, _) = settings(&[file]);
        assert_eq!(
            (file.follows_ignore_file, file.packages.installs_project),
            (Some(true), installs)
        );
    }
}

#[test]
fn static_files_are_served_alone_or_beside_a_handler() {
    check(&[("index.html", "")], "a static site", r#"directory = ".""#);
    check(
        &[("package.json", VITE), ("index.html", "")],
        "Vite",
        r#"command = "(test -d node_modules || npm install) && npm run build"; directory = "dist"; fallback = "index.html""#,
    );
    check(
        &[
            ("main.py", FASTAPI),
            ("my ui/package.json", VITE),
            ("my ui/index.html", ""),
            ("my ui/yarn.lock", ""),
            ("my ui/vite.config.js", "build: { outDir: '../site' }"),
        ],
        "FastAPI, Vite",
        r#"command = "(cd './my ui' && (test -d node_modules || yarn install) && yarn run build)"; directory = "site""#,
    );
    check(
        &[("app.js", HONO), ("public/index.html", "")],
        "Hono, a static site",
        r#"directory = "public""#,
    );
    check(
        &[
            ("app.js", "express().use(login, express.static('public'))"),
            ("public/index.html", ""),
        ],
        "Express",
        "[build]",
    );
    // These would publish the handler's code.
    check(
        &[("main.py", FASTAPI), ("index.html", "")],
        "FastAPI",
        "[build]",
    );
    check(
        &[("web/main.py", FASTAPI), ("web/index.html", "")],
        "FastAPI",
        "[build]",
    );
}

#[test]
fn rust_and_spin_projects_keep_their_builds() {
    check(
        &[("Cargo.toml", AXUM)],
        "axum",
        r#"source = "target/wasm32-wasip2/release/my-api.wasm""#,
    );
    let library = format!("{AXUM}\n[lib]\ncrate-type = ['cdylib']");
    check(
        &[("Cargo.toml", &library)],
        "axum",
        r#"source = "target/wasm32-wasip2/release/my_api.wasm""#,
    );
    check(
        &[
            ("spin.toml", "[application]\nname = 'Tea_Shop'"),
            ("Cargo.toml", AXUM),
        ],
        "Spin",
        r#"name = "tea-shop""#,
    );
}

#[test]
fn a_spin_project_leaves_its_settings_to_the_edition() {
    let plan = plan(&[("spin.toml", "[[trigger.command]]")]).unwrap();
    assert_eq!(plan.text, "edition = 2\nname = \"my-shop\"\n");
}

#[test]
fn a_list_of_packages_that_the_build_does_not_read_is_named() {
    let list = ("api/requirements.txt", "lxml; sys_platform != 'wasi'");
    check_warnings(
        &[("api/main.py", FASTAPI), list],
        &["api/requirements.txt: the build does not read"],
    );
}

#[test]
fn what_cannot_work_is_named_with_its_place() {
    check_warnings(
        &[
            ("main.py", FASTAPI),
            ("requirements.txt", "fastapi\n# numpy"),
        ],
        &[],
    );
    check_warnings(
        &[
            ("main.py", &format!("{FASTAPI}@app.websocket('/')")),
            ("requirements.txt", "spin-sdk"),
        ],
        &["main.py:3: applications cannot accept WebSocket"],
    );
    let code =
        format!("{FASTAPI}# sqlite3.connect(a)\nsqlite3.connect('a.db')\n@app.websocket('/')");
    check_warnings(
        &[
            ("main.py", &code),
            ("pyproject.toml", "[project]\ndependencies = ['fastapi']"),
            (".env", ""),
            ("a.db", ""),
        ],
        &[
            "main.py:4: a SQLite file",
            ".env: it is not",
            "a.db: it is not",
        ],
    );
    check_warnings(
        &[
            ("Cargo.toml", AXUM),
            ("src/lib.rs", "\naxum::serve(listener, app)"),
        ],
        &[
            "src/lib.rs:2: tokio's server",
            "Cargo.toml: axum's default features",
            "Cargo.toml: remove tokio",
            "sqlx: ",
        ],
    );
    check_warnings(
        &[
            ("app.js", HONO),
            (
                "package.json",
                r#"{"dependencies": {"pg": "8", "sqlite3": "5"}}"#,
            ),
            ("b/main.py", FASTAPI),
        ],
        &[
            "sqlite3: name its SQLite file",
            "b/main.py: a project has one handler",
        ],
    );
    check_warnings(
        &[("index.html", ""), ("a.php", "")],
        &["a.php: it is published"],
    );
}

#[test]
fn a_project_of_another_kind_is_an_error() {
    for (file, expected) in [
        (("go.mod", ""), "found no Go"),
        (("cli.py", "app = typer.Typer()"), "found no"),
        (
            ("a.js", "export default {\n  load() {\n    fetch('/a')"),
            "found no",
        ),
        (("spin.toml", "["), "spin.toml"),
    ] {
        let error = plan(&[file]).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn a_second_run_only_installs_the_adapter() {
    let temp = tempfile::tempdir().unwrap();
    let dir = temp.path();
    for (path, text) in [
        ("src/api/main.py", FASTAPI),
        ("env/pyvenv.cfg", ""),
        ("env/app.py", FASTAPI),
    ] {
        fs::create_dir_all(dir.join(path).parent().unwrap()).unwrap();
        fs::write(dir.join(path), text).unwrap();
    }
    let init = || run(dir).unwrap();
    init();
    let file = dir.join(project::FILE);
    let edited = fs::read_to_string(&file).unwrap() + "# mine";
    assert!(edited.contains("src/api/main.py:app"), "{edited}");
    fs::write(&file, &edited).unwrap();
    fs::remove_dir_all(dir.join(".euston")).unwrap();
    init();
    assert_eq!(fs::read_to_string(&file).unwrap(), edited);
    assert!(dir.join(".euston/python/build.py").is_file());
}

#[test]
fn an_ignored_file_is_kept_if_the_dockerfile_names_it() {
    let temp = tempfile::tempdir().unwrap();
    for (path, text) in [
        ("app.js", HONO),
        ("places.json", ""),
        ("notes.json", ""),
        (".gitignore", "*.json"),
        (
            "Dockerfile",
            "FROM node\nCOPY . .\nCOPY app.js places.json ./",
        ),
    ] {
        fs::write(temp.path().join(path), text).unwrap();
    }
    let text = fs::read_to_string(run(temp.path()).unwrap().file).unwrap();
    assert_eq!(File::parse(&text).unwrap().kept, ["places.json"]);
}

proptest! {
    #![proptest_config(ProptestConfig {
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn any_directory_name_gives_a_valid_file(name in r#"[a1é '"\\$-]{1,8}"#, text in r#"(app|=|\(|:|é|def |fetch|\n|export default \{){0,8}"#) {
        let path = |file| format!("{name}/{file}");
        let files = [(path("a.py"), FASTAPI), (path("b.py"), &text), (path("b.js"), &text), (path("package.json"), VITE), (path("index.html"), "")];
        let tree = Tree(files.map(|(path, text)| (path, text.to_owned())).into());
        prop_assert_eq!(File::parse(&Plan::new(&tree, &name).unwrap().text).err(), None);
    }
}

#[test]
fn a_script_that_does_not_run_is_named() {
    for (script, page) in [("build", "src/index.html"), ("start", "public/index.html")] {
        let package = format!(r#"{{"scripts": {{"{script}": "other"}}}}"#);
        let warning = format!("package.json: its `{script}` script");
        check_warnings(&[("package.json", &package), (page, "")], &[&warning]);
    }
}
