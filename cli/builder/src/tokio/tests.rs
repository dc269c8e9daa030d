use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::{detect, listener};
use crate::handler::Build;
use crate::rust;
use crate::tree::Tree;

type Files<'a> = &'a [(&'a str, &'a str)];

const MANIFEST: &str = "[package]\nname = 'api'\n[dependencies]\ntokio.workspace = true\n";
const SERVER: &str = "TcpListener::bind(\"0.0.0.0:3000\");\naxum::serve(listener, app)";

fn tree(files: Files<'_>) -> Tree {
    let files = files
        .iter()
        .map(|&(path, text)| (path.to_owned(), text.to_owned()));
    Tree(files.collect())
}

/// `expected` is the entry, the protocol and the port.
#[track_caller]
fn check(files: Files<'_>, expected: &str) {
    let Build::Adapter {
        entry,
        port,
        protocol,
        ..
    } = detect::find(&tree(files)).unwrap().build
    else {
        panic!("no adapter");
    };
    assert_eq!(format!("{entry} {protocol:?} {port:?}"), expected);
    assert!((rust::LANGUAGE.detect)(&tree(files)).is_none());
}

#[test]
fn the_protocol_follows_from_the_server() {
    for (dependency, code, expected) in [
        ("axum", SERVER, "Some(Http) Some(3000)"),
        ("axum", "serve(TcpListener::bind(a))", "Some(Http) None"),
        ("tonic", "b.add_service(s)", "Some(Grpc) None"),
        ("tonic", "axum::serve(b.add_service(s))", "Some(Http) None"),
        ("tonic", "connect(\"localhost:50051\")", "None None"),
        ("bytes", "TcpListener::bind(a)", "Some(Tcp) None"),
        ("axum", "\nmod tests {\naxum::serve(l)", "None None"),
    ] {
        let manifest = format!("{MANIFEST}{dependency} = '1'");
        check(
            &[("Cargo.toml", &manifest), ("src/main.rs", code)],
            &format!("api {expected}"),
        );
    }
}

#[test]
fn the_port_is_found_in_its_usual_forms() {
    for (code, expected) in [
        ("\"[::]:50051\".parse()", Some(50051)),
        ("SocketAddr::from(([0, 0, 0, 0], 8_000))", Some(8000)),
        ("bind((Ipv4Addr::UNSPECIFIED, 80))", Some(80)),
        (
            "// \"0.0.0.0:1000\"\r\n(\"127.0.0.1\", 2000)\r\n",
            Some(2000),
        ),
        ("var(\"PORT\")\n.unwrap_or(\"4000\".into());", Some(4000)),
        ("var(\"PORT\")?;\nsleep(1000);", None),
        ("const DEFAULT_PORT: u16 = 6379;", Some(6379)),
        ("\"localhost:5432\";\n\"0.0.0.0:{port}\"", None),
        ("\"0.0.0.0:0\"\n\"0.0.0.0:70000\"", None),
    ] {
        assert_eq!(listener::port(&[("", code)]), expected, "{code}");
    }
}

#[test]
fn the_binary_is_that_of_the_dockerfile_or_the_server() {
    let mut files = vec![
        ("Cargo.toml", MANIFEST),
        ("src/main.rs", ""),
        ("src/bin/jobs.rs", ""),
        ("src/bin/web/main.rs", ""),
        ("src/bin/web/routes.rs", SERVER),
    ];
    check(&files, "web Some(Http) Some(3000)");
    files.push((
        "Dockerfile",
        "FROM rust\nRUN cargo build --bin web --bin jobs\nCMD [\"/app/jobs\"]",
    ));
    check(&files, "jobs None None");
    let binary =
        format!("{MANIFEST}web.path = '../web'\n[[bin]]\nname = 'd'\npath = 'src/main.rs'");
    let library = "package.name = 'web'\ndependencies = { axum = '1', api = '1' }";
    check(
        &[
            ("a/Cargo.toml", &binary),
            ("a/src/main.rs", ""),
            ("web/Cargo.toml", library),
            ("web/src/lib.rs", SERVER),
        ],
        "a/d Some(Http) Some(3000)",
    );
}

#[test]
fn a_handler_that_uses_tokio_remains_a_handler() {
    let manifest = format!("{MANIFEST}spin-sdk = '7'");
    let tree = tree(&[("Cargo.toml", &manifest), ("src/main.rs", "")]);
    assert!(detect::find(&tree).is_none() && (rust::LANGUAGE.detect)(&tree).is_some());
}

#[test]
fn only_what_cannot_work_has_a_warning() {
    let places = |dependencies: &str, code| {
        let manifest = format!("{MANIFEST}{dependencies}");
        let found = detect::find(&tree(&[("Cargo.toml", &manifest), ("src/main.rs", code)]));
        let warnings = found.unwrap().warnings.into_iter();
        Vec::from_iter(warnings.map(|text| text.split(": ").next().unwrap().to_owned())).join(" ")
    };
    assert_eq!(
        places("axum = '1'\nsqlx.features = ['postgres']", SERVER),
        ""
    );
    let code = "thread::spawn(f)\nTcpListener::bind(\"127.0.0.1:80\")";
    assert_eq!(
        places("actix-web = '4'\nsqlx.features = ['sqlite']", code),
        "actix-web sqlx/sqlite src/main.rs:1 src/main.rs:2"
    );
}

#[test]
fn features_of_the_workspace_and_the_dockerfile_have_warnings() {
    let found = detect::find(&tree(&[
        (
            "Cargo.toml",
            "workspace.dependencies.reqwest.features = ['blocking']",
        ),
        ("Dockerfile", "FROM rust\nRUN cargo build --features=s3"),
        (
            "a/Cargo.toml",
            &format!("{MANIFEST}reqwest.workspace = true"),
        ),
        ("a/src/main.rs", ""),
    ]));
    let text = found.unwrap().warnings.concat();
    assert!(
        text.contains("reqwest/blocking") && text.contains("--features=s3"),
        "{text}"
    );
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(64), ..ProptestConfig::default() })]

    #[test]
    fn other_code_does_not_hide_an_address(port in 256_u16.., other in "(\"PORT\"|port|\"localhost:|[0-9;é \n])*") {
        let code = format!("{other}\nbind(\"0.0.0.0:{port}\"){other}");
        prop_assert_eq!(listener::port(&[("", &code)]), Some(port));
        prop_assert_ne!(listener::port(&[("", &other)]), Some(0));
    }
}
