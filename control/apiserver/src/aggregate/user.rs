//! Passes the requesting user to aggregated API servers in headers. Follows
//! <https://kubernetes.io/docs/tasks/extend-kubernetes/configure-aggregation-layer/#original-request-username-and-group>.

use std::fmt::Write as _;

use euston_access::User;
use http::{HeaderMap, HeaderName, HeaderValue};

/// The prefix of all user headers.
const REMOTE: &str = "x-remote-";
const USER: &str = "x-remote-user";
const UID: &str = "x-remote-uid";
const GROUP: &str = "x-remote-group";
const EXTRA: &str = "x-remote-extra-";

/// Each header with the configuration key under which aggregated API servers look up its name.
pub const USER_HEADERS: [(&str, &str); 4] = [
    ("requestheader-username-headers", "X-Remote-User"),
    ("requestheader-uid-headers", "X-Remote-Uid"),
    ("requestheader-group-headers", "X-Remote-Group"),
    ("requestheader-extra-headers-prefix", "X-Remote-Extra-"),
];

/// Sets the user headers, replacing any that the client sent.
///
/// # Errors
/// Fails if the user's attributes are not valid in headers.
pub fn show_user(headers: &mut HeaderMap, user: &User) -> Result<(), http::Error> {
    let said: Vec<HeaderName> = headers
        .keys()
        .filter(|name| name.as_str().starts_with(REMOTE))
        .cloned()
        .collect();
    for name in said {
        headers.remove(name);
    }
    let extra = user.extra.iter().flat_map(|(key, values)| {
        let name = format!("{EXTRA}{}", escaped(key));
        values.iter().map(move |value| (name.clone(), value))
    });
    let groups = user.groups.iter().map(|group| (GROUP.to_owned(), group));
    let names = [(USER, &user.name), (UID, &user.uid)];
    let names = names.into_iter().filter(|(_, text)| !text.is_empty());
    let names = names.map(|(name, text)| (name.to_owned(), text));
    for (name, value) in names.chain(groups).chain(extra) {
        // Use `from_bytes`, because user names may contain non-ASCII characters.
        let value = HeaderValue::from_bytes(value.as_bytes())?;
        headers.append(HeaderName::try_from(name)?, value);
    }
    Ok(())
}

/// Percent-encodes the characters of a key that are not allowed in a header name.
fn escaped(key: &str) -> String {
    let mut escaped = String::with_capacity(key.len());
    for byte in key.to_ascii_lowercase().bytes() {
        if byte.is_ascii_alphanumeric() || b"!#$&'*+-.^_`|~".contains(&byte) {
            escaped.push(char::from(byte));
        } else {
            // Writing to a String cannot fail.
            let _ = write!(escaped, "%{byte:02X}");
        }
    }
    escaped
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_asks_is_said_by_this_server_alone() {
        let mut headers = HeaderMap::new();
        for (name, value) in [
            ("x-remote-user", "root"),
            ("x-remote-extra-a", "b"),
            ("accept", "*/*"),
        ] {
            headers.insert(name, HeaderValue::from_static(value));
        }
        let mut user = User::known("Zoë", ["team".to_owned()]);
        let key = "authentication.kubernetes.io/pod-name".to_owned();
        user.extra.insert(key, vec!["web".to_owned()]);
        show_user(&mut headers, &user).unwrap();
        let mut said: Vec<String> = headers
            .iter()
            .map(|(name, value)| format!("{name}: {}", String::from_utf8_lossy(value.as_bytes())))
            .collect();
        said.sort();
        assert_eq!(
            said,
            [
                "accept: */*",
                "x-remote-extra-authentication.kubernetes.io%2fpod-name: web",
                "x-remote-group: system:authenticated",
                "x-remote-group: team",
                "x-remote-user: Zoë",
            ]
        );
        user.groups.push("a\nb".to_owned());
        assert!(show_user(&mut headers, &user).is_err());
    }
}
