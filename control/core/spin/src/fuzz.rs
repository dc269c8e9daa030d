//! The fuzz target of this crate; see docs/internals/fuzzing.md.

use fuzz_support::Target;

use crate::project::manifest::Manifest;
use crate::{AllowedHosts, App, Router, RuntimeConfig, Variables};

/// All targets of this crate.
pub const TARGETS: &[Target] = &[("spin_app", spin_app)];

/// Parses the input as a manifest, a runtime configuration and a locked application.
///
/// # Panics
/// If an accepted application does not round-trip, cannot be routed or has a path that leaves the guest's root.
pub fn spin_app(data: &[u8]) {
    let is_normal = |path: &str| path.split('/').all(|name| !matches!(name, "" | "." | ".."));
    let text = String::from_utf8_lossy(data);
    let _ = Manifest::parse(&text);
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
        fuzz_support::replay(
            &corpus,
            TARGETS,
            &seeds().map(|seed| ("spin_app", seed.into_bytes())),
        );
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
