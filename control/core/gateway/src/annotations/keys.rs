//! Recognises the keys that ask for a protection, including misspelt ones.

use euston_api::exposure::restricts_ingress;

use super::{
    ACCESS_LOG, AUTH_HEADERS, AUTH_SIGNIN, AUTH_URL, BASIC_AUTH_SECRET, CLIENT_RATE_LIMIT,
    COMPRESSION, FORCE_TLS, HSTS, NGINX, REQUEST_SIZE_LIMIT, nginx,
};

pub(super) const OWN: &str = "euston.dev/";
/// Euston's protections, each with the key of `[gateway]` that sets it.
const PROTECTIONS: [(&str, &str); 8] = [
    (BASIC_AUTH_SECRET, "password-secret"),
    (AUTH_URL, "auth-url"),
    (AUTH_HEADERS, "auth-headers"),
    (AUTH_SIGNIN, "auth-signin"),
    (CLIENT_RATE_LIMIT, "rate-limit"),
    (REQUEST_SIZE_LIMIT, "request-size"),
    (FORCE_TLS, "https-only"),
    (HSTS, "hsts"),
];
const NGINX_LIMITS: [&str; 4] = [
    "limit-rps",
    "limit-rpm",
    "limit-connections",
    "global-rate-limit",
];
/// Charts copy these to objects of any kind, so they count only on an Ingress.
const NGINX_TRANSPORT: [&str; 3] = ["proxy-body-size", "ssl-redirect", "force-ssl-redirect"];
const NGINX_ACCESS: [&str; 8] = [
    "auth-type",
    "auth-secret",
    "auth-url",
    "auth-response-headers",
    "auth-tls-secret",
    "allowlist-source-range",
    "whitelist-source-range",
    "denylist-source-range",
];

fn is_off(value: &str) -> bool {
    ["", "0", "false", "none", "off"]
        .iter()
        .any(|word| value.trim().eq_ignore_ascii_case(word))
}

fn is_nginx(key: &str, names: &[&str]) -> bool {
    key.strip_prefix(NGINX)
        .is_some_and(|name| names.contains(&name))
}

fn is_own(key: &str) -> bool {
    PROTECTIONS.iter().any(|(own, _)| *own == key)
}

/// Whether the annotation describes a release of `euston deploy`.
pub fn is_of_release(key: &str) -> bool {
    key.strip_prefix(OWN)
        .is_some_and(|name| name.split('-').next() == Some("release"))
}

/// Whether ignoring the annotation would let in clients that it refuses, or let them forge an identity.
pub fn restricts(key: &str, value: &str) -> bool {
    let of_pomerium = key.strip_prefix("ingress.pomerium.io/");
    of_pomerium.is_some_and(|name| {
        (name == "policy" || name.starts_with("allowed_") || name == "allow_any_authenticated_user")
            && !is_off(value)
    }) || restricts_ingress(key, value)
        || [BASIC_AUTH_SECRET, AUTH_URL, AUTH_HEADERS].contains(&key)
}

/// Whether the annotation [`restricts`] or limits clients, or is a misspelling of one that does.
pub fn protects(key: &str, value: &str) -> bool {
    restricts(key, value)
        || (is_own(key) && !([FORCE_TLS, HSTS].contains(&key) && value == "false"))
        || nginx::is_restricting_snippet(key, value)
        || (!is_off(value) && (is_nginx(key, &NGINX_LIMITS) || intended(key).is_some()))
}

/// Whether the annotation is a protection on an Ingress, besides those for which [`protects`] holds.
pub(super) fn protects_ingress(key: &str, value: &str) -> bool {
    (is_nginx(key, &NGINX_TRANSPORT) || is_nginx(key, &["auth-response-headers"])) && !is_off(value)
}

/// Whether the annotation is a protection for this gateway. Other controllers also read theirs from Services.
pub(crate) fn is_for_routes(key: &str, value: &str) -> bool {
    protects(key, value)
        && (key.starts_with(OWN) || key.starts_with(NGINX) || intended(key).is_some())
}

/// Whether an Ingress that a controller derives from an object gets this annotation of it.
pub(crate) fn is_inherited(key: &str, value: &str) -> bool {
    let is_option = |name: &str| name.starts_with("auth-") || name.starts_with("limit-");
    is_own(key)
        || [COMPRESSION, ACCESS_LOG].contains(&key)
        || key.strip_prefix(NGINX).is_some_and(is_option)
        || protects(key, value)
}

/// Whether two texts differ by at most two edits, or by one if `known` is short.
pub(crate) fn is_near(text: &str, known: &str) -> bool {
    let edits_max = if known.len() < 8 { 1 } else { 2 };
    text.len().abs_diff(known.len()) <= edits_max && strsim::osa_distance(text, known) <= edits_max
}

/// The protection that `key` is a misspelling of.
pub(super) fn intended(key: &str) -> Option<String> {
    let nginx_names = || {
        NGINX_ACCESS
            .iter()
            .chain(&NGINX_LIMITS)
            .chain(&NGINX_TRANSPORT)
    };
    if is_own(key)
        || is_of_release(key)
        || nginx_names().any(|name| key.strip_prefix(NGINX) == Some(name))
    {
        return None;
    }
    let folded = key
        .to_ascii_lowercase()
        .replace('_', "-")
        .replace(".k8s.io/", ".kubernetes.io/");
    let Some(slash) = folded.rfind('/') else {
        let own = PROTECTIONS.iter().map(|(own, _)| (*own).to_owned());
        let mut all = own.chain(nginx_names().map(|name| format!("{NGINX}{name}")));
        return all.find(|known| {
            is_near(&folded, known) || known == BASIC_AUTH_SECRET && known[OWN.len()..] == folded
        });
    };
    let (prefix, name) = folded.split_at(slash + 1);
    let has_own_prefix = is_near(prefix, OWN) || prefix.split(['.', '/']).next() == Some("euston");
    if !has_own_prefix && !is_near(prefix, NGINX) {
        return None;
    }
    let of_nginx = nginx_names().filter(|known| is_near(name, known));
    let of_nginx = of_nginx.min_by_key(|known| strsim::osa_distance(name, known));
    let of_nginx = of_nginx.map(|name| format!("{NGINX}{name}"));
    if !has_own_prefix {
        return of_nginx;
    }
    let own = PROTECTIONS
        .iter()
        .find(|(own, in_project)| is_near(name, &own[OWN.len()..]) || is_near(name, in_project));
    let is_about_passwords = name
        .split('-')
        .any(|word| matches!(word, "auth" | "password" | "htpasswd"));
    let own = own
        .map(|(own, _)| *own)
        .or(is_about_passwords.then_some(BASIC_AUTH_SECRET));
    let is_about_sources = name
        .split('-')
        .any(|word| matches!(word, "allowlist" | "whitelist" | "denylist"));
    own.map(str::to_owned)
        .or(of_nginx)
        .or(is_about_sources.then(|| format!("{NGINX}allowlist-source-range")))
}
