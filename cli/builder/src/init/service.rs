//! The settings of a program with its own `main`, from its code and its Dockerfile.

use std::collections::{BTreeMap, BTreeSet};

use euston_project::dockerfile::{Copied, Dockerfile};
use euston_project::{ImageConfig, Protocol};
use serde::Serialize;
use serde_json::{Value, json};

use crate::tree::{Tree, extension, file_name, is_comment, is_dockerfile, is_within, join, parent};
use crate::{docker, go};

/// `euston deploy` passes it in `PORT`.
const DEFAULT_PORT: u16 = 8080;
/// Files that only the build reads.
const BUILD_FILES: &[&str] = &["go.mod", "go.sum", "Cargo.toml", "Cargo.lock"];
/// Words of commands that write sources or embedded files.
const GENERATORS: &[&str] = &["generate", "protoc", "swag", "make", "npm", "yarn", "pnpm"];
/// In Go and Rust, these precede the address of a listener.
const LISTENS: &[&str] = &[
    "Serve(\"",
    "ServeTLS(\"",
    "Listen(\"",
    ".Run(\"",
    ".Start(\"",
    "Addr:\"",
    "bind(",
    "SocketAddr::from(",
];

#[derive(Debug, Default)]
pub(super) struct Service {
    /// Lines for the top of `euston.toml`.
    pub(super) keys: String,
    /// Further lines of `[build]`.
    pub(super) build: String,
    /// Its `[image]` and `[files]`.
    pub(super) tables: String,
    pub(super) warnings: Vec<String>,
}

impl Service {
    /// `port` and `protocol` were found in the file `code`.
    pub(super) fn new(
        tree: &Tree,
        code: &str,
        port: Option<u16>,
        protocol: Option<Protocol>,
    ) -> Self {
        let mut service = Self::default();
        let (dockerfile, mut files) = service.read_dockerfile(tree, code).unwrap_or_default();
        if extension(code) == "go" {
            add_named(
                &mut files,
                &dockerfile.config,
                go::read_at_run_time(tree, code),
            );
        }
        service.tables = image_tables(&dockerfile.config) + &table("files", &files);
        let chosen = service.choose_port(tree, code, port, &dockerfile);
        let problem = match (chosen, protocol) {
            (None, None) => Some(
                "found no server, so it is kept running as a worker; replace `worker` with `port` if it listens, or remove it to run it once".to_owned(),
            ),
            (None, Some(_)) => Some(format!(
                "found no port; unless it listens on $PORT or {DEFAULT_PORT}, change `port`"
            )),
            (Some(_), None) => {
                Some("found no HTTP or gRPC server; if it is one, change `protocol`".to_owned())
            }
            (Some(_), Some(_)) => None,
        };
        service
            .warnings
            .extend(problem.map(|text| format!("{code}: {text}")));
        if let Some(chosen) = chosen.or(protocol.map(|_| DEFAULT_PORT)) {
            let protocol = protocol.unwrap_or(Protocol::Tcp).name();
            service.keys = format!("port = {chosen}\nprotocol = \"{protocol}\"\n");
            let all = BTreeSet::from_iter(dockerfile.ports.into_iter().chain(port));
            service
                .warnings
                .extend(all.iter().filter(|other| **other != chosen).map(|other| {
                format!(
                    "port {other}: only {chosen} is exposed; change `port`, or add a Service for it"
                )
            }));
        } else {
            service.keys = "worker = true\n".to_owned();
        }
        service
    }

    /// `ENV PORT` overrides a default of the code, but not a fixed address.
    fn choose_port(
        &mut self,
        tree: &Tree,
        code: &str,
        of_code: Option<u16>,
        dockerfile: &Dockerfile,
    ) -> Option<u16> {
        let (exposed, variable) = (&dockerfile.ports, dockerfile.config.env.get("PORT"));
        let variable = variable.and_then(|text| text.rsplit(':').next()?.parse::<u16>().ok());
        let Some(variable) = variable.filter(|port| *port != 0) else {
            let confirmed = of_code.filter(|port| exposed.contains(port));
            return confirmed.or(exposed.first().copied()).or(of_code);
        };
        let sources = tree.sources(&[extension(code)]);
        let lines = || {
            sources
                .iter()
                .flat_map(|(_, text)| text.lines())
                .filter(|line| !is_comment(line))
        };
        let mut words =
            lines().flat_map(|line| line.split(|c: char| !c.is_alphanumeric() && c != '_'));
        let is_read = words.any(|word| word == "PORT");
        let is_fixed = |port: &u16| {
            exposed.contains(port) && !exposed.contains(&variable)
                || lines().any(|line| listens_on(line, *port))
        };
        let fixed = of_code.filter(|port| *port != variable && !is_read && is_fixed(port));
        self.warnings.extend(fixed.map(|port| {
            format!("{code}: it listens on {port}, and no use of PORT was found; if it reads that, change `port` to {variable}")
        }));
        fixed.or(Some(variable))
    }

    fn read_dockerfile(
        &mut self,
        tree: &Tree,
        code: &str,
    ) -> Option<(Dockerfile, BTreeMap<String, String>)> {
        const REMEDY: &str = "copy its settings to [image] and [files]";
        let Some(path) = docker::find(tree, code) else {
            let (path, _) = *tree.named(is_dockerfile).first()?;
            self.warnings.push(format!(
                "{path}: it was not read; if it builds this service, {REMEDY}"
            ));
            return None;
        };
        let read = docker::read(tree, path).inspect_err(|error| {
            self.warnings.push(format!(
                "{path}:{}: {}; {REMEDY}",
                error.line, error.message
            ));
        });
        let (mut dockerfile, mut programs) = read.ok()?;
        let own_path = dockerfile.config.program_path();
        programs
            .iter_mut()
            .filter(|one| one.path == own_path)
            .for_each(|one| one.path = None);
        let build =
            go::BuildSettings::of(parent(code), &programs).filter(|_| extension(code) == "go");
        if let Some(build) = &build {
            self.build = build_keys(build);
            dockerfile.warnings.extend(build.warnings.clone());
        } else {
            let lost = programs
                .iter()
                .filter_map(|one| Some((one.line, one.path.as_ref()?)));
            let lost = lost.map(|(line, path)| (line, format!("the program {path:?} is left out")));
            dockerfile.warnings.extend(lost);
        }
        let files = files(tree, &dockerfile.files, &mut dockerfile.warnings);
        dockerfile.warnings.sort();
        dockerfile.warnings.dedup();
        let warnings = dockerfile.warnings.iter();
        self.warnings
            .extend(warnings.map(|(line, text)| format!("{path}:{line}: {text}")));
        let has_matches = (dockerfile.files.iter())
            .any(|one| one.is_match && files.contains_key(&one.destination));
        if tree.has(".dockerignore")
            && (has_matches || files.values().any(|source| !tree.has(source)))
        {
            self.warnings.push(".dockerignore: it does not apply to [files]; check that they include no private files".to_owned());
        }
        let words = docker::builds(tree);
        if let Some(word) = words
            .iter()
            .find(|word| GENERATORS.contains(&word.as_str()))
        {
            self.warnings.push(format!("{path}: its step with `{word}` does not run; if it generates files, set `command` under [build]"));
        }
        let is_option = |word: &&String| {
            ["-tags", "--features", "--no-default-features"]
                .iter()
                .any(|flag| word.starts_with(flag))
                || word.ends_with("-X")
        };
        let text = tree.text(path);
        for name in ["GOFLAGS", "GOEXPERIMENT", "RUSTFLAGS"]
            .into_iter()
            .filter(|name| text.contains(name))
        {
            self.warnings.push(format!(
                "{path}: the build does not get its {name}; set that in your shell"
            ));
        }
        for word in words.iter().filter(is_option).filter(|_| build.is_none()) {
            self.warnings.push(format!(
                "{path}: the build does not get its option {word:?}"
            ));
        }
        Some((dockerfile, files))
    }
}

/// Whether a line of code passes this port to a listener as a literal.
fn listens_on(line: &str, port: u16) -> bool {
    let line = line.replace(char::is_whitespace, "");
    LISTENS.iter().any(|call| line.contains(call))
        && (line.contains(&format!(":{port}\"")) || line.contains(&format!(",{port})")))
}

/// The sources by their destinations.
fn files(
    tree: &Tree,
    copies: &[Copied],
    warnings: &mut Vec<(usize, String)>,
) -> BTreeMap<String, String> {
    let is_code = |path: &str| {
        matches!(extension(path), "go" | "rs") || BUILD_FILES.contains(&file_name(path))
    };
    let mut files = BTreeMap::new();
    let code_matches = copies
        .iter()
        .filter(|one| one.is_match && is_code(&one.source));
    let code_lines = BTreeSet::from_iter(code_matches.map(|one| one.line));
    for Copied {
        line,
        source,
        destination,
        is_match,
    } in copies.iter().rev().filter(|one| !is_code(&one.source))
    {
        if *is_match && code_lines.contains(line) {
            let text = "this copy is left out, because it has source code; list what the service reads from it under [files]";
            warnings.push((*line, text.to_owned()));
            continue;
        }
        let reason = if tree.below(source).any(is_code) {
            "it has source code; list what the service reads from it under [files]"
        } else if file_name(source).contains(".env") {
            "it may hold secrets; name it in `env-files`"
        } else if files.contains_key(destination) || is_within(destination, "/.euston") {
            "its destination is taken; list its files under [files]"
        } else {
            files.insert(destination.clone(), source.clone());
            let text = "[files] lists the present matches of its pattern; add later ones there";
            warnings.extend(is_match.then(|| (*line, text.to_owned())));
            continue;
        };
        warnings.push((*line, format!("./{source} is left out, because {reason}")));
    }
    files
}

/// Adds what the code opens by a relative path, unless the Dockerfile provides for it.
fn add_named(files: &mut BTreeMap<String, String>, config: &ImageConfig, sources: Vec<String>) {
    for source in sources {
        let path = format!(
            "/{}",
            join(config.working_dir.as_deref().unwrap_or_default(), &source)
        );
        if !files
            .keys()
            .any(|other| is_within(&path, other) || is_within(other, &path))
        {
            files.insert(path, source);
        }
    }
}

fn build_keys(build: &go::BuildSettings) -> String {
    let flags = (!build.flags.is_empty()).then(|| format!("flags = {}\n", json!(build.flags)));
    let programs = build.programs.iter();
    let programs =
        programs.map(|(path, entry)| format!("programs.{} = {}\n", json!(path), json!(entry)));
    String::from_iter(flags.into_iter().chain(programs)).replace('\u{7f}', r"\u007f")
}

fn image_tables(config: &ImageConfig) -> String {
    let mut keys = BTreeMap::<String, Value>::new();
    for (key, words) in [("entrypoint", &config.entrypoint), ("cmd", &config.cmd)] {
        keys.extend((!words.is_empty()).then(|| (key.to_owned(), words.clone().into())));
    }
    keys.extend((config.working_dir.clone()).map(|path| ("working-dir".to_owned(), path.into())));
    table("image", &keys) + &table("image.env", &config.env)
}

/// JSON's strings and lists are valid in TOML, except for the character DEL.
pub(super) fn table(name: &str, entries: &BTreeMap<String, impl Serialize>) -> String {
    let is_bare = |c: char| c.is_ascii_alphanumeric() || "_-".contains(c);
    let lines = entries
        .iter()
        .map(|(key, value)| match key.chars().all(is_bare) {
            true => format!("{key} = {}\n", json!(value)),
            false => format!("{} = {}\n", json!(key), json!(value)),
        });
    let head = (!entries.is_empty()).then(|| format!("\n[{name}]\n"));
    String::from_iter(head.into_iter().chain(lines)).replace('\u{7f}', r"\u007f")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::project::File;

    fn settings(lines: &str, port: Option<u16>, protocol: Option<Protocol>) -> (File, Vec<String>) {
        let files = ["go.mod", "main.go", ".env", "web/a.html", "db/Dockerfile"];
        let mut tree = Tree(files.map(|path| (path.to_owned(), String::new())).into());
        tree.0
            .insert("Dockerfile".to_owned(), format!("FROM a\n{lines}"));
        let service = Service::new(&tree, "main.go", port, protocol);
        (
            File::parse(&(service.keys + &service.tables)).unwrap(),
            service.warnings,
        )
    }

    #[test]
    fn the_port_is_chosen_from_the_dockerfile_and_the_code() {
        let (http, tcp) = (Some(Protocol::Http), Some(Protocol::Tcp));
        for (lines, port, protocol, expected) in [
            ("", Some(81), http, (Some(81), http, 0)),
            ("EXPOSE 82", None, http, (Some(82), http, 0)),
            ("EXPOSE 82 81", Some(81), http, (Some(81), http, 1)),
            ("ENV PORT=83", Some(81), http, (Some(83), http, 1)),
            ("", None, http, (Some(8080), http, 1)),
            ("EXPOSE 82", None, None, (Some(82), tcp, 1)),
            ("", None, None, (None, None, 1)),
            ("EXPORT 82", Some(81), http, (Some(81), http, 1)),
        ] {
            let (file, warnings) = settings(lines, port, protocol);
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
        for (path, code, exposed, expected) in [
            ("main.go", "ListenAndServe(\":81\", nil) // DB_PORT", 83, 81),
            ("main.go", "Addr:    \":81\",", 83, 81),
            ("main.go", "address := \":81\"", 81, 81),
            ("main.rs", "SocketAddr::from(([0, 0, 0, 0], 81))", 83, 81),
            ("main.go", "cmp.Or(os.Getenv(\"PORT\"), \"81\")", 81, 83),
            ("main.go", "viper.SetDefault(\"port\", 81)", 83, 83),
        ] {
            let dockerfile = format!("FROM a\nENV PORT=83\nEXPOSE {exposed}");
            let tree = Tree(
                [
                    (path.into(), code.into()),
                    ("Dockerfile".into(), dockerfile),
                ]
                .into(),
            );
            let keys = Service::new(&tree, path, Some(81), Some(Protocol::Http)).keys;
            assert_eq!(File::parse(&keys).unwrap().port, Some(expected), "{code}");
        }
    }

    #[test]
    fn a_pattern_adds_its_matches_unless_it_selects_code() {
        let lines = "COPY go.* /a/\nCOPY * /b/\nCOPY web/*.html /c/";
        let (file, warnings) = settings(lines, Some(80), Some(Protocol::Http));
        assert_eq!(file.files, [("/c/a.html".to_owned(), "web/a.html".into())]);
        assert_eq!(warnings.len(), 2, "{warnings:?}");
    }

    #[test]
    fn each_build_option_that_is_lost_is_named() {
        let lines = "ENV GOFLAGS=-tags=a\nRUN ./compile -tags b -ldflags \"-X main.c=d\"\nFROM b";
        let (_, warnings) = settings(lines, Some(80), Some(Protocol::Http));
        for option in ["GOFLAGS", "-tags", "-X"] {
            let is_named = warnings.iter().any(|text| text.contains(option));
            assert!(is_named, "{option}: {warnings:?}");
        }
    }

    #[test]
    fn the_flags_and_the_other_programs_of_a_build_are_carried_over() {
        let dockerfile = "FROM a AS one\nARG REVISION\nWORKDIR /src\nCOPY . .\n\
            RUN go build -tags b -ldflags \"-s -X main.c=d -X main.e=$REVISION\" -o web ./cmd/web\n\
            RUN go build -o cli ./cmd/cli && go build ./cmd/tool\n\
            FROM b\nCOPY --from=one /src/web /src/cli /bin/\nCMD [\"/bin/web\"]";
        let files = [
            "go.mod",
            "cmd/web/main.go",
            "cmd/cli/main.go",
            "cmd/tool/main.go",
        ];
        let mut tree = Tree(files.map(|path| (path.to_owned(), String::new())).into());
        tree.0
            .insert("Dockerfile".to_owned(), dockerfile.to_owned());
        let service = Service::new(&tree, "cmd/web/main.go", Some(80), Some(Protocol::Http));
        let text = format!("[build]\nadapter = 'go'\nentry = '.'\n{}", service.build);
        let file = File::parse(&text).unwrap();
        assert_eq!(file.build_flags, ["-tags=b", "-ldflags=-X main.c=d"]);
        assert_eq!(file.programs, [("/bin/cli".into(), "./cmd/cli".into())]);
        let starts = [
            "Dockerfile:5: the value of -X main.e",
            "Dockerfile:6: ./cmd/cli has other",
        ];
        let mut warnings = service.warnings.iter().zip(starts);
        let is_expected =
            service.warnings.len() == 2 && warnings.all(|(text, start)| text.starts_with(start));
        assert!(is_expected, "{:?}", service.warnings);
    }

    #[test]
    fn settings_and_data_are_carried_over_but_no_code_or_secrets() {
        let lines = "WORKDIR /app\nCOPY go.mod .env ./\nCOPY . .\nCOPY web web\nENV a.b='\"\u{7f}'\nCMD ./shop -v";
        let (file, warnings) = settings(lines, Some(80), Some(Protocol::Http));
        assert_eq!(file.files, [("/app/web".to_owned(), "web".into())]);
        assert_eq!(file.image.env["a.b"], "\"\u{7f}");
        assert_eq!(file.image.cmd, ["./shop", "-v"]);
        assert_eq!(file.image.program_path().unwrap(), "/app/shop");
        let places = warnings
            .iter()
            .filter_map(|text| Some(text.split_once(" is left")?.0));
        assert_eq!(
            Vec::from_iter(places),
            ["Dockerfile:3: ./.env", "Dockerfile:4: ./"]
        );
    }
}
