use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;

use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::patterns::Docker;
use super::*;
use crate::project::{FILE, Project};

const PYTHON: &str = "edition = 2\n[build]\nadapter = 'python'\nentry = 'app.py:app'\n";
const NODE: &str = "edition = 2\n[build]\nadapter = 'typescript'\n";
const KEY: &str = "-----BEGIN PRIVATE KEY-----\nAA";

/// `files` are separated by spaces. Each is a path, or `PATH=CONTENT` with `;` between the lines.
fn project(settings: &str, files: &str) -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    write(dir.path(), FILE, settings);
    for file in files.split_whitespace() {
        let (path, text) = file.split_once('=').unwrap_or((file, ""));
        write(dir.path(), path, &text.replace(';', "\n"));
    }
    dir
}

fn write(dir: &Path, path: &str, text: &str) {
    fs::create_dir_all(dir.join(path).parent().unwrap()).unwrap();
    fs::write(dir.join(path), text).unwrap();
}

fn selection(dir: &Path) -> Selection {
    Selection::of(&Project::find(dir).unwrap().unwrap())
}

fn names(listing: &Listing) -> String {
    Vec::from_iter(file_names(&listing.entries)).join(" ")
}

#[test]
fn docker_patterns_start_at_the_top_and_the_last_match_decides() {
    for (rules, path, expected) in [
        ("*.md", "a.md", true),
        ("*.md", "d/a.md", false),
        ("**/*.md", "a.md", true),
        ("**.md", "d/e/a.md", true),
        ("/d/", "d/e/a", true),
        ("./x/../d", "d", true),
        ("d\n!d/e", "d/e/a", false),
        ("!d/e\nd", "d/e/a", true),
        ("*\n! src", "src/a", false),
        ("a[^b]", "ac", true),
        ("{a,b}", "a", false),
        ("{a", "{a", true),
        ("#a", "#a", false),
        ("d/**", "d", false),
    ] {
        let found = Docker::parse(rules).unwrap().excluding(path.as_ref());
        assert_eq!(found.is_some(), expected, "{rules} {path}");
    }
    let error = Docker::parse("a\n[z").err().unwrap().to_string();
    assert!(error.starts_with(".dockerignore:2: "), "{error}");
}

#[test]
fn a_new_project_follows_one_ignore_file_and_a_released_one_is_warned() {
    let files =
        "app.py local.py keys.yaml data/a.csv data/b.csv d/local.py .gitignore=local.py;data/";
    let docker = " .dockerignore=keys.yaml;data;!data/b.csv;local.py";
    for (keys, more, expected, message) in [
        (
            "ignore-file = true",
            "",
            "app.py keys.yaml",
            ".gitignore excludes \"d/local.py\", \"data\", \"local.py\"",
        ),
        (
            "ignore-file = true",
            " d/.gitignore=!local.py",
            "app.py d/local.py keys.yaml",
            "",
        ),
        (
            "ignore-file = true\nkeep = ['data/a.csv']",
            "",
            "app.py data/a.csv keys.yaml",
            "",
        ),
        (
            "ignore-file = true",
            docker,
            "app.py d/local.py data/b.csv",
            ".dockerignore excludes",
        ),
        (
            "",
            docker,
            "app.py d/local.py data/a.csv data/b.csv keys.yaml",
            "may have \"data/a.csv\", \"keys.yaml\"",
        ),
        (
            "",
            "",
            "app.py d/local.py data/a.csv data/b.csv keys.yaml local.py",
            "\"data\", \"local.py\", although",
        ),
    ] {
        let dir = project(&format!("{PYTHON}{keys}"), &format!("{files}{more}"));
        let listing = selection(dir.path()).project().unwrap();
        assert_eq!(names(&listing), expected, "{keys}{more}");
        let said = listing.warnings.concat() + &listing.note().unwrap_or_default();
        assert!(said.contains(message), "{said}");
    }
    let dir = project(&format!("{PYTHON}ignore-file = false"), files);
    assert_eq!(selection(dir.path()).project().unwrap().warnings, [""; 0]);
}

#[test]
fn a_tracked_file_stays_and_a_link_does_not_bring_back_an_ignored_one() {
    let dir = project(
        "",
        ".gitignore=lib;*.cfg web/app.py web/lib/a.js web/lib/b.js web/x.cfg",
    );
    let web = dir.path().join("web");
    write(&web, FILE, &format!("{PYTHON}ignore-file = true"));
    symlink("x.cfg", web.join("settings")).unwrap();
    for args in [&["init", "-q"][..], &["add", "-f", "web/lib/a.js"]] {
        let mut git = Command::new("git");
        assert!(
            git.args(args)
                .current_dir(dir.path())
                .status()
                .unwrap()
                .success()
        );
    }
    assert_eq!(
        names(&selection(&web).project().unwrap()),
        "app.py lib/a.js"
    );
}

#[test]
fn the_output_of_the_build_stays_until_the_user_edits_it() {
    let settings = format!("{NODE}entry = 'lib/app.js'\ncommand = 'x'\nignore-file = true");
    let dir = project(
        &settings,
        ".gitignore=lib;dist;gen;*.mo lib/app.js lib/b.js dist/old gen/mine de.po",
    );
    let files = selection(dir.path());
    for written in [&["de.mo", "gen/client.js"][..], &[]] {
        let recorder = files.record().unwrap().unwrap();
        written.iter().for_each(|path| write(dir.path(), path, ""));
        recorder.finish().unwrap();
        let expected = "de.mo de.po dist/old gen/client.js lib/app.js lib/b.js";
        assert_eq!(names(&files.project().unwrap()), expected);
    }
    write(dir.path(), "gen/client.js", "edited");
    assert!(
        files
            .project()
            .unwrap()
            .excluded
            .contains_key(Path::new("gen"))
    );
}

#[test]
fn a_server_in_a_hidden_directory_gets_only_that_output() {
    let settings = format!("{NODE}entry = '.next/standalone/server.js'\nignore-file = true");
    let files = ".gitignore=.next .next/cache/a .next/standalone/server.js .next/standalone/.env .next/standalone/.next/b a.log yarn.lock env.js";
    let listing = selection(project(&settings, files).path())
        .project()
        .unwrap();
    assert_eq!(
        names(&listing),
        ".next/standalone/.next/b .next/standalone/server.js env.js"
    );
}

#[test]
fn private_files_are_left_out_of_every_project() {
    let files = "app.py .env a.env venv/pyvenv.cfg a.pyc listed requirements/ok.txt=https://a:${B}@c \
        requirements/bad.txt=https://a:b@c jwks.json={\"keys\":[{\"kty\":\"EC\",\"d\":\"a\"}]} public.json={\"kty\":\"EC\"}";
    let dir = project(&format!("env-files = ['listed']\n{PYTHON}"), files);
    for (path, text) in [
        ("id", KEY),
        ("both.pem", &format!("certificate\n{KEY}")),
        (
            "account.json",
            &serde_json::json!({"private_key": KEY}).to_string(),
        ),
        ("parser.py", &format!("MARK = '''{KEY}'''")),
        ("a.db", "SQLite format 3\0"),
    ] {
        write(dir.path(), path, text);
    }
    let listing = selection(dir.path()).project().unwrap();
    assert_eq!(
        names(&listing),
        "app.py parser.py public.json requirements/ok.txt"
    );
    assert_eq!(listing.warnings.len(), 6, "{:?}", listing.warnings);
    assert!(listing.warnings.concat().contains(r#""/0/a.db" = "a.db""#));
}

#[test]
fn a_named_directory_is_filtered_unless_it_is_ignored_as_a_whole() {
    for (keys, folder, expected) in [
        ("ignore-file = true", "site", "a"),
        ("ignore-file = true", "made", "a b.tmp"),
        ("", "site", "a b.tmp id"),
    ] {
        let settings = format!("static.directory = '{folder}'\n[build]\n{keys}");
        let dir = project(
            &settings,
            ".gitignore=made;*.tmp site/a site/b.tmp made/a made/b.tmp",
        );
        write(dir.path(), "site/id", KEY);
        let listing =
            selection(dir.path()).directory(&dir.path().join(folder), &mut Lister::default());
        assert_eq!(names(&listing.unwrap()), expected, "{keys} {folder}");
    }
}

#[test]
fn an_allow_list_selects_within_a_named_directory_and_a_kept_key_is_named() {
    for (keys, expected, warning) in [
        (
            "ignore-file = true\nkeep = ['site/none']",
            "ok",
            "\"site/none\" does not exist",
        ),
        ("", "a id ok", "the private keys in \"site/id\""),
    ] {
        let settings = format!("static.directory = 'site'\n[build]\n{keys}");
        let dir = project(&settings, ".dockerignore=*;!site/ok site/a site/ok");
        write(dir.path(), "site/id", KEY);
        let listing = selection(dir.path())
            .directory(&dir.path().join("site"), &mut Lister::default())
            .unwrap();
        assert_eq!(names(&listing), expected);
        assert!(
            listing.warnings.concat().contains(warning),
            "{:?}",
            listing.warnings
        );
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 100, rng_seed: RngSeed::Fixed(85), ..ProptestConfig::default() })]

    #[test]
    fn any_text_is_an_ignore_file_or_an_error(text in r"([]\[{}!*?/\\.a-c^ \n-]|\PC){0,40}") {
        fuzz_ignore_file(text.as_bytes());
    }

    #[test]
    fn the_files_are_those_that_git_would_add(
        rules in prop::collection::vec(r"!?/?(\*\*|\*(b|\.x)?|(a|b|\?|\[\^a\]|\[a-b\]|\\a)(b|\*)?)(/(a|b|\*|\*\*)){0,2}/? ?", 1..5),
    ) {
        let dir = project("static.directory = '.'\nbuild.ignore-file = true", "ab a.x a/a a/b/a a/b/b.x b/a/b b/b");
        write(dir.path(), ".gitignore", &rules.join("\n"));
        let listing = selection(dir.path()).directory(dir.path(), &mut Lister::default()).unwrap();
        let script = "git init -q --template= && git ls-files --others --exclude-per-directory=.gitignore";
        let output = Command::new("sh").args(["-c", script]).current_dir(dir.path()).output().unwrap();
        let added = String::from_utf8(output.stdout).unwrap();
        let added = Vec::from_iter(added.lines().filter(|name| !is_hidden(name.as_ref())));
        prop_assert_eq!(names(&listing), added.join(" "));
    }
}
