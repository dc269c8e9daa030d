use super::*;
use http_body_util::BodyExt;
use std::fs;

const FILES: [(&str, &str); 11] = [
    ("index.html", "home"),
    ("about.html", "about"),
    ("docs/index.html", "docs"),
    ("app.js", "0123456789"),
    ("app.js.br", "brotli"),
    ("app.js.gz", "gzip"),
    ("100% ü.txt", "odd"),
    ("empty", ""),
    (".env", "secret"),
    (".git/config", "secret"),
    (".well-known/security.txt", "contact"),
];

struct Fixture {
    site: Site,
    dir: tempfile::TempDir,
}

impl Fixture {
    fn new(more: &[(&str, &str)], fallback: Option<&str>, has_handler: bool) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().join("site");
        for (name, text) in FILES.iter().chain(more) {
            fs::create_dir_all(root.join(name).parent().unwrap()).unwrap();
            fs::write(root.join(name), text).unwrap();
        }
        fs::write(dir.path().join("outside"), "secret").unwrap();
        std::os::unix::fs::symlink("../outside", root.join("link")).unwrap();
        let index = Arc::new(SiteIndex::read(root, fallback).unwrap());
        let tenant = Tenant::namespace(dir.path().to_string_lossy());
        let site = Site::new(index, tenant, has_handler, Arc::new(()));
        Self { site, dir }
    }

    /// `request` is a method, a path and `NAME:VALUE` pairs. The handler responds with 404.
    async fn send(&self, request: &str) -> (String, HeaderMap) {
        let mut words = request.split(' ');
        let mut request = http::Request::builder().method(words.next().unwrap());
        request = request.uri(words.next().unwrap());
        for (name, value) in words.map(|word| word.split_once(':').unwrap()) {
            request = request.header(name, value);
        }
        let (request, ()) = request.body(()).unwrap().into_parts();
        let response = match self.site.serve(&request).await {
            Served::Response(response) => response,
            Served::Passed(Some(page)) => self.site.fallback(page).await.unwrap(),
            Served::Passed(None) => plain(StatusCode::NOT_FOUND, "handler"),
        };
        let (parts, body) = response.into_parts();
        let body = body.collect().await.unwrap().to_bytes();
        let text = format!(
            "{} {}",
            parts.status.as_u16(),
            String::from_utf8_lossy(&body)
        );
        (text.trim().to_owned(), parts.headers)
    }

    /// Twice, because the second response may come from memory.
    async fn check(&self, cases: &[(&str, &str)]) {
        for (request, expected) in cases.iter().chain(cases) {
            assert_eq!(self.send(request).await.0, *expected, "{request}");
        }
    }

    async fn header(&self, request: &str, name: &str) -> String {
        let headers = self.send(request).await.1;
        let value = headers.get(name).map(|value| value.to_str().unwrap());
        value.unwrap_or("none").to_owned()
    }
}

#[tokio::test]
async fn only_published_files_are_served() {
    let site = Fixture::new(&[("404.html", "missing")], None, false);
    site.check(&[
        ("GET /", "200 home"),
        ("GET /about?a=b", "200 about"),
        ("GET /docs/", "200 docs"),
        ("GET /docs", "307"),
        ("GET /100%25%20%C3%BC.txt", "200 odd"),
        ("GET /empty", "200"),
        ("GET /.well-known/security.txt", "200 contact"),
        ("HEAD /about", "200"),
        ("POST /", "405 the site has only files"),
        ("GET /.env", "404 missing"),
        ("GET /%2eenv range:bytes=1-2", "404 missing"),
        ("GET /.git/config", "404 missing"),
        ("GET /link", "404 missing"),
        ("GET /../outside", "404 missing"),
        ("GET /docs/..%2f..%2foutside", "404 missing"),
        ("GET //docs", "404 missing"),
        ("GET /%ff", "404 missing"),
    ])
    .await;
    for (request, name, expected) in [
        ("GET /docs?a=b", "location", "./docs/?a=b"),
        ("GET /", "content-type", "text/html; charset=utf-8"),
        ("GET /", "cache-control", "no-cache"),
        ("GET /", "last-modified", "none"),
        ("HEAD /about", "content-length", "5"),
        ("GET /app.js", "vary", "accept-encoding"),
        (
            "GET /app.js accept-encoding:gzip",
            "content-encoding",
            "gzip",
        ),
    ] {
        assert_eq!(site.header(request, name).await, expected, "{request}");
    }
}

#[tokio::test]
async fn codings_ranges_and_preconditions_select_the_bytes() {
    let site = Fixture::new(&[], None, false);
    let tag = site.header("GET /app.js", "etag").await;
    site.check(&[
        ("GET /app.js", "200 0123456789"),
        ("GET /app.js accept-encoding:gzip", "200 gzip"),
        ("GET /app.js accept-encoding:gzip;q=0.5,br", "200 brotli"),
        ("GET /app.js accept-encoding:zstd", "200 0123456789"),
        ("GET /app.js accept-encoding:br range:bytes=1-2", "206 ro"),
        ("GET /app.js range:bytes=2-4", "206 234"),
        ("GET /app.js range:bytes=-2", "206 89"),
        ("GET /app.js range:bytes=8-99", "206 89"),
        ("GET /app.js range:bytes=10-", "416"),
        ("GET /app.js range:bytes=0-1,4-5", "200 0123456789"),
        (&format!("GET /app.js if-none-match:{tag}"), "304"),
        ("GET /app.js if-match:\"other\"", "412"),
        (
            &format!("GET /app.js range:bytes=8- if-range:{tag}"),
            "206 89",
        ),
        (
            "GET /app.js range:bytes=8- if-range:\"old\"",
            "200 0123456789",
        ),
    ])
    .await;
    site.check(&[("GET /empty range:bytes=0-", "200")]).await;
}

#[tokio::test]
async fn an_entity_tag_depends_only_on_the_content() {
    let tag = async |text| {
        let site = Fixture::new(&[("a.css", text)], None, false);
        site.header("GET /a.css", "etag").await
    };
    assert_eq!(tag("one").await, tag("one").await);
    assert_ne!(tag("one").await, tag("two").await);
}

#[tokio::test]
async fn the_fallback_replaces_only_missing_pages() {
    let alone = Fixture::new(&[], Some("index.html"), false);
    alone
        .check(&[
            ("GET /orders/7", "200 home"),
            ("GET /users/a.b accept:text/html,*/*", "200 home"),
            ("GET /old.js accept:*/*", "404 the site has no such file"),
        ])
        .await;
    let beside = Fixture::new(&[], Some("index.html"), true);
    beside
        .check(&[
            ("GET /about", "200 about"),
            ("GET /orders/7 accept:text/html", "200 home"),
            ("GET /api/orders/7 accept:*/*", "404 handler"),
            ("POST / accept:text/html", "404 handler"),
        ])
        .await;
    let dir = alone.dir.path().join("site");
    assert!(SiteIndex::read(dir, Some(".env")).is_err());
}

#[tokio::test]
async fn a_large_file_is_streamed_whole_and_in_part() {
    let text = String::from_iter((0..400_000).map(|number| format!("{number:07}")));
    let site = Fixture::new(&[("large", &text)], None, false);
    let part = format!("206 {}", &text[100_000..400_001]);
    site.check(&[
        ("GET /large", &format!("200 {text}")),
        ("GET /large range:bytes=100000-400000", &part),
    ])
    .await;
}

#[tokio::test(start_paused = true)]
async fn one_site_cannot_fill_the_cache_and_an_idle_one_leaves_it() {
    // The paused clock would advance while other tests hold the permits for disk reads.
    if test_support::passed_in_own_process() {
        return;
    }
    let text = "x".repeat(2 << 20);
    let names = Vec::from_iter((0..33).map(|number| format!("{number}.bin")));
    let files = Vec::from_iter(names.iter().map(|name| (name.as_str(), text.as_str())));
    let (greedy, quiet) = (
        Fixture::new(&files, None, false),
        Fixture::new(&[], None, false),
    );
    for name in &names {
        assert_eq!(
            greedy.send(&format!("GET /{name}")).await.0.len(),
            text.len() + 4
        );
    }
    let is_cached =
        |one: &Fixture, name| one.site.index.get(name).unwrap().cache.response().is_some();
    assert!(is_cached(&greedy, "0.bin") && !is_cached(&greedy, "32.bin"));
    quiet.check(&[("GET /about", "200 about")]).await;
    assert!(is_cached(&quiet, "about.html"));
    tokio::time::sleep(std::time::Duration::from_secs(60)).await;
    assert!(!is_cached(&greedy, "0.bin"));
    fs::remove_file(quiet.dir.path().join("site/about.html")).unwrap();
    quiet
        .check(&[("GET /about", "500 cannot read the file")])
        .await;
}

const RULES: [(&str, &str); 3] = [
    (
        "../rules/_redirects",
        "/old /new\n/form /new 308\n/empty /about 403!\n/v1/* /:splat 200\n/* /index.html 200",
    ),
    (
        "../rules/_headers",
        "/*\n X-Frame-Options: DENY\n/v1/*\n Cache-Control: max-age=60",
    ),
    ("_headers", "secret"),
];

#[tokio::test]
async fn rules_redirect_rewrite_and_add_headers() {
    let site = Fixture::new(&RULES, None, false);
    site.check(&[
        ("GET /old", "301"),
        ("POST /old", "405 the site has only files"),
        ("POST /form", "308"),
        ("GET /about", "200 about"),
        ("GET /%65mpty range:bytes=0-1", "403 about"),
        ("GET /orders/7", "200 home"),
        ("GET /_headers", "200 home"),
        ("GET /v1/empty", "403 the site has no such file"),
        ("GET /v1/docs", "200 docs"),
        ("GET /v1/app.js range:bytes=1-2", "206 12"),
        ("GET /v1/../rules/_headers", "404 the site has no such file"),
        (
            &format!("GET {}", "/a".repeat(5000)),
            "414 the path is too long",
        ),
    ])
    .await;
    for (request, name, expected) in [
        ("GET /old?a", "location", "/new?a"),
        ("GET /orders/7", "x-frame-options", "DENY"),
        ("GET /%61bout", "euston-file-suffix", ".html"),
        ("GET /v1/about", "euston-rewritten", "/v1/about /about.html"),
        ("GET /v1/about", "cache-control", "max-age=60"),
        ("GET /about", "cache-control", "no-cache"),
        ("GET /v1/none", "cache-control", "no-store"),
    ] {
        assert_eq!(site.header(request, name).await, expected, "{request}");
    }
    fs::write(
        site.dir.path().join("rules/_headers"),
        "/*\n Basic-Auth: a:b",
    )
    .unwrap();
    assert!(SiteIndex::read(site.dir.path().join("site"), None).is_err());
}

#[tokio::test]
async fn a_rewrite_for_all_paths_leaves_the_api_to_the_handler() {
    let site = Fixture::new(&RULES, None, true);
    site.check(&[
        ("GET /old", "301"),
        ("POST /old", "404 handler"),
        ("GET /api/orders/7", "404 handler"),
        ("GET /orders/7 accept:text/html", "200 home"),
        ("GET /v1/app.js", "200 0123456789"),
    ])
    .await;
    assert_eq!(
        site.header("GET /a accept:text/html", "x-frame-options")
            .await,
        "DENY"
    );
}

#[tokio::test]
async fn assets_of_earlier_releases_are_served_until_they_expire() {
    let files = [
        ("../previous/99999999999/a.js", "kept"),
        ("../previous/99999999999/a.js.gz", "gzip"),
        ("../previous/99999999999/app.js", "replaced"),
        ("../previous/1/b.js", "expired"),
    ];
    Fixture::new(&files, None, false)
        .check(&[
            ("GET /a.js", "200 kept"),
            ("GET /a.js accept-encoding:gzip", "200 gzip"),
            ("GET /app.js", "200 0123456789"),
            ("GET /b.js", "404 the site has no such file"),
        ])
        .await;
}
