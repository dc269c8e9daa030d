use std::collections::{BTreeMap, BTreeSet};

use http::HeaderMap;

use super::*;

fn url(target: &str) -> Url<'_> {
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    Url::new(true, "Shop.example", path, query)
}

#[test]
fn the_first_matching_redirect_applies() {
    for (rules, target, expected) in [
        ("/a /b\r/a /c", "/a/", "301 /b"),
        (
            "\u{feff}# moved\r\n/a/\t/b#c 302 # why",
            "/a?q=1",
            "302 /b?q=1#c",
        ),
        ("/a /b?x=1", "/a?q=1", "301 /b?x=1"),
        ("/a /b", "/A", ""),
        ("/a /a/", "/a", "301 /a/"),
        ("/a /a/", "/a/", ""),
        ("/ü /ö", "/%C3%BC", "301 /%C3%B6"),
        ("/a/* /b/:splat", "/a", "301 /b/"),
        ("/a/* /b/:splat", "/ab", ""),
        ("/a/* /b/:splat", "/a/x%20%3F/", "301 /b/x%20%3F/"),
        ("/a/* /:splat", "/a//other.example", "301 /other.example"),
        ("/a/* /b?q=:splat", "/a/x&y=1", "301 /b?q=x%26y%3D1"),
        (
            "/*.php https://b.example:81/:splat",
            "/a/b.php",
            "301 https://b.example:81/a/b",
        ),
        ("/:y/:year/* /:year-:y", "/1/2", "301 /2-1"),
        ("/a/:x.htm /b/:x.html?c 200", "/a/1.htm?d", "200 /b/1.html"),
        ("/a/:x /b", "/a/1/2", ""),
        ("/a/:x /b", "/a/", ""),
        ("/s id=:id /b/:id", "/s?x=2&id=1", "301 /b/1"),
        ("/s role=3 /b\n/s /c 410", "/s?role=4", "410 /c"),
        ("https://shop.example/* /b", "/a", "301 /b"),
        (
            "http://shop.example/* /b\nhttps://blog.example/* /b",
            "/a",
            "",
        ),
        ("/* /index.html 200", "/file", ""),
        ("/* /index.html 200\n/file /b 302!", "/file", "302 /b"),
        ("/file.html /file 301!", "/file", ""),
        ("/file.html /none 404!", "/file", "404 /none"),
    ] {
        let (redirects, ignored) = Redirects::parse(rules).unwrap();
        assert_eq!(ignored, []);
        let action = redirects
            .find(&url(target), (target == "/file").then_some("file.html"))
            .unwrap();
        let action = action.map(|action| format!("{} {}", action.status.as_u16(), action.to));
        assert_eq!(action.unwrap_or_default(), expected, "{rules} for {target}");
    }
}

#[test]
fn all_matching_headers_apply() {
    for (rules, target, expected) in [
        ("/*\n  A: 1\n/a/*\n\tA: 2", "/%61/b", "a: 1, 2|etag: x"),
        ("/*\nA: 1\n/a\nA: 1\nETag: y", "/a", "a: 1|etag: y"),
        ("/*\n A: 1\n/*.jpg\n ! A\n ! ETag", "/a/b.jpg", ""),
        (
            "/**/*.js\n A: https://b; c:d #e",
            "/a/b.js",
            "a: https://b; c:d #e|etag: x",
        ),
        (
            "/m/:title\n A: \":title\"",
            "/m/a%0d;%22",
            "a: \"a%0D%3B%22\"|etag: x",
        ),
        (
            "https://:site.example/*\n A: :site :splat",
            "/b",
            "a: shop b|etag: x",
        ),
        ("https://blog.example/*\n A: 1", "/", "etag: x"),
        (
            "/\n Set-Cookie: a\n Set-Cookie: b",
            "/",
            "etag: x|set-cookie: a|set-cookie: b",
        ),
        ("/*\n*.css\n A: 1", "/", "etag: x"),
    ] {
        let mut response = HeaderMap::from_iter([(http::header::ETAG, "x".parse().unwrap())]);
        Headers::parse(rules)
            .unwrap()
            .0
            .apply(&url(target), &mut response)
            .unwrap();
        let mut lines = Vec::from_iter(
            response
                .iter()
                .map(|(name, value)| format!("{name}: {}", value.to_str().unwrap())),
        );
        lines.sort();
        assert_eq!(lines.join("|"), expected, "{rules}");
    }
    for lines in ["A: 1\n/*\n".repeat(201), "A: :splat\n".repeat(9)] {
        let (headers, _) = Headers::parse(&format!("/*\n{lines}")).unwrap();
        assert_eq!(
            headers.apply(&url(&"/a".repeat(2000)), &mut HeaderMap::new()),
            Err(TooLarge)
        );
    }
}

#[test]
fn an_unsupported_rule_is_named_and_an_unsupported_protection_is_refused() {
    let check = |result: Result<Vec<Problem>, Problem>, is_refused: bool, expected: &str| {
        assert_eq!(result.is_err(), is_refused, "{result:?}");
        let message = result.map_or_else(|error| error.to_string(), |all| all[0].to_string());
        assert!(
            message.contains(expected) && !message.contains("sesame"),
            "{message}"
        );
    };
    let files = BTreeSet::from(["docs/index.html".to_owned()]);
    for (rules, is_refused, expected) in [
        (
            "\n/api/* https://b.example/:splat 200",
            false,
            "line 2: the proxy rule for \"/api/*\"",
        ),
        ("/ /de 302 Language=de", false, "Language"),
        ("/a", false, "a destination"),
        ("/a /b 304", false, "the status"),
        ("/a?b=c /d", false, "without a port"),
        ("/a /b/:splat", false, ":splat"),
        ("/* https://b.example:splat", false, "destination's host"),
        (
            "/* /docs 200\n/a/* /api/:splat 200",
            false,
            "no file \"/api/\"",
        ),
        ("/docs/* /login 302", false, "\"/docs/\" is served instead"),
        ("/a/* 200! Role=admin", true, "Role"),
        ("/a/* /a/:splat 200 Country=de role = admin", true, "Role"),
        ("/* /blocked 451! Country=de", true, "denies access"),
        ("a/* /none 404 !", true, "denies access"),
        (&"/a/* /b\n".repeat(1001), true, "line 1001"),
        (&"/a /b\n".repeat(10_001), true, "line 10001"),
    ] {
        let result =
            Redirects::parse(rules).map(|(all, ignored)| [ignored, all.check(&files)].concat());
        check(result, is_refused, expected);
    }
    for (rules, is_refused, expected) in [
        ("A: 1", false, "a valid path"),
        ("/* A: 1", false, "without spaces"),
        ("/*\n A B: 1", false, "Name: value"),
        ("/*\n Content-Length: 1", false, "content-length"),
        ("/*\n ! Euston-Rewritten", false, "cannot be changed"),
        ("/*\r basic-auth : a:sesame", true, "line 2: Basic-Auth"),
        ("/* Basic-Auth a:sesame", true, "Basic-Auth"),
    ] {
        check(
            Headers::parse(rules).map(|(_, ignored)| ignored),
            is_refused,
            expected,
        );
    }
}

#[test]
fn hashes_are_told_from_words_and_dates() {
    let hashed = "Cart-B7xq2LkD.js a-D-x_qLkd.css BxqaLkDe.js chunk-5FQXRZLM.js 787.3f9a01bc.chunk.js page-0a1b2c3d4e5f6a7b.js logo-CHdoqlte.png logo.6ce24c58.svg";
    for name in hashed.split(' ') {
        assert!(assets::hash(name).is_some(), "{name}");
    }
    let others = "app.js my-checkout.js Checkout.js jquery-3.7.1.min.js a-IMG_1234.jpg MyAvatar.png scan-20240101.png a-B7xq2LkD.html a-B7xq2LkD.js.map a-B7xq2LkD.pdf";
    for name in others.split(' ') {
        assert_eq!(assets::hash(name), None, "{name}");
    }
}

#[test]
fn only_files_for_browsers_are_client_assets() {
    let assets = |more: &'static str, is_checked| {
        let files = BTreeMap::from([
            ("index.html", "<script src=/main-A1b2C3d4.js>"),
            ("main-A1b2C3d4.js", "load({7: '3f9a01bc'})"),
            ("7.3f9a01bc.js", ""),
            ("7.3f9a01bc.js.br", ""),
            ("assets/lazy-B7xq2LkD.js", ""),
            ("assets/db-Cm4Zr9Ta.js", "import fs from 'node:fs'"),
            ("chunks/page_Dk3s9QxZ.mjs", ""),
            (more, ""),
        ]);
        let names = files.keys().map(|name| (*name).to_owned()).collect();
        assets::of_release(&names, is_checked, |name| {
            Ok::<_, ()>(files[name].to_owned())
        })
        .unwrap()
        .join(" ")
    };
    assert_eq!(
        assets("a.txt", false),
        "7.3f9a01bc.js 7.3f9a01bc.js.br main-A1b2C3d4.js"
    );
    for name in [
        "assets/Cart-Bbaqgqkx.js",
        "_next/static/x1/_buildManifest.js",
    ] {
        assert!(assets(name, true).contains(name));
    }
    assert!(!assets("js/my-checkout.js", true).contains("checkout"));
    assert_eq!(assets("server/entry.mjs", false), "");
    assert_eq!(
        assets("server/main-A1b2C3d4.js", true),
        "7.3f9a01bc.js 7.3f9a01bc.js.br assets/lazy-B7xq2LkD.js main-A1b2C3d4.js"
    );
}

#[test]
fn a_block_of_headers_that_no_response_could_have_is_refused() {
    let parse = |lines: String| Headers::parse(&format!("/*\n{lines}")).is_ok();
    assert!(parse("a: b\n".repeat(200)) && !parse("a: b\n".repeat(201)));
    assert!(!parse(format!("a: {}", "b".repeat(33 << 10))));
}
