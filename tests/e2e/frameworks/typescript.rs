use std::fs;

use euston_tests::wait::until;

use super::{Deployed, Project, body, succeed, until_body};
use crate::cluster::Cluster;

type Case = (&'static str, &'static [&'static str], u16, &'static str);

const JSON: &str = "-Hcontent-type: application/json";

#[rustfmt::skip]
const FETCH: &[Case] = &[
    ("/", &[], 200, "Hono"),
    ("HEAD /", &[], 200, "content-type: text/plain"),
    ("/empty", &[], 204, ""),
    ("/env", &[], 200, r#"["Hello","Hello","Hello"]"#),
    ("/host", &["-Hhost: shop.test", "-Hx-name: a"], 200, "shop.test a"),
    ("/cookies", &["-bc=3"], 200, "set-cookie: a=1; Path=/\r\nset-cookie: b=2; Path=/\r\n"),
    ("/cookies", &["-bc=3"], 200, r#"{"c":"3"}"#),
    ("POST /clone", &["-dtwice"], 200, r#"["twice","twice"]"#),
    ("POST /form", &["-dname=Zo%C3%AB"], 200, r#"["Zoë",null]"#),
    ("/stream?count=3", &[], 200, "data: 0\n\ndata: 1\n\ndata: 2\n\n"),
    ("/throws", &[], 500, "Internal Server Error"),
    ("/prices", &[], 500, "Internal Server Error"),
    ("/never", &[], 500, "Internal Server Error"),
    ("/wit", &[], 200, "logged"),
    ("/fetch/redirect", &[], 200, "Hono"),
    ("/fetch/gzip", &[], 200, "small"),
    ("/fetch/form", &[], 200, r#"["Zoë","content"]"#),
    ("/fetch/timeout", &[], 200, "TimeoutError"),
    ("/fetch/refused", &[], 200, "TypeError"),
    ("/sql/types", &[], 200, r#"["number -1","number 1.5","bigint -1152921504606846976","string é","object null","number 1","object 7"]"#),
    ("/leftovers", &[], 200, "left"),
    ("/sql/rollback", &[], 200, "rolled back"),
    ("/sql/transaction", &[], 200, "[1,true]"),
    ("/drizzle", &[], 200, r#"[{"id":100,"text":"drizzle"},null]"#),
    ("/sql/count/kept", &[], 200, "\r\n\r\n1"),
    ("/sql/count/undone", &[], 200, "\r\n\r\n0"),
    ("/sql/count/left%20open", &[], 200, "\r\n\r\n0"),
    ("/kv", &[], 200, r#"["Zoë",null,2,-3,["count","name"]]"#),
    ("/events/publish", &[], 200, "published"),
    ("/wait-until", &[], 200, "accepted"),
    ("POST /zod", &[r#"-d{"email":"a@example.com"}"#], 200, "true"),
    ("POST /zod", &[r#"-d{"email":"a"}"#], 200, "false"),
    ("POST /marked", &["-d«*Zoë*»"], 200, "<p>«<em>Zoë</em>»</p>"),
    ("POST /mcp", &[JSON, "-Haccept: application/json, text/event-stream", r#"-d{"jsonrpc":"2.0","id":1,"method":"tools/call","params":{"name":"double","arguments":{"n":21}}}"#], 200, r#""text":"42""#),
];

#[rustfmt::skip]
const EXPRESS: &[Case] = &[
    ("/users/Zo%C3%AB?a=1", &[], 200, r#"{"id":"Zoë","query":{"a":"1"}}"#),
    ("HEAD /users/1", &[], 200, "content-length: 21\r\n"),
    ("/users/1", &[], 200, "x-frame-options: SAMEORIGIN"),
    ("OPTIONS /body", &["-Horigin: http://shop.test"], 204, "access-control-allow-origin: *"),
    ("POST /body", &[JSON, r#"-d{"a":"ë"}"#], 201, r#"{"a":"ë"}"#),
    ("POST /body", &[JSON, "-Htransfer-encoding: chunked", "-d[1]"], 201, "[1]"),
    ("POST /body", &[JSON, "-d{"], 400, "Bad Request"),
    ("POST /body", &["-da[b]=1"], 201, r#"{"a":{"b":"1"}}"#),
    ("POST /upload", &["-Fname=a", "-Ffile=content;filename=a.txt"], 200, r#"["a","content"]"#),
    ("/lines", &[], 200, r#"["ë","😀","100644"]"#),
    ("/cookies", &[], 200, "set-cookie: a=1; Path=/\r\nset-cookie: b=s%3A2."),
    ("/cookies", &["-bc=3; d=s:3.forged"], 200, r#"[{"c":"3"},{"d":false}]"#),
    ("/session", &[], 200, "set-cookie: connect.sid="),
    ("/redirect", &[], 302, "location: /users/1"),
    ("/page", &[], 200, "<p>&lt;Zoë&gt;</p>"),
    ("/site.css", &[], 200, "body { margin: 0 }"),
    ("/site.css", &["-r0-3"], 206, "bytes 0-3/19"),
    ("/large", &["--compressed", "-Haccept-encoding: gzip"], 200, "content-encoding: gzip"),
    ("/large", &["--compressed", "-Haccept-encoding: br"], 200, "content-encoding: br"),
    ("/large", &["--compressed"], 200, "large large "),
    ("/stream", &[], 200, "first second"),
    ("/jwt", &[], 200, r#""a""#),
    ("/hash", &[], 200, "f7bc83f430538424b13298e6aa6fb143ef4d59a14946175997479dbc2d1a3cd8"),
    ("/client", &[], 200, "Hono"),
    ("/throws", &[], 500, "Internal Server Error"),
    ("/rejects", &[], 500, "Internal Server Error"),
    ("/missing", &[], 404, "Cannot GET /missing"),
];

/// The body is larger than the host's buffers, so the guest must read and write at the same time.
fn check_echo(project: &Project, app: &Deployed, path: &str, header: &str) {
    let body = String::from_iter((0..400_000).map(|number| format!("{number:06}")));
    let file = project.path.join("../body");
    fs::write(&file, &body).unwrap();
    let data = format!("@{}", file.display());
    let echoed = app.curl(
        path,
        &[header, "-Hcontent-type: a/b", "--data-binary", &data],
    );
    assert!(echoed.ends_with(&body), "{path}: {} bytes", echoed.len());
}

/// The place of the first line of a source file that has `text`, as a stack trace shows it.
fn place(project: &Project, file: &str, text: &str) -> String {
    let source = fs::read_to_string(project.path.join(file)).unwrap();
    let line = source.lines().position(|line| line.contains(text));
    format!("{file}:{}", line.unwrap() + 1)
}

async fn check_logs(project: &Project, cluster: &Cluster, name: &str, parts: &[&str]) {
    until("the log has all parts", || async {
        let logs = project.stdout(cluster, &["app", "logs", name]);
        assert!(!logs.contains("trap"), "{logs}");
        let missing = parts.iter().find(|part| !logs.contains(**part));
        missing.map_or(Ok(()), |part| Err(format!("{part} in {logs}")))
    })
    .await;
}

async fn check_streams_and_background_work(project: &Project, app: &Deployed) {
    for path in ["POST /echo", "POST /fetch/echo"] {
        check_echo(project, app, path, "-Hexpect:");
    }
    let endless = format!("{}/stream?count=100000", app.url);
    let first_line = format!("curl -sN -m60 '{endless}' | head -n1");
    let first_line = succeed(project.command("sh").args(["-c", &first_line]));
    assert_eq!(first_line, "data: 0\n");
    until_body(app, "/kv/stream", |body| body == "aborted").await;
    until_body(app, "/kv/event", |body| body == "note.added Zoë").await;
    until_body(app, "/sql/count/later", |body| body == "1").await;
}

async fn check_express(project: &Project, cluster: &Cluster, flags: &[&str]) -> Deployed {
    // The names of the variables are the same, so this needs no new build.
    let file = project.path.join("euston.toml");
    let text = fs::read_to_string(&file).unwrap();
    let text = text.replace("\"frameworks\"", "\"express\"");
    let text = text.replace("\"fetch\"", "\"express\"");
    fs::write(file, text.replace("note.added", "unused")).unwrap();
    let app = project.deploy(cluster, flags);
    for build in ["compiling src/index.ts", "compiling the packages"] {
        assert!(!app.stderr.contains(build), "{}", app.stderr);
    }
    for version in ["-Hx-express: 4", "-Hx-express: 5"] {
        for (request, more, status, part) in EXPRESS {
            app.check(&[(request, &[&[version], *more].concat(), *status, part)]);
        }
        check_echo(project, &app, "POST /echo", version);
    }
    let logged = [
        "GET /redirect 302",
        "Error: thrown in Express",
        &place(project, "src/express.cjs", "thrown in Express"),
        "Uncaught Error: rejected in Express",
    ];
    check_logs(project, cluster, "express", &logged).await;
    app
}

/// Each of these builds and compiles a further copy of the engine. The adapter's `check.sh` runs the template's unit test.
mod nightly {
    use super::*;

    #[tokio::test]
    async fn hono_express_and_common_packages_run_unchanged() {
        let Some(project) = Project::application("typescript") else {
            return;
        };
        let cluster = Cluster::start(&[]);
        let app = project.deploy(&cluster, &["--node-port", "31841"]);
        assert!(app.stderr.contains("the variable GREETING (src/index.ts:"));
        assert!(
            app.stderr.contains("the list of variables (src/index.ts:"),
            "{}",
            app.stderr
        );
        assert!(!project.path.join("package-lock.json").exists());
        app.check(FETCH);
        let sandbox = body(&app, "/sandbox");
        check_streams_and_background_work(&project, &app).await;
        until_body(&app, "/served", |count| count == "3").await;
        succeed(project.command("node").args(["tokens.mjs", &app.url]));
        succeed(project.command("node").args(["public-keys.mjs", &app.url]));
        let shares_nothing = |other: &str| other.split(' ').all(|part| !sandbox.contains(part));
        until_body(&app, "/sandbox", shares_nothing).await;
        assert_eq!(body(&app, "/sql/count/interval"), "0");
        let logged = [
            "Error: thrown by fetch",
            &place(&project, "src/index.ts", "thrown by fetch"),
            "at total (src/prices.ts:2)",
            "Uncaught Error: never handled",
            "GET /never: the response is never completed",
            "A transaction was still open",
            "A timer was cancelled",
            "INFO wit: imported",
        ];
        check_logs(&project, &cluster, "frameworks", &logged).await;
        let express = check_express(&project, &cluster, &["--node-port", "31842"]).await;
        let refusal = "option ca is not supported";
        express.check(&[("/own-ca", &["-Hx-express: 5"], 200, refusal)]);
    }

    #[tokio::test]
    async fn hono_express_and_common_packages_run_as_a_process() {
        let Some(project) = Project::application("typescript") else {
            return;
        };
        let file = project.path.join("euston.toml");
        let text = fs::read_to_string(&file).unwrap();
        fs::write(&file, text.replace("requests = 1000", "mode = 'process'")).unwrap();
        let cluster = Cluster::start(&[]);
        let app = project.deploy(&cluster, &[]);
        // As in Node.js, nothing ends a request that is never answered.
        for case in FETCH.iter().filter(|case| case.0 != "/never") {
            app.check(&[*case]);
        }
        check_streams_and_background_work(&project, &app).await;
        let logged = ["at total (src/prices.ts:2)", "A transaction was still open"];
        check_logs(&project, &cluster, "frameworks", &logged).await;
        check_express(&project, &cluster, &[]).await;
    }

    #[test]
    fn the_template_is_tested_and_deployed() {
        let Some(project) = Project::template("typescript") else {
            return;
        };
        let cluster = Cluster::start(&[]);
        let app = project.deploy(&cluster, &["--node-port", "31834"]);
        assert!(!app.stderr.contains("evaluated"), "{}", app.stderr);
        app.check_template_routes();
        let report = succeed(project.command("npm").arg("test"));
        assert!(report.contains("pass 1"), "{report}");
    }
}
