//! The health endpoints `/livez`, `/readyz` and `/healthz`, with a summary or a result per check.
//! Follows <https://kubernetes.io/docs/reference/using-api/health-checks/>.

use axum::response::Response;
use http::StatusCode;

use super::codec::respond;
use super::request::Query;

/// The paths that run all checks.
pub const PATHS: [&str; 3] = ["/healthz", "/livez", "/readyz"];

/// The result of one health check.
pub struct Check {
    /// Kubernetes' name for the check, so that existing `exclude` parameters work.
    pub name: &'static str,
    /// The error, or `None` if the check passed.
    pub trouble: Option<String>,
}

/// Splits `path` into the health endpoint and the name of a single check, if it has one.
pub fn asked(path: &str) -> Option<(&str, Option<&str>)> {
    let path = path.trim_end_matches('/');
    PATHS.iter().find_map(|all| {
        let rest = path.strip_prefix(all)?;
        match rest.strip_prefix('/') {
            None => rest.is_empty().then_some((*all, None)),
            Some(one) => Some((*all, Some(one))),
        }
    })
}

/// The response for `path`, or `None` for an unknown check.
pub fn answer(path: &str, query: &Query, checks: &[Check]) -> Option<Response> {
    let (all, one) = asked(path)?;
    let (well, text) = match one {
        None => report(
            all.trim_start_matches('/'),
            checks,
            &query.all("exclude").collect::<Vec<_>>(),
            query.flag_given("verbose").is_some(),
        ),
        Some(name) => {
            let check = checks.iter().find(|check| check.name == name)?;
            match &check.trouble {
                None => (true, "ok".to_owned()),
                Some(why) => (false, format!("internal server error: {why}\n")),
            }
        }
    };
    let status = if well {
        StatusCode::OK
    } else {
        StatusCode::INTERNAL_SERVER_ERROR
    };
    Some(respond::typed(status, "text/plain; charset=utf-8", text))
}

/// Whether all checks that are not excluded passed, and the response text: `ok`, or one line per
/// check on failure or if `verbose`.
fn report(what: &str, checks: &[Check], excluded: &[&str], verbose: bool) -> (bool, String) {
    let mut text = String::new();
    let mut well = true;
    for Check { name, trouble } in checks {
        text.push_str(&match trouble {
            _ if excluded.contains(name) => format!("[+]{name} excluded: ok\n"),
            None => format!("[+]{name} ok\n"),
            Some(why) => {
                well = false;
                format!("[-]{name} failed: {why}\n")
            }
        });
    }
    let unknown = excluded.iter().filter(|name| {
        let known = |check: &Check| check.name == **name;
        !checks.iter().any(known)
    });
    let unknown: Vec<String> = unknown.map(|name| format!("{name:?}")).collect();
    if !unknown.is_empty() {
        let names = unknown.join(", ");
        text.push_str(&format!(
            "warn: some health checks cannot be excluded: no matches for {names}\n"
        ));
    }
    match (well, verbose) {
        (true, false) => return (true, "ok".to_owned()),
        (true, true) => text.push_str(&format!("{what} check passed\n")),
        (false, _) => text.push_str(&format!("{what} check failed\n")),
    }
    (well, text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn health_is_told_in_one_word_or_check_by_check() {
        let check = |ill: &str, excluded: &[&str], verbose: bool, expect: (bool, &str)| {
            let checks = ["ping", "etcd"].map(|name| Check {
                name,
                trouble: (name == ill).then(|| "no leader".to_owned()),
            });
            let (well, text) = report("readyz", &checks, excluded, verbose);
            assert_eq!((well, text.as_str()), expect, "{ill} {excluded:?}");
        };
        check("", &[], false, (true, "ok"));
        let all = "[+]ping ok\n[+]etcd ok\nreadyz check passed\n";
        check("", &[], true, (true, all));
        let ill = "[+]ping ok\n[-]etcd failed: no leader\nreadyz check failed\n";
        check("etcd", &[], false, (false, ill));
        check("etcd", &["etcd"], false, (true, "ok"));
        let odd = "[+]ping ok\n[+]etcd excluded: ok\nwarn: some health checks cannot be excluded: no matches for \"x\"\nreadyz check passed\n";
        check("etcd", &["etcd", "x"], true, (true, odd));
    }

    #[test]
    fn each_check_has_a_path_of_its_own() {
        for (path, expect) in [
            ("/readyz", Some(("/readyz", None))),
            ("/livez/", Some(("/livez", None))),
            ("/livez/etcd", Some(("/livez", Some("etcd")))),
            ("/healthz/a/b", Some(("/healthz", Some("a/b")))),
            ("/healthzy", None),
            ("/version", None),
        ] {
            assert_eq!(asked(path), expect, "{path}");
        }
    }
}
