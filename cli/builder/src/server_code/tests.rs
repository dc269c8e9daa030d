use std::fs;

use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::*;

const EXPRESS: &str = "import express from 'express';";

/// `names` are separated by spaces, and each file has `text`.
fn found<'a>(own_name: &str, names: &'a str, text: &str) -> Option<&'a str> {
    find(own_name, &names.split(' ').collect(), |_| {
        Ok(text.to_owned())
    })
    .unwrap()
}

#[test]
fn the_server_builds_of_frameworks_are_found() {
    for (framework, names) in [
        ("Astro", "server/entry.mjs"),
        (
            "SvelteKit",
            "server/chunks/handler-a.js client/_app/version.json index.js",
        ),
        ("Nitro", "server/index.mjs public/index.html nitro.json"),
        (
            "Next.js",
            "server/pages-manifest.json server/app/index.html",
        ),
        ("React Router", "server/index.js client/assets/root.js"),
        (
            "Angular",
            "shop/server/main.server.mjs shop/browser/index.html",
        ),
        ("Angular 16", "shop/server/main.js shop/browser/index.html"),
        ("Vite", "entry-server.js index.html"),
        ("Qwik", "server/@qwik-city-plan.js index.html"),
        ("Cloudflare Pages", "_worker.js index.html"),
        ("Cloudflare Pages", "_worker.js/index.js index.html"),
        (
            "Cloudflare Workers",
            "shop/index.js shop/wrangler.json client/index.html",
        ),
        ("Cloudflare Pages", "_worker.js.map index.html"),
        ("Vercel", "functions/render.func/a.mjs static/index.html"),
    ] {
        assert_eq!(
            found("dist", names, ""),
            names.split(' ').next(),
            "{framework}"
        );
    }
    assert_eq!(found("server", "index.js", ""), Some("index.js"));
}

#[test]
fn the_sources_of_servers_are_found() {
    let bundled = format!("{}var a=require(\"express\")", ";".repeat(9000));
    for (name, text) in [
        ("index.js", EXPRESS),
        (
            "functions/index.js",
            "require('firebase-functions/v2/https')",
        ),
        ("backend/routes/users.ts", EXPRESS),
        ("server.cjs", &bundled),
        ("app.js", "require('node:http').createServer()"),
        ("worker.js", "export default {\r\n  async fetch(request) {"),
        (
            "functions/pay.js",
            "export async function onRequestPost() {}",
        ),
        ("api/pay.js", "const key = process.env.KEY"),
        ("app.py", "\u{feff}import os, flask\r\n"),
        ("blog/__init__.py", "from flask import Flask"),
        ("forms/contact.php", "<?php $password = 'a';"),
    ] {
        assert_eq!(
            found("site", &format!("index.html {name}"), text),
            Some(name)
        );
    }
}

#[test]
fn sites_about_servers_are_not_server_code() {
    let quoted = format!("{}`{EXPRESS}`", ";".repeat(9000));
    for (names, text) in [
        (
            "server/index.html server/index.js client/index.html",
            EXPRESS,
        ),
        ("server/setup.html server/index.js", "console.log(1)"),
        ("server/setup.html server/demo.js client/setup.html", ""),
        (
            "_next/static/chunks/app/server/page-a.js assets/server-a.js",
            EXPRESS,
        ),
        ("js/server/index.js js/client/index.js js/_worker.js", ""),
        ("examples/entry-server.js guide/app.js", EXPRESS),
        ("bundle.js", &quoted),
        ("library.js", "factory(require('http'))"),
        ("api/client.js", "if (process.env.NODE_ENV) fetch('/')"),
        ("guide/app.py", "import flask"),
        ("main.py", "from pyscript import document"),
    ] {
        assert_eq!(found("server", &format!("index.html {names}"), text), None);
    }
}

#[test]
fn a_static_directory_may_not_contain_the_handler() {
    let dir = tempfile::tempdir().unwrap();
    for name in ["web", "public"] {
        fs::create_dir(dir.path().join(name)).unwrap();
    }
    std::os::unix::fs::symlink("web", dir.path().join("link")).unwrap();
    for (name, handler) in [
        (
            "web/a.py",
            "build = {adapter = 'python', entry = 'web/a.py:app'}",
        ),
        ("web/a.wasm", "source = 'web/a.wasm'"),
    ] {
        fs::write(dir.path().join(name), "").unwrap();
        for site in [".", "web", "link", "public"] {
            let settings = format!("{handler}\nstatic.directory = '{site}'");
            fs::write(dir.path().join("euston.toml"), settings).unwrap();
            let result = check_project(&Project::find(dir.path()).unwrap().unwrap());
            let expected = (site != "public").then(|| refusal(&dir.path().join(name)));
            assert_eq!(
                result.err().map(|error| error.to_string()),
                expected,
                "{site}"
            );
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn no_client_file_hides_a_server(others in r"( client/(server|chunks|examples|index|é|/|\.js|\.html){1,6}){0,8}", text in ".{0,40}") {
        let names = format!("server/entry.mjs{others}");
        prop_assert!(found("dist", &names, &text).is_some());
    }
}
