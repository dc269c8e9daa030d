//! The fuzz targets of this crate; see docs/internals/fuzzing.md.

use fuzz_support::Target;

use crate::project::manifest::Manifest;
use crate::schedule::CronExpression;
use crate::{AllowedHosts, App, CgiOutput, Router, RuntimeConfig, Variables};

/// All targets of this crate.
pub const TARGETS: &[Target] = &[("cgi_output", cgi_output), ("spin_app", spin_app)];

/// Parses the input as the output of a CGI program.
///
/// # Panics
/// If the body is not what follows an empty line, or the response changes when it is written and parsed again.
pub fn cgi_output(data: &[u8]) {
    let Ok(CgiOutput { response, .. }) = CgiOutput::parse(&data.to_vec().into()) else {
        return;
    };
    let head = data.strip_suffix(&response.body()[..]).expect("a suffix");
    assert!(head.ends_with(b"\n\n") || head.ends_with(b"\n\r\n"));
    let mut written = format!("status:{}\n", response.status().as_u16()).into_bytes();
    for (name, value) in response.headers() {
        written.extend([name.as_str().as_bytes(), b":", value.as_bytes(), b"\n"].concat());
    }
    written.push(b'\n');
    // The added line may exceed the limit of the head.
    if written.len() <= 64 << 10 {
        let again = CgiOutput::parse(&written.into()).expect("a response");
        assert_eq!(again.skipped, None);
        assert_eq!(again.response.status(), response.status());
        assert_eq!(again.response.headers(), response.headers());
    }
}

/// Parses the input as a manifest, a cron expression, a runtime configuration and a locked application.
///
/// # Panics
/// If an accepted application does not round-trip, cannot be routed or has a path that leaves the guest's root.
pub fn spin_app(data: &[u8]) {
    let is_normal = |path: &str| path.split('/').all(|name| !matches!(name, "" | "." | ".."));
    let text = String::from_utf8_lossy(data);
    let _ = Manifest::parse(&text);
    if let Ok(expression) = CronExpression::parse(&text) {
        assert!(expression.next(1 << 30).is_none_or(|next| next > 1 << 30));
    }
    if let Ok(config) = RuntimeConfig::parse_with(&text, &|_, _| true) {
        assert!(is_normal(&config.database_path("orders")[1..]));
    }
    let Ok(app) = App::from_json(data) else {
        return;
    };
    assert_eq!(App::from_json(&app.to_json()).as_ref(), Ok(&app));
    let router = Router::new(&app).expect("routes were validated");
    for path in app.http.iter().filter_map(|trigger| trigger.route.as_ref()) {
        if let Some(found) = router.route(path) {
            assert!(
                found
                    .handler
                    .component()
                    .is_none_or(|id| app.component(id).is_some())
            );
            found.set_headers(&mut http::HeaderMap::new(), path, None);
        }
    }
    let Ok(variables) = Variables::resolve(&app, |_| Some(app.name.clone())) else {
        return;
    };
    for component in &app.components {
        assert!(component.files.iter().all(|file| is_normal(&file.path)));
        variables.of(component).expect("templates were validated");
        if let Ok(hosts) = AllowedHosts::new(component, &variables) {
            assert!(
                !hosts.allows("http", &app.name, 80)
                    || !component.allowed_outbound_hosts.is_empty()
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use proptest::prelude::*;

    use super::*;
    use crate::testing::{MANIFEST, MANIFEST_V1, RUNTIME_CONFIG, locked, seeded};

    fn seeds() -> [String; 4] {
        [&locked().to_string(), MANIFEST, MANIFEST_V1, RUNTIME_CONFIG].map(str::to_owned)
    }

    #[test]
    fn the_corpus_passes() {
        let corpus = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../fuzz/corpus");
        let mut all = Vec::from(seeds().map(|seed| ("spin_app", seed.into_bytes())));
        let output = b"Status: 404 Not Found\r\nContent-Type: text/plain\nLocation: /\n\nbody";
        all.push(("cgi_output", output.to_vec()));
        fuzz_support::replay(&corpus, TARGETS, &all);
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 1000, ..seeded() })]

        #[test]
        fn the_invariants_hold_with_any_string_replaced(
            index: prop::sample::Index,
            text in r"(http://|\{\{|\}\}|token|\.\.|[/:*.aé1\[\]]){0,6}",
        ) {
            for seed in seeds() {
                let mut parts: Vec<&str> = seed.split('"').collect();
                let quoted = 2 * index.index(parts.len() / 2) + 1;
                parts[quoted] = &text;
                spin_app(parts.join("\"").as_bytes());
            }
        }
    }
}
