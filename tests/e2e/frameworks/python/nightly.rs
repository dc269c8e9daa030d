//! The template as a handler, and FastAPI, Flask, Django and common libraries in one application, which needs pydantic-core built from source.

use std::fs;
use std::process::Command;

use euston_tests::wait::until;

use super::{CHUNKED, DIGEST, check_stream, million, serve_https};
use crate::cluster::Cluster;
use crate::frameworks::{Deployed, Project, settings, succeed, until_body};
use crate::templates::in_repository;

const JSON: &str = "-Hcontent-type:application/json";

#[tokio::test(flavor = "multi_thread")]
async fn the_python_template_runs_as_a_handler_and_its_top_level_gets_variables() {
    let Some(project) = Project::template("python") else {
        return;
    };
    succeed(project.command("sh").args(["-c", "\"$PYTEST\" --quiet"]));
    let routes = in_repository("tests/frameworks/python/template_routes.py");
    fs::copy(routes, project.path.join("src/routes.py")).unwrap();
    let checks = in_repository("tests/frameworks/python/process/project/portable_files.py");
    fs::copy(checks, project.path.join("src/portable_files.py")).unwrap();
    let source = project.path.join("src/app.py");
    let text = fs::read_to_string(&source).unwrap();
    fs::write(source, text + "import routes\n").unwrap();
    let settings = project.path.join("euston.toml");
    let text = fs::read_to_string(&settings).unwrap();
    fs::write(settings, text + "[sandbox]\nmode = 'handler'\n").unwrap();
    let million = million(&project);
    let (trusted, ca) = serve_https().await;
    let (untrusted, _) = serve_https().await;
    fs::write(project.path.join("ca.pem"), ca).unwrap();

    let cluster = Cluster::start(&[]);
    let flags = [
        "--env=SECRET_KEY=hidden",
        "--env=SSL_CERT_FILE=/0/ca.pem",
        "--sandbox-requests=1",
    ];
    let app = project.deploy(&cluster, &flags);
    for warning in [
        "reads SECRET_KEY",
        "generates a random value",
        "opens the database",
    ] {
        assert!(app.stderr.contains(warning), "{}", app.stderr);
    }
    app.check_template_routes();
    let upload = [CHUNKED, "--data-binary", &million];
    app.check(&[
        ("/secret", &[], 200, "hidden"),
        ("/files", &[], 200, "all passed"),
        ("/summer", &[], 200, "2024-07-01T00:00:00+02:00"),
        ("/digest", &upload, 200, DIGEST),
        ("/call", &["-Gd", &trusted], 200, "over TLS"),
        ("/call", &["-Gd", &untrusted], 200, "tls certificate error"),
        ("POST /reset/rollback", &[], 200, ""),
        ("POST /reset/forget", &[], 200, ""),
        ("POST /visits", &[], 200, "Visit 3\n"),
        ("POST /reset/commit", &[], 200, ""),
        ("POST /visits", &[], 200, "Visit 1\n"),
    ]);
    let [first, second] = [(); 2].map(|()| app.curl("/random", &[]));
    assert_ne!(first.lines().last(), second.lines().last());
    check_stream(&app);
}

#[tokio::test(flavor = "multi_thread")]
async fn python_frameworks_and_libraries_run_unchanged() {
    let Some(project) = Project::application("python") else {
        return;
    };
    let (trusted, ca) = serve_https().await;
    let (untrusted, _) = serve_https().await;
    fs::write(project.path.join("ca.pem"), ca).unwrap();
    let cluster = Cluster::start(&[]);
    let app = project.deploy(&cluster, &[]);
    assert!(!app.stderr.contains("warning"), "{}", app.stderr);

    check_fastapi(&app, &million(&project));
    check_concurrency(&app).await;
    check_flask_and_django(&app);
    check_clients(&app, &trusted, &untrusted);
    for part in [
        "about to fail",
        "src/fastapi_site.py\", line",
        "return 1 / 0",
        "LookupError: in a view",
        "is rolled back",
        "/0/local.db is lost",
    ] {
        let read = || async { has(project.stdout(&cluster, &["app", "logs", "my-app"]), part) };
        until(&format!("the log has {part:?}"), read).await;
    }
    app.check(&[("/flask/der-secret", &[], 200, "asymmetric key")]);

    // Sandboxes now discard the snapshot's imports.
    let variable = serde_json::json!({"name": "SECRET_KEY", "value": "hidden"});
    settings::set(&cluster, "env", variable).await;
    until_body(&app, "/flask/django-key", |key| key == "hidden").await;
    app.check(&[
        (
            "/orders",
            &[JSON, "-d", r#"{"name": 1}"#],
            422,
            "string_type",
        ),
        ("POST /items/kept", &[], 409, "duplicate"),
        ("/httpx/post", &[], 200, DIGEST),
    ]);
}

#[tokio::test(flavor = "multi_thread")]
async fn python_frameworks_and_libraries_run_in_a_process() {
    let Some(project) = Project::application("python") else {
        return;
    };
    fs::write(project.path.join("ca.pem"), serve_https().await.1).unwrap();
    let settings = project.path.join("euston.toml");
    let text = fs::read_to_string(&settings).unwrap();
    // Some blocking views call their own application.
    fs::write(settings, text + "[sandbox]\nmode = 'process'\nworkers = 2").unwrap();
    let cluster = Cluster::start(&[]);
    let app = project.deploy(&cluster, &[]);
    check_fastapi(&app, &million(&project));
    check_concurrency(&app).await;
    check_flask_and_django(&app);
}

#[rustfmt::skip]
fn check_fastapi(app: &Deployed, million: &str) {
    app.check(&[
        ("/lifespan", &[], 200, "\"started\""),
        ("HEAD /lifespan", &[], 200, "x-middleware: ran"),
        ("/orders", &[JSON, "-d", r#"{"name": "a"}"#], 200, r#"{"name":"a","count":1}"#),
        ("/orders", &[JSON, "-d", r#"{"name": 1}"#], 422, "string_type"),
        ("DELETE /orders", &[], 204, ""),
        ("/openapi.json", &[], 200, "\"Order\""),
        ("/upload", &["-F", &format!("file={million}")], 200, "\n1000000"),
        ("/digest", &[CHUNKED, "--data-binary", million], 200, DIGEST),
        ("/large", &["-o/dev/null", "-D-", "-w%{size_download} bytes"], 200, "3000000 bytes"),
        ("/threads", &[], 200, "[1,2,3]"),
        ("/timeout", &[], 200, "started after a timeout"),
        ("/fail", &[], 500, "Internal Server Error"),
        ("/httpx/post", &[], 200, DIGEST),
        ("POST /items/kept", &[], 200, r#"[[1,"kept"]]"#),
        ("POST /items/kept", &[], 409, "duplicate"),
        ("POST /notes/forgotten?then=forget", &[], 200, ""),
        ("POST /kv/count", &[], 200, "[2,true]"),
        ("DELETE /kv/count", &[], 200, ""),
        ("/kv/count", &[], 200, "null"),
    ]);
}

#[rustfmt::skip]
fn check_flask_and_django(app: &Deployed) {
    let library = "2026-07-01T12:00:00+02:00 bom€ 1/2 3.1.3 yaml ea6c014dc72d6f8ccd1ed92ace1d41f0d8de8957";
    app.check(&[
        ("/flask/page/%C3%BC%3C", &[], 200, "Hello, ü&lt;!"),
        ("/flask/session", &["-duser=ann"], 200, "set-cookie: session="),
        ("/flask/session", &["-duser=ann"], 200, "set-cookie: second=2"),
        ("/flask/post", &[], 200, DIGEST),
        ("/flask/async", &[], 200, "Hello, async!"),
        ("/flask/library", &[], 200, library),
        ("/flask/jwt", &[], 200, "a secret of at least thirty-two bytes"),
        ("POST /flask/file", &[], 200, "written"),
        ("/django/migrate", &[], 200, "migrated"),
        ("/django/users/ann", &[], 200, "\nann@2026-03-04"),
        ("/django-wsgi/users/bob", &[], 200, "\nann@2026-03-04 bob@2026-03-04"),
        ("/django/count", &[], 200, "2 in March"),
        ("/django-wsgi/count", &[], 200, "2 in March"),
        ("/django/fail", &[], 500, ""),
    ]);
}

#[rustfmt::skip]
fn check_clients(app: &Deployed, trusted: &str, untrusted: &str) {
    for (client, refused) in [
        ("/httpx", "ConnectError"),
        ("/flask/call/httpx", "ConnectError"),
        ("/flask/call/requests", "ConnectionError"),
        ("/flask/call/urllib", "URLError"),
    ] {
        app.check(&[
            (client, &["-Gd", "url=http://my-app/lifespan"], 200, "started"),
            (client, &["-Gd", "url=http://my-app/sleep?seconds=3&timeout=0.2"], 200, "Timeout"),
            (client, &["-Gd", "url=http://localhost:1"], 200, refused),
            (client, &["-Gd", trusted], 200, "over TLS"),
            (client, &["-Gd", untrusted], 200, "tls certificate error"),
        ]);
    }
}

async fn check_concurrency(app: &Deployed) {
    until("two requests meet in one sandbox", || async {
        has(at_once(app, &["/meet", "/meet"]).concat(), "\"met\"")
    })
    .await;
    let writes = [
        "POST /notes/a",
        "POST /notes/b?then=rollback",
        "POST /notes/c",
        "POST /notes/d?then=rollback",
    ];
    at_once(app, &writes);
    app.check(&[
        ("/notes", &[], 200, r#"["a","c"]"#),
        // This responds although its task blocks the sandbox until the key `continue` exists.
        ("POST /background", &[], 200, "accepted"),
    ]);
    check_stream(app);
    let mut broken = Command::new("curl");
    broken.args(["-sfm60", &format!("{}/broken", app.url)]);
    assert!(!broken.output().unwrap().status.success());
    app.check(&[
        ("POST /detached", &[], 200, "accepted"),
        ("POST /publish", &[], 200, ""),
    ]);
    for (key, value) in [
        ("background", "done"),
        ("detached", "done"),
        ("event", "note.added ü"),
    ] {
        let read = || async { has(app.curl(&format!("/kv/{key}"), &[]), value) };
        until(&format!("{key} is stored"), read).await;
    }
}

fn at_once(app: &Deployed, requests: &[&str]) -> Vec<String> {
    std::thread::scope(|scope| {
        let start = |&request| scope.spawn(move || app.curl(request, &[]));
        let threads = requests.iter().map(start);
        let threads = Vec::from_iter(threads).into_iter();
        threads.map(|thread| thread.join().unwrap()).collect()
    })
}

fn has(text: String, part: &str) -> Result<(), String> {
    text.contains(part).then_some(()).ok_or(text)
}
