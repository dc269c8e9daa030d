//! What is taken over for Go and tokio.

use euston_project::Protocol;

use super::*;

const SERVER: &str = "http.ListenAndServe(\":81\", nil)";
const START: &str = "#!/bin/sh\nset -e\n/app/shop migrate up\nexport MODE=live\nexec \"$@\"";

fn main_file(code: &str) -> String {
    format!("package main\nfunc main() {{\n{code}\n}}")
}

/// `lines` are a Procfile if they start with `web:`, and else the instructions of a Dockerfile.
fn service(lines: &str, code: &str) -> (File, Vec<String>) {
    let dockerfile = format!("FROM golang\n{lines}");
    settings(&[
        ("go.mod", "module example.com/shop"),
        ("main.go", &main_file(code)),
        ("prod.env", ""),
        ("web/a.html", ""),
        ("db/Dockerfile", ""),
        ("start", START),
        if lines.starts_with("web:") {
            ("Procfile", lines)
        } else {
            ("Dockerfile", &dockerfile)
        },
    ])
}

#[test]
fn only_a_command_line_that_starts_the_program_is_kept() {
    for (lines, expected, warnings) in [
        ("CMD exec /a -x \\\n 'b c'", "|/a,-x,b c", 0),
        ("CMD [\"-x\"]\nENTRYPOINT [\"a\"]", "a|-x", 0),
        ("ENTRYPOINT a b\nCMD [\"-x\"]", "a,b|", 0),
        (
            "ENTRYPOINT [\"/sbin/tini\", \"-sg\", \"--\"]\nCMD a b",
            "|a,b",
            0,
        ),
        ("ENTRYPOINT [\"dumb-init\", \"a\"]\nCMD [\"-x\"]", "a|-x", 0),
        (
            "ADD https://example.com/tini /tini\nCMD /tini -- gosu app a",
            "|a",
            0,
        ),
        ("ENV PORT=81\nCMD A=1 /a -p $PORT", "|/a,-p,81", 0),
        ("ENV A=\"b c\"\nCMD /a $A \"$A\"", "|/a,b,c,b c", 0),
        ("CMD /a -name $NAME", "|/a", 1),
        ("CMD /a -password hunter2", "|/a", 1),
        ("CMD dumb-init --rewrite 15:3 a", "|", 1),
        ("CMD tini -- absent.sh", "|", 1),
        ("CMD ['a']", "|", 1),
        ("CMD [\"go\", \"run\", \".\"]", "|", 1),
    ] {
        let (File { image, .. }, found) = service(lines, SERVER);
        let words = format!("{}|{}", image.entrypoint.join(","), image.cmd.join(","));
        assert_eq!(
            (&*words, found.len()),
            (expected, warnings),
            "{lines}: {found:?}"
        );
    }
}

#[test]
fn the_programs_other_commands_follow_its_entrypoint() {
    let (file, warnings) = service(
        "COPY start /\nENTRYPOINT [\"/start\"]\nCMD [\"/app/shop\", \"serve\"]",
        SERVER,
    );
    assert_eq!(
        [&file.image.entrypoint, &file.image.cmd],
        [&["/app/shop"], &["serve"]]
    );
    assert_eq!(file.image.env["MODE"], "live");
    assert_eq!(file.command_lines(), [["migrate", "up"]]);
    assert_named(&warnings, &[]);

    let (file, warnings) = service(
        "web: bin/shop -addr :$PORT\nrelease: bin/shop up\nmail: bin/shop mail\nother: goose run",
        SERVER,
    );
    assert_eq!(
        file.command_lines(),
        [&["-addr", ":8080"][..], &["up"], &["mail"]]
    );
    assert_eq!(file.port, Some(8080));
    assert_named(
        &warnings,
        &[
            "mail is under",
            "goose run",
            "db/Dockerfile: it was not read",
        ],
    );
}

#[test]
fn a_script_may_assemble_its_command() {
    let script = "#!/bin/sh\nHERE=$(cd \"$(dirname \"$0\")\" && pwd)\nLINE=\"$HERE/shop $*\"\nreadonly LINE\neval \"exec $LINE\"";
    let dockerfile = "FROM golang\nCOPY run /srv/\nENTRYPOINT [\"/srv/run\"]\nCMD [\"-v\"]";
    let (file, warnings) = settings(&[
        ("go.mod", "module shop"),
        ("main.go", &main_file(SERVER)),
        ("run", script),
        ("Dockerfile", dockerfile),
    ]);
    assert_eq!(
        [file.image.entrypoint, file.image.cmd],
        [["/srv/shop"], ["-v"]]
    );
    assert_named(&warnings, &[]);
}

#[test]
fn of_several_dockerfiles_the_one_that_starts_a_server_is_read() {
    for (path, text) in [
        ("docker/Dockerfile", "FROM a\nRUN make\nEXPOSE 90"),
        ("pack/image/Dockerfile", "FROM golang\nEXPOSE 90"),
    ] {
        let (file, _) = settings(&[
            ("go.mod", ""),
            ("main.go", &main_file(SERVER)),
            ("pack/Dockerfile", "FROM golang"),
            (path, text),
        ]);
        assert_eq!(file.port, Some(90), "{path}");
    }
}

#[test]
fn the_port_is_chosen_from_the_dockerfile_and_the_code() {
    let (http, tcp, open) = (
        Some(Protocol::Http),
        Some(Protocol::Tcp),
        "http.Serve(l, nil)",
    );
    for (lines, code, expected) in [
        ("", SERVER, (Some(81), http, 0)),
        ("EXPOSE 82", open, (Some(82), http, 0)),
        ("EXPOSE 82 81", SERVER, (Some(81), http, 1)),
        ("CMD /a --listen=:84", SERVER, (Some(84), http, 0)),
        ("", open, (Some(8080), http, 1)),
        ("EXPOSE 82", "", (Some(82), tcp, 1)),
        ("", "", (None, None, 1)),
        ("EXPORT 82", SERVER, (Some(81), http, 1)),
    ] {
        let (file, warnings) = service(lines, code);
        assert_eq!(file.worker, file.port.is_none());
        assert_eq!(
            (file.port, file.protocol, warnings.len()),
            expected,
            "{lines}: {warnings:?}"
        );
    }
}

#[test]
fn the_port_variable_does_not_override_a_fixed_address() {
    for (code, exposed, expected) in [
        ("ListenAndServe(\":81\", nil) // DB_PORT", 83, 81),
        ("Addr:    \":81\",", 83, 81),
        ("address := \":81\"", 81, 81),
        ("cmp.Or(os.Getenv(\"PORT\"), \"81\")", 81, 83),
        ("viper.SetDefault(\"port\", 81)", 83, 83),
    ] {
        let (file, _) = service(
            &format!("ENV PORT=83\nEXPOSE {exposed}"),
            &format!("{code}\nhttp.Serve(l, nil)"),
        );
        assert_eq!(file.port, Some(expected), "{code}");
    }
    let (file, _) = settings(&[
        ("Cargo.toml", AXUM),
        (
            "src/main.rs",
            "#[tokio::main]\naxum::serve(bind(SocketAddr::from(([0, 0, 0, 0], 8100))))",
        ),
        ("Dockerfile", "FROM rust\nENV PORT=83\nEXPOSE 83"),
    ]);
    assert_eq!(file.port, Some(8100));
}

#[test]
fn a_pattern_adds_its_matches_unless_it_selects_code() {
    let (file, warnings) = service("COPY go.* /a/\nCOPY * /b/\nCOPY web/*.html /c/", SERVER);
    assert_eq!(file.files, [("/c/a.html".to_owned(), "web/a.html".into())]);
    assert_eq!(warnings.len(), 2, "{warnings:?}");
}

#[test]
fn each_build_option_and_step_that_is_lost_is_named() {
    let lines = "ENV GOFLAGS=-tags=a MODE=b\nRUN ./compile -tags b -ldflags \"-X main.c=d\"\nFROM b\nCOPY --from=0 /shop /\nCMD [\"/shop\"]";
    assert_named(
        &service(lines, SERVER).1,
        &["MODE=b, GOFLAGS", "./compile", "-tags", "-X"],
    );
}

#[test]
fn the_user_is_named_only_if_the_code_asks_for_it() {
    assert_named(&service("USER shop", SERVER).1, &[]);
    assert_named(
        &service("USER shop", &format!("os.Geteuid()\n{SERVER}")).1,
        &["main.go:3 sees root"],
    );
}

#[test]
fn the_flags_and_the_other_programs_of_a_build_are_carried_over() {
    let dockerfile = "FROM a AS one\nARG REVISION\nWORKDIR /src\nCOPY . .\n\
        RUN go build -tags b -ldflags \"-s -X main.c=d -X main.e=$REVISION\" -o web ./cmd/web\n\
        RUN go build -o cli ./cmd/cli && go build ./cmd/tool\n\
        FROM b\nCOPY --from=one /src/web /src/cli /bin/\nCMD [\"/bin/web\"]";
    let (web, other) = (main_file(SERVER), main_file(""));
    let (file, warnings) = settings(&[
        ("go.mod", ""),
        ("cmd/web/main.go", &web),
        ("cmd/cli/main.go", &other),
        ("cmd/tool/main.go", &other),
        ("Dockerfile", dockerfile),
    ]);
    assert_eq!(file.build_flags, ["-tags=b", "-ldflags=-X main.c=d"]);
    assert_eq!(file.programs, [("/bin/cli".into(), "./cmd/cli".into())]);
    assert_named(
        &warnings,
        &[
            "such as ./cmd/tool,",
            "Dockerfile:5: the value of -X main.e",
            "Dockerfile:6: ./cmd/cli has other",
        ],
    );
}

#[test]
fn settings_and_data_are_carried_over_but_no_code_or_secrets() {
    let lines = "WORKDIR /app\nCOPY go.mod prod.env ./\nCOPY . .\nCOPY web web\nENV a.b='\"\u{7f}' DB=u:p@tcp(db)/a\nCMD ./shop -v";
    let (file, warnings) = service(lines, SERVER);
    assert_eq!(file.files, [("/app/web".to_owned(), "web".into())]);
    assert_eq!(
        file.image.env,
        [("a.b".to_owned(), "\"\u{7f}".to_owned())].into()
    );
    assert_eq!(file.image.cmd, ["./shop", "-v"]);
    assert_eq!(file.image.program_path().unwrap(), "/app/shop");
    assert_named(
        &warnings,
        &[
            "DB looks like a credential",
            "Dockerfile:3: ./prod.env is left",
            "Dockerfile:4: ./ is left",
        ],
    );
}
