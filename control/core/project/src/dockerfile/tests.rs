use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::*;

pub(crate) const TWO_STAGES: &str = r#"ARG PORT=8000
FROM golang AS Build
ENV CGO_ENABLED=0
WORKDIR /src
COPY . .
RUN <<END
EXPOSE 1
go build -o /out/shop ./cmd/shop
END
from scratch
ARG PORT
WORKDIR /srv
WORKDIR shop
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/
COPY --from=build /out/shop /src/shop.yaml ./
COPY --from=0 --chown=1 /src/web pages
ENV ADDRESS=:$PORT \
    # a comment
    MODE="a b"
EXPOSE ${PORT}/tcp
USER 1
ENTRYPOINT ["./shop", "serve"]
CMD ["-v"]
"#;

fn parse(text: &str) -> Dockerfile {
    detailed(text).0
}

fn detailed(text: &str) -> (Dockerfile, Details) {
    let directories = ["", "web"].map(|path| (path.to_owned(), Entry::Directory));
    let files = ["shop.yaml", "start", "web/a.yaml", "web/b.css"]
        .map(|path| (path.to_owned(), Entry::File));
    read(text, &directories.into_iter().chain(files).collect()).unwrap()
}

#[test]
fn the_last_stage_is_read_and_its_files_are_traced_to_the_context() {
    let file = parse(TWO_STAGES);
    assert_eq!(file.warnings, []);
    assert_eq!(file.ports, [8000]);
    assert_eq!(file.config.program_path().unwrap(), "/srv/shop/shop");
    assert_eq!(
        format!("{:?}", file.config.env),
        r#"{"ADDRESS": ":8000", "MODE": "a b"}"#
    );
    let files = Vec::from_iter(
        file.files
            .iter()
            .map(|one| (&*one.source, &*one.destination)),
    );
    assert_eq!(
        files,
        [
            ("shop.yaml", "/srv/shop/shop.yaml"),
            ("web", "/srv/shop/pages")
        ]
    );
    assert!(file.run_words.contains(&"./cmd/shop".to_owned()));
    assert_eq!(
        file,
        parse(&format!("\u{feff}{}", TWO_STAGES.replace('\n', "\r\n")))
    );
}

#[test]
fn a_variable_has_dockers_value_or_none() {
    for (lines, expected) in [
        ("ENV A one  two=3", Some("one  two=3")),
        (r#"ENV A=a\ b'$c\'"\$\n""#, Some(r"a b$c\$\n")),
        ("ENV B=1\nENV B=2 A=$B", Some("1")),
        ("ARG B\nENV A=${B:-x}y", Some("xy")),
        ("ENV A=1\nFROM base", Some("1")),
        ("ENV A=", Some("")),
        ("ARG B\nENV A=1\nENV A=$B", None),
        ("ENV A=$HOME/a", None),
        ("ENV B=ab\nENV A=${B#a}", None),
    ] {
        let (file, details) = detailed(&format!("FROM a AS base\n{lines}"));
        assert_eq!(
            file.config.env.get("A").map(String::as_str),
            expected,
            "{lines}"
        );
        assert_eq!(details.variables["A"].value.as_deref(), expected, "{lines}");
    }
}

#[test]
fn the_command_line_is_the_one_that_docker_records() {
    for (lines, expected) in [
        ("CMD a -x \\\n# note\n 'b c'", "|/bin/sh,-c,a -x  'b c'"),
        ("CMD [\"-x\"]\nENTRYPOINT [\"a\"]", "a|-x"),
        ("CMD [\"-x\"]\nFROM base\nENTRYPOINT [\"a\"]", "a|"),
        ("ENTRYPOINT a b\nCMD [\"-x\"]", "/bin/sh,-c,a b|"),
        ("ENTRYPOINT []\nCMD [\"a\"]", "|a"),
        (
            "ENTRYPOINT b\nFROM base\nENTRYPOINT [\"\"]\nCMD [\"a\"]",
            "|a",
        ),
    ] {
        let config = parse(&format!("FROM a AS base\n{lines}")).config;
        let found = format!("{}|{}", config.entrypoint.join(","), config.cmd.join(","));
        assert_eq!(found, expected, "{lines}");
    }
}

#[test]
fn only_the_stages_that_the_image_needs_have_steps() {
    let (_, details) = detailed(
        "FROM a AS unused\nRUN one\nFROM a AS pages\nENV A=1\nWORKDIR /src\nCOPY web .\nRUN two\n\
         FROM b\nWORKDIR /app\nCOPY --from=pages /src/dist .\nCOPY --from=c /tool /bin/\nRUN <<END\nthree\nEND\nVOLUME data",
    );
    let steps = details.steps.iter();
    let steps =
        steps.map(|(line, one)| (*line, one.words[2].trim(), &*one.directory, one.is_final));
    assert_eq!(
        Vec::from_iter(steps),
        [(7, "two", "web", false), (12, "three", "web/dist", true)]
    );
    let products = details.products.iter();
    let products = products.map(|one| (one.source.as_deref(), &*one.destination, one.is_foreign));
    assert_eq!(
        Vec::from_iter(products),
        [(Some("web/dist"), "/app", false), (None, "/bin/tool", true)]
    );
    assert_eq!(details.build_variables["A"].line, 4);
    assert_eq!(details.volumes, [(15, "/app/data".to_owned())]);
}

#[test]
fn wildcards_select_files_of_the_context_also_through_a_stage() {
    for (lines, expected) in [
        ("COPY *.yaml /c/", "shop.yaml=/c/shop.yaml"),
        ("COPY shop.* /c", "shop.yaml=/c"),
        ("COPY web/* /c/", "web/a.yaml=/c/a.yaml web/b.css=/c/b.css"),
        ("COPY **/[^a].* /", "web/b.css=/b.css"),
        ("COPY we? /c/", "web=/c"),
        (
            "COPY . /s\nFROM b\nCOPY --from=0 /s/web/*.css /",
            "web/b.css=/b.css",
        ),
        (
            "COPY s* /s/\nFROM b\nCOPY --from=0 /s/shop.yaml /c",
            "shop.yaml=/c",
        ),
    ] {
        let file = parse(&format!("FROM a\n{lines}"));
        let found = file
            .files
            .iter()
            .map(|one| format!("{}={}", one.source, one.destination));
        assert_eq!(Vec::from_iter(found).join(" "), expected, "{lines}");
        assert_eq!(file.warnings, [], "{lines}");
    }
}

#[test]
fn an_instruction_without_an_equivalent_is_reported_at_its_line() {
    for line in [
        "VOLUME $DATA",
        "EXPOSE 53/udp",
        "EXPOSE 80-90",
        "HEALTHCHECK CMD a",
        "STOPSIGNAL SIGQUIT",
        "COPY --exclude=*.key web /web",
        "ADD a.tgz /",
        "WORKDIR $GOPATH",
    ] {
        let file = parse(&format!("FROM a\n\n{line}"));
        assert!(
            matches!(file.warnings[..], [(3, _)]) && file.files.is_empty(),
            "{line}: {file:?}"
        );
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn a_quoted_value_is_read_back(value in r#"[a é'"$\\{}=#]{0,12}"#) {
        let quoted = value.replace('\\', r"\\").replace('"', "\\\"").replace('$', r"\$");
        let file = parse(&format!("FROM a\nENV A=\"{quoted}\" B=1"));
        prop_assert_eq!(&file.config.env["A"], &value);
    }

    #[test]
    fn the_invariants_hold_for_any_instructions(
        lines in r#"((ENV A=|ARG |COPY a |COPY --from=0 \.\./a |COPY (--from=0 )?[aé/*?^\[\].]{1,5} |ENTRYPOINT (tini |gosu |-- |-g |\[\]){0,3}|WORKDIR |CMD |EXPOSE |FROM )(a|é|/|\.\.|\$A|\$\{|\}|:-|"|\\| |=){1,5}\n){0,6}"#,
    ) {
        crate::fuzz::dockerfile(format!("FROM a\n{lines}").as_bytes());
    }

    #[test]
    fn the_invariants_hold_for_any_go_commands(
        words in r#"(go build |go install |cd |-o |-tags |-ldflags |-X |-C |&& |; |a|é|web|/|\.|\.go|\*|\$A|\$\(|\)|`|"|'|\\| |=){0,16}"#,
    ) {
        let text = format!("FROM a\nCOPY . /\nRUN go build {words}\nFROM b\nCOPY --from=0 / /é");
        crate::fuzz::dockerfile(text.as_bytes());
    }
}
