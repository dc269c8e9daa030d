//! Reads the `go build` and `go install` commands of a `RUN` instruction.
//!
//! Follows <https://pkg.go.dev/cmd/go#hdr-Compile_packages_and_dependencies>.

use super::words::{self, UNKNOWN, Variables};

/// The flags of `go build` that take a value, which may be the next word.
const WITH_VALUE: &[&str] = &[
    "C",
    "o",
    "p",
    "asmflags",
    "buildmode",
    "compiler",
    "covermode",
    "coverpkg",
    "gccgoflags",
    "gcflags",
    "installsuffix",
    "ldflags",
    "mod",
    "modfile",
    "overlay",
    "pgo",
    "pkgdir",
    "tags",
    "toolexec",
];
/// Where `go install` writes in the official image.
const INSTALLED: &str = "/go/bin/";

/// A Go program that a Dockerfile builds.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GoProgram {
    /// The line of its `RUN`.
    pub line: usize,
    /// The directory of its main package, relative to the context.
    pub package: String,
    /// Its absolute path in the image, if that is known.
    pub path: Option<String>,
    /// Its `-tags`, and the `-X` options of its `-ldflags`, as arguments of `go build`.
    pub flags: Vec<String>,
    /// The options that are left out of `flags`, because their values depend on the build.
    pub unknown: Vec<String>,
}

/// One command. Its paths are as written.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct GoBuild {
    /// Of an earlier `cd`, or of `-C`.
    pub(super) directory: Option<String>,
    pub(super) packages: Vec<String>,
    pub(super) output: Option<String>,
    pub(super) flags: Vec<String>,
    pub(super) unknown: Vec<String>,
}

pub(super) fn commands(script: &str, variables: &Variables) -> Vec<GoBuild> {
    let script = script.replace("\\\n", " ");
    let (mut builds, mut directory) = (Vec::new(), None);
    for line in script.lines() {
        let words = words::split(line, '\\');
        let ends_command = |word: &&str| word.ends_with(';') || ["&&", "||", "|"].contains(word);
        for command in words.split_inclusive(ends_command) {
            let command = command.iter().map(|word| word.trim_end_matches(';'));
            let command = command.filter(|word| !["", "&&", "||", "|"].contains(word));
            let command = Vec::from_iter(command.map(|word| words::expand_known(word, variables)));
            let is_go = |word: &str| ["go", "xx-go"].contains(&super::start::file_name(word));
            let start = (command.windows(2))
                .position(|pair| is_go(&pair[0]) && ["build", "install"].contains(&&*pair[1]));
            match (&command[..], start) {
                ([cd, path], _) if cd == "cd" => directory = Some(path.clone()),
                (_, Some(at)) => builds.push(GoBuild::read(&command[at + 1..], directory.clone())),
                _ => {}
            }
        }
    }
    builds
}

impl GoBuild {
    /// `words` begin with `build` or `install`.
    fn read(words: &[String], directory: Option<String>) -> Self {
        let mut words = words.iter();
        let is_install = words.next().is_some_and(|word| word == "install");
        let mut build = Self {
            directory,
            output: is_install.then(|| INSTALLED.to_owned()),
            ..Self::default()
        };
        while let Some(word) = words.next() {
            if !word.starts_with('-') {
                match word.starts_with(UNKNOWN) && words.len() > 0 {
                    true => build.unknown.push("an argument".to_owned()),
                    false => build.packages.push(word.clone()),
                }
                continue;
            }
            let flag = word.trim_start_matches('-');
            let (name, value) = match flag.split_once('=') {
                Some(both) => both,
                None if WITH_VALUE.contains(&flag) => (flag, words.next().map_or("", |one| one)),
                None => continue,
            };
            match name {
                "o" => build.output = Some(value.to_owned()),
                "C" => build.directory = Some(value.to_owned()),
                "tags" => build.add_tags(value),
                "ldflags" => build.add_definitions(value),
                _ => {}
            }
        }
        if build.packages.is_empty() {
            build.packages.push(".".to_owned());
        }
        build
    }

    fn add_tags(&mut self, list: &str) {
        let tags = list.split([',', ' ']).filter(|tag| !tag.is_empty());
        let (unknown, known): (Vec<_>, Vec<_>) = tags.partition(|tag| tag.contains(UNKNOWN));
        self.unknown.extend(unknown.first().map(|_| "-tags".into()));
        self.flags
            .extend((!known.is_empty()).then(|| format!("-tags={}", known.join(","))));
    }

    /// The linker's other options concern a Linux executable.
    fn add_definitions(&mut self, options: &str) {
        let (mut options, mut kept) = (words::split(options, '\\').into_iter(), Vec::new());
        while let Some(option) = options.next() {
            let definition = match option {
                "-X" => options.next(),
                _ => option.strip_prefix("-X="),
            };
            match definition {
                Some(text) if text.contains(UNKNOWN) => {
                    let name = text.split(['=', UNKNOWN]).next().unwrap_or_default();
                    let name = name.trim_start_matches(['"', '\'']);
                    self.unknown.push(format!("-X {name}"));
                }
                Some(text) => kept.push(format!("-X {text}")),
                None if option.contains(UNKNOWN) => self.unknown.push("-ldflags".to_owned()),
                None => {}
            }
        }
        self.flags
            .extend((!kept.is_empty()).then(|| format!("-ldflags={}", kept.join(" "))));
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use crate::dockerfile::{Entry, read};

    /// Each program as `package path flags unknown`.
    fn check(text: &str, expect: &[&str]) {
        let directories = ["", "cmd", "cmd/web", "cmd/cli"].map(|path| (path, Entry::Directory));
        let files =
            ["main.go", "cmd/web/main.go", "cmd/cli/main.go"].map(|path| (path, Entry::File));
        let entries = directories.into_iter().chain(files);
        let entries = BTreeMap::from_iter(entries.map(|(path, entry)| (path.to_owned(), entry)));
        let programs = read(text, &entries).unwrap().1.programs;
        let programs = programs.iter().map(|one| {
            let path = one.path.as_deref().unwrap_or("-");
            format!("./{} {path} {:?} {:?}", one.package, one.flags, one.unknown)
        });
        assert_eq!(Vec::from_iter(programs), expect, "{text}");
    }

    #[test]
    fn tags_and_definitions_are_kept_unless_they_depend_on_the_build() {
        for (options, expect) in [
            ("-a -installsuffix cgo -mod vendor", "[] []"),
            ("-tags 'a b' -trimpath", r#"["-tags=a,b"] []"#),
            ("--tags=$TAGS,$UNSET", r#"["-tags=x"] ["-tags"]"#),
            (
                "-ldflags \"-s \\\n -X a.b=$TAGS\"",
                r#"["-ldflags=-X a.b=x"] []"#,
            ),
            (
                "-ldflags=\"-X 'a.b=c d' -X=e.f=g\"",
                r#"["-ldflags=-X 'a.b=c d' -X e.f=g"] []"#,
            ),
            (
                "-ldflags \"-X a.b=$(date -u) -X c.d=e\"",
                r#"["-ldflags=-X c.d=e"] ["-X a.b"]"#,
            ),
            (
                "-ldflags \"-X a.b=`date -u` ${UNSET}\"",
                r#"[] ["-X a.b", "-ldflags"]"#,
            ),
            ("$UNSET", r#"[] ["an argument"]"#),
        ] {
            let text = format!("FROM a\nARG TAGS=x\nARG UNSET\nRUN A=0 go build {options} -o /x .");
            check(&text, &[&format!("./ /x {expect}")]);
        }
    }

    #[test]
    fn programs_are_followed_into_the_last_stage() {
        let built = |run: &str, copies: &str| {
            format!(
                "FROM a AS one\nWORKDIR /src\nCOPY . .\nRUN {run}\nFROM b\nWORKDIR /app\n{copies}"
            )
        };
        check(
            &built(
                "go build -o bin/web cmd/web/* && cd cmd/cli; go build main.go",
                "COPY --from=one /src/bin/web .\nCOPY --from=one /src/cmd/cli/main /bin/cli",
            ),
            &["./cmd/web /app/web [] []", "./cmd/cli /bin/cli [] []"],
        );
        check(
            &built("go install ./cmd/...", "COPY --from=one /go/bin/ /usr/bin/"),
            &[
                "./cmd/cli /usr/bin/cli [] []",
                "./cmd/web /usr/bin/web [] []",
            ],
        );
        check(
            &built(
                "go build -o /out/ example.com/shop/cmd/web ./cmd/cli",
                "COPY --from=one /out/w* ./",
            ),
            &["./cmd/web /app/web [] []", "./cmd/cli - [] []"],
        );
        check(
            &built("go install example.com/tool@v1 && go vet .", ""),
            &[],
        );
    }
}
