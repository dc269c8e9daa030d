//! The proxy variables of the environment, and the proxy for the API server.

use anyhow::Context;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::Uri;
use http::uri::Authority;
use hyper_util::client::proxy::matcher::Matcher;
use kube::config::Kubeconfig;

/// Rewrites `NO_PROXY` into the form that kube, hyper and reqwest all read alike.
///
/// # Safety
/// No other thread may exist.
#[allow(unsafe_code)]
pub(crate) unsafe fn normalize_environment() {
    for name in ["NO_PROXY", "no_proxy"] {
        if let Ok(list) = std::env::var(name) {
            // SAFETY: the caller guarantees that no other thread reads the environment.
            unsafe { std::env::set_var(name, normalize(&list)) };
        }
    }
}

/// kube rejects empty entries. hyper ignores ports and `*.`, and does not apply `*` to addresses.
fn normalize(list: &str) -> String {
    let entries = list.split([',', ' ']).filter(|entry| !entry.is_empty());
    let entries = entries.map(|entry| match entry.parse::<Authority>() {
        _ if entry == "*" => "*,0.0.0.0/0,::/0".to_owned(),
        Ok(authority) => authority.host().trim_matches(['*', '[', ']']).to_owned(),
        Err(_) => entry.to_owned(),
    });
    entries
        .filter(|entry| !entry.is_empty())
        .collect::<Vec<_>>()
        .join(",")
}

/// The configured proxy, or the environment's. kube's own choice compares `NO_PROXY` with the proxy's host instead of
/// the server's.
pub(crate) fn choose(configured: Option<&str>, server: &Uri) -> anyhow::Result<Option<Uri>> {
    match configured {
        Some(url) => Ok(Some(url.parse()?)),
        None => proxy(&Matcher::from_env(), server),
    }
}

/// The `proxy-url` of the current context's cluster.
pub(crate) fn configured(kubeconfig: &Kubeconfig) -> Option<String> {
    let current = kubeconfig.current_context.as_ref()?;
    let context = kubeconfig.contexts.iter().find(|c| c.name == *current)?;
    let name = &context.context.as_ref()?.cluster;
    let cluster = kubeconfig.clusters.iter().find(|c| c.name == *name)?;
    cluster
        .cluster
        .as_ref()?
        .proxy_url
        .clone()
        .filter(|url| !url.is_empty())
}

/// The proxy for `server`, with its credentials. As with kubectl, loopback is never proxied.
fn proxy(proxies: &Matcher, server: &Uri) -> anyhow::Result<Option<Uri>> {
    let loopback = server.host().is_some_and(euston_tls::is_loopback);
    let Some(proxy) = proxies.intercept(server).filter(|_| !loopback) else {
        return Ok(None);
    };
    let mut url = reqwest::Url::parse(&proxy.uri().to_string())?;
    // kube takes the credentials from the URL.
    if let Some(encoded) = proxy
        .basic_auth()
        .and_then(|value| value.as_bytes().strip_prefix(b"Basic "))
    {
        let pair = String::from_utf8(STANDARD.decode(encoded)?)?.replace('%', "%25");
        let (user, password) = pair.split_once(':').unwrap_or((&pair, ""));
        let set = url
            .set_username(user)
            .and_then(|()| url.set_password(Some(password)));
        set.ok().context("the proxy's URL has no host")?;
    }
    Ok(Some(url.as_str().parse()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_usual_forms_of_no_proxy_exclude_their_hosts() {
        for (list, server) in [
            (",a.example,", "https://a.example"),
            ("b.example a.example", "https://a.example"),
            ("*.example", "https://a.example"),
            ("a.example:6443", "https://a.example:6443"),
            ("10.0.0.0/8", "https://10.1.2.3"),
            ("*", "https://10.1.2.3"),
            ("fd00::1", "https://[fd00::1]"),
            ("[fd00::1]:6443", "https://[fd00::1]:6443"),
        ] {
            let normal = normalize(list);
            assert!(!normal.split(',').any(str::is_empty), "{normal}");
            let proxies = Matcher::builder().all("http://proxy").no(normal).build();
            assert!(
                proxies.intercept(&server.parse().unwrap()).is_none(),
                "{list}"
            );
            assert_eq!(
                proxies
                    .intercept(&"https://other".parse().unwrap())
                    .is_none(),
                list == "*"
            );
        }
    }

    #[test]
    fn the_proxy_is_chosen_by_the_servers_host() {
        let proxies = Matcher::builder()
            .https("http://user:p%40ss%25@proxy.internal:3128")
            .no(".internal,10.0.0.0/8")
            .build();
        let through = Some("http://user:p%40ss%25@proxy.internal:3128/");
        for (server, expect) in [
            ("https://api.example.com:6443", through),
            ("https://api.internal:6443", None),
            ("https://10.1.2.3:6443", None),
            ("https://127.0.0.2:6443", None),
            ("https://[::1]:6443", None),
            ("https://localhost:6443", None),
        ] {
            let chosen = proxy(&proxies, &server.parse().unwrap()).unwrap();
            assert_eq!(
                chosen.map(|url| url.to_string()).as_deref(),
                expect,
                "{server}"
            );
        }
    }
}
