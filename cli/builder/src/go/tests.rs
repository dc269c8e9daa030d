use euston_project::Protocol::{self, Grpc, Http, Tcp};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::*;
use crate::handler::Build;
use crate::tree::Tree;

const SERVE: &str = r#"http.ListenAndServe(":3000", nil)"#;

/// A file named main.go gets its text as the body of `main`.
fn tree(files: &[(&str, &str)]) -> Tree {
    let files = [("go.mod", "module example.com/shop\n")]
        .iter()
        .chain(files);
    Tree(
        files
            .map(|(path, text)| match path.ends_with("main.go") {
                true => (
                    path.to_string(),
                    format!("package main\nfunc main() {{\n{text}\n}}"),
                ),
                false => (path.to_string(), text.to_string()),
            })
            .collect(),
    )
}

fn found(files: &[(&str, &str)]) -> (String, Option<Protocol>, Option<u16>) {
    match detect::find(&tree(files)).unwrap().build {
        Build::Adapter {
            entry,
            port,
            protocol,
            ..
        } => (entry, protocol, port),
        other => panic!("{other:?}"),
    }
}

#[test]
fn the_protocol_and_the_port_come_from_the_code() {
    for (code, protocol, port) in [
        (SERVE, Some(Http), Some(3000)),
        (
            "r := gin.Default()\nr.Run() // not \":81\"",
            Some(Http),
            Some(8080),
        ),
        (
            "dbPort := 5433\nport = \"9000\"\nhttp.Server{}",
            Some(Http),
            Some(9000),
        ),
        (
            "http.ListenAndServe(\"localhost:6060\", nil)\nAddr: \":81\",",
            Some(Http),
            Some(81),
        ),
        (
            "ip, port := \"10.0.0.100\", env()\nhttp.Serve(l, nil)",
            Some(Http),
            None,
        ),
        (
            "flag.Int(\"port\", 50051, \"\")\nnet.Listen(a)\ngrpc.NewServer()",
            Some(Grpc),
            Some(50051),
        ),
        (
            "net.Listen(\"tcp\", \"0.0.0.0:7000\")",
            Some(Tcp),
            Some(7000),
        ),
        (
            "s := http.Server{Addr: \":8443\"}\ns.ListenAndServeTLS(a, b)",
            Some(Tcp),
            Some(8443),
        ),
        (
            "// http.ListenAndServe(\":80\", nil)\nport := 5672",
            None,
            None,
        ),
    ] {
        assert_eq!(
            found(&[("main.go", code)]),
            (".".to_owned(), protocol, port),
            "{code}"
        );
    }
}

#[test]
fn a_port_is_tcp_if_http_may_only_monitor_another_server() {
    let import = "package main\nimport \"example.com/shop/api\"\nfunc main() {}";
    let (both, other) = (format!("{SERVE}\nl.Accept()"), "package main\nl.Accept()");
    assert_eq!(
        found(&[("a.go", import), ("api/api.go", &both)]).1,
        Some(Tcp)
    );
    assert_eq!(
        found(&[("main.go", SERVE), ("other.go", other)]).1,
        Some(Http)
    );
}

#[test]
fn the_entry_is_the_program_of_the_dockerfile_or_else_the_server() {
    let mut files = vec![
        ("cmd/admin/main.go", ""),
        (
            "cmd/web/web.go",
            "package main\r\nimport \"example.com/shop/api\"\r\nfunc main() {}",
        ),
        ("api/api.go", SERVE),
        ("examples/main.go", SERVE),
        (
            "gen.go",
            "//go:build ignore\npackage main\nfunc main() { net.Listen() }",
        ),
        ("other/go.mod", "module other"),
        ("other/main.go", SERVE),
    ];
    assert_eq!(
        found(&files),
        ("./cmd/web".to_owned(), Some(Http), Some(3000))
    );
    files.push(("go.work", ""));
    assert_eq!(found(&files).0, "./other");
    files.push((
        "Dockerfile",
        "FROM golang\nRUN go build -o /x ./cmd/admin/\n",
    ));
    assert_eq!(found(&files), ("./cmd/admin".to_owned(), None, None));
    assert!(detect::find(&tree(&[("api/api.go", SERVE)])).is_none());
}

#[test]
fn what_will_not_work_is_named_with_its_line() {
    for (code, expected) in [
        ("http.ListenAndServe(\"localhost:80\", nil)", "loopback"),
        ("grpc.NewServer(grpc.Creds(c))", "TLS"),
        ("grpc.NewServer(); http.Serve(l, nil)", "several servers"),
        ("_ \"github.com/mattn/go-sqlite3\"", "replicated database"),
    ] {
        let warnings = detect::find(&tree(&[("main.go", code)])).unwrap().warnings;
        let is_named = matches!(&warnings[..], [one] if one.starts_with("main.go:3: ") && one.contains(expected));
        assert!(is_named, "{warnings:?}");
    }
}

#[test]
fn named_files_are_shipped_unless_they_may_be_private() {
    let code = r#"template.ParseGlob("ui/html/*.tmpl"); template.ParseFiles("ui/html/a.tmpl")
        r.Static("/docs", "./public/"); http.Dir("."); http.Dir("tls"); os.Open("absent")
        os.ReadFile("config.json"); os.ReadFile(".token"); os.ReadFile("prod.env")"#;
    let names = "ui/html/a.tmpl public/a.css docs/a tls/a.key config.json .token prod.env";
    let files = names.split(' ').map(|name| (name, ""));
    let tree = tree(&Vec::from_iter(files.chain([("main.go", code)])));
    assert_eq!(
        read_at_run_time(&tree, "main.go"),
        ["config.json", "public", "ui/html"]
    );
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(64), ..ProptestConfig::default() })]

    #[test]
    fn any_code_gives_a_valid_port_and_only_files_of_the_project(
        code in r#"(http\.Serve\(|os\.Open\(|port|"example\.com/shop"|\.\.|[0-9]{1,6}|[a":/*é \n]){0,40}"#
    ) {
        let files = [("main.go", code.as_str()), ("a", "")];
        prop_assert_ne!(found(&files).2, Some(0));
        prop_assert!(read_at_run_time(&tree(&files), "main.go").iter().all(|path| path == "a"));
    }
}
