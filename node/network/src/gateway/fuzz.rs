//! The fuzz targets for restricted paths and the PROXY protocol; see docs/internals/fuzzing.md.

use super::{Backend, Routes};
use k8s_openapi::api::networking::v1::{
    HTTPIngressPath, HTTPIngressRuleValue, Ingress, IngressRule,
};
use std::sync::LazyLock;

static ROUTES: LazyLock<Routes> = LazyLock::new(|| {
    let routes = Routes::default();
    for (path, kind, auth) in [
        ("/", "Prefix", "none"),
        ("/admin", "Prefix", "basic"),
        ("/admin/open", "Prefix", "none"),
        ("/a/key", "Exact", "basic"),
        ("/staff(/|$)(.*)", "ImplementationSpecific", "basic"),
    ] {
        let mut ingress = Ingress::default();
        ingress.metadata.namespace = Some("shop".into());
        ingress.metadata.name = Some(path.into());
        ingress.metadata.annotations =
            Some([("ingress.kubernetes.io/auth-type".into(), auth.into())].into());
        let paths = vec![HTTPIngressPath {
            path: Some(path.into()),
            path_type: kind.into(),
            ..HTTPIngressPath::default()
        }];
        let http = Some(HTTPIngressRuleValue { paths });
        ingress.spec.get_or_insert_default().rules = Some(vec![IngressRule { host: None, http }]);
        routes.apply(&ingress);
    }
    routes
});

/// What applications do to a path, written independently of the gateway's code.
const STEPS: [fn(&str) -> String; 9] = [
    decode,
    remove_dot_segments,
    str::to_ascii_lowercase,
    |path| path.replace('\\', "/"),
    |path| path.replace("//", "/"),
    |path| path.replace(['\t', '\n', '\r'], ""),
    |path| path.split(['?', '#', '\0']).take(1).collect(),
    |path| Vec::from_iter(path.split('/').filter_map(|one| one.split(';').next())).join("/"),
    |path| match path
        .strip_prefix("//")
        .and_then(|rest| rest.split_once('/'))
    {
        Some((_host, path)) => format!("/{path}"),
        None => path.to_owned(),
    },
];

fn decode(path: &str) -> String {
    let mut parts = path.split('%');
    let mut bytes = Vec::from(parts.next().unwrap_or_default());
    for part in parts {
        match part.get(..2).map(hex::decode) {
            Some(Ok(byte)) => bytes.extend(byte.into_iter().chain(part[2..].bytes())),
            _ => bytes.extend(format!("%{part}").bytes()),
        }
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

fn remove_dot_segments(path: &str) -> String {
    let mut kept = Vec::new();
    for segment in path.split('/').skip(1) {
        match segment {
            "." => {}
            ".." => drop(kept.pop()),
            _ => kept.push(segment),
        }
    }
    format!("/{}", kept.join("/"))
}

/// The first six bytes select an application's steps, and the rest is a path. No step may turn a forwarded path into a
/// restricted one.
///
/// # Panics
/// If one does.
pub fn gateway_paths(data: &[u8]) {
    let Some((steps, path)) = data.split_at_checked(6) else {
        return;
    };
    let sent = format!("/{}", String::from_utf8_lossy(path));
    if ROUTES
        .find("h", &sent)
        .is_some_and(|route| matches!(route.backend, Backend::Restricted(_)))
    {
        return;
    }
    let forwarded = ROUTES.get("h", &sent).resolved;
    let mut read = forwarded.map_or(sent.clone(), |path| {
        String::from_utf8_lossy(&path).into_owned()
    });
    for step in steps {
        let under = |prefix| format!("{read}/").starts_with(prefix);
        let is_restricted =
            under("/staff/") || read == "/a/key" || (under("/admin/") && !under("/admin/open/"));
        assert!(!is_restricted, "{sent:?} is read as {read:?}");
        read = STEPS[usize::from(*step) % STEPS.len()](&read);
    }
}

/// Reads the header of the PROXY protocol.
pub fn proxy_header(data: &[u8]) {
    super::proxy_protocol::parse(data);
}

#[cfg(test)]
mod tests {
    use super::super::proxy_protocol::tests::{BINARY, TEXT};
    use super::*;
    use rand::prelude::*;
    use std::path::Path;

    fn input(seed: u64) -> Vec<u8> {
        let names = [
            "admin",
            "ADMIN",
            "%61dmin",
            "ad%09min",
            "%6%091dmin",
            "open",
            "%6fpen",
            "staff",
            "a",
            "key",
            "x",
            "",
            ".",
            "..",
            "%2e%2E",
            "%252e.",
        ];
        let joints = [
            "/", "/", "/", "/", "/", "\\", "%2f", "%5C", "%252F", ";", ";x/", "%3b", "%3f", "%00",
        ];
        let mut rng = StdRng::seed_from_u64(seed);
        let mut input = rng.random::<[u8; 6]>().to_vec();
        for index in 0..rng.random_range(1..10) {
            let from = if index % 2 == 0 {
                &names[..]
            } else {
                &joints[..]
            };
            input.extend(from.choose(&mut rng).unwrap().bytes());
        }
        input
    }

    #[test]
    fn no_reading_of_a_forwarded_path_is_restricted() {
        (0..30_000).for_each(|seed| gateway_paths(&input(seed)));
    }

    #[test]
    fn the_corpus_finds_nothing() {
        let mut seeds = Vec::from_iter((0..12).map(|seed| ("gateway_paths", input(seed))));
        seeds.extend([TEXT, BINARY].map(|header| ("proxy_header", header.to_vec())));
        let corpus = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../control/fuzz/corpus");
        fuzz_support::replay(
            &corpus,
            &[
                ("gateway_paths", gateway_paths),
                ("proxy_header", proxy_header),
            ],
            &seeds,
        );
    }
}
