//! Recognises values that look like credentials, which belong neither in `euston.toml` nor in a message.

use serde_json::json;

use crate::handler::shell_word;

/// Parts of the name of a variable or an option.
const NAMES: &[&str] = &[
    "secret",
    "password",
    "passwd",
    "pass",
    "pwd",
    "passphrase",
    "token",
    "key",
    "apikey",
    "credential",
    "credentials",
    "salt",
    "dsn",
    "auth",
];
/// A name with this last part describes a credential, and has none.
const DESCRIPTIONS: &[&str] = &[
    "file",
    "path",
    "dir",
    "ttl",
    "length",
    "size",
    "url",
    "name",
    "header",
    "type",
    "mode",
    "timeout",
    "expiry",
    "expiration",
    "lifetime",
    "minutes",
    "seconds",
    "hours",
    "days",
    "rounds",
    "prefix",
    "algorithm",
    "enabled",
    "provider",
    "backend",
    "method",
    "host",
    "port",
];
const PREFIXES: &[&str] = &[
    "sk_live_",
    "sk_test_",
    "sk-",
    "ghp_",
    "github_pat_",
    "glpat-",
    "xoxb-",
    "AKIA",
    "eyJ",
    "-----BEGIN",
];
const HIDDEN: &str = "...";

/// `name` is that of a variable or an option, or empty.
pub(crate) fn is_credential(name: &str, value: &str) -> bool {
    let name = name.to_lowercase();
    let parts = Vec::from_iter(name.split(['_', '-', '.']));
    let is_secret = |part: &&str| {
        NAMES.contains(part) || part.ends_with("password") || part.ends_with("secret")
    };
    let is_named = parts.iter().any(is_secret)
        && !parts.last().is_some_and(|last| DESCRIPTIONS.contains(last));
    let is_switch =
        ["", "true", "false", "0", "1", "yes", "no", "on", "off"].contains(&&*value.to_lowercase());
    // As in `postgres://user:password@host`, and in `user:password@tcp(host)`.
    let user = value
        .rsplit_once('@')
        .map(|(user, _)| user.rsplit("://").next().unwrap_or(user));
    is_named && !is_switch
        || user.is_some_and(|user| user.contains(':'))
        || ["password=", "token=", "secret="]
            .iter()
            .any(|key| value.to_lowercase().contains(key))
        || PREFIXES.iter().any(|prefix| value.starts_with(prefix))
        || is_secret_webhook(&name, value)
}

/// The path or the query of such a URL authorizes its caller.
fn is_secret_webhook(name: &str, value: &str) -> bool {
    let rest = value
        .split_once("://")
        .and_then(|(_, rest)| rest.split_once('/'));
    let is_random = |part: &str| {
        part.len() >= 16 && part.contains(|c: char| c.is_ascii_digit() || c.is_ascii_uppercase())
    };
    (name.contains("hook") || value.contains("hook") || value.contains("api.telegram.org/bot"))
        && rest.is_some_and(|(_, path)| path.split(['/', '?', '&', '=']).any(is_random))
}

/// The words of a command, with a placeholder for each credential.
pub(crate) fn hidden(words: &[String]) -> Vec<String> {
    let previous = [""].into_iter().chain(words.iter().map(String::as_str));
    let hide = |(previous, word): (&str, &String)| {
        let option =
            if previous.starts_with('-') && !previous.contains('=') && !word.starts_with('-') {
                previous
            } else {
                ""
            };
        match word
            .split_once('=')
            .filter(|(name, _)| !name.contains([':', '/', ' ']))
        {
            Some((name, value)) if !value.starts_with('$') && is_credential(name, value) => {
                format!("{name}={HIDDEN}")
            }
            Some(_) => word.clone(),
            None if !word.starts_with('$') && is_credential(option, word) => HIDDEN.to_owned(),
            None => word.clone(),
        }
    };
    previous.zip(words).map(hide).collect()
}

/// A command for a message, as a list in TOML.
pub(crate) fn list(words: &[String]) -> String {
    printable(&json!(hidden(words)).to_string())
}

/// A command for a message, as a line of a shell.
pub(crate) fn line(words: &[String]) -> String {
    let is_plain = |word: &str| !word.is_empty() && !word.contains([' ', '\'', '"']);
    let quote = |word: &String| {
        if is_plain(word) {
            word.clone()
        } else {
            shell_word(word)
        }
    };
    printable(&Vec::from_iter(hidden(words).iter().map(quote)).join(" "))
}

fn printable(text: &str) -> String {
    text.replace(char::is_control, " ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_credential_is_recognised_by_its_name_or_its_form() {
        for (name, value, expected) in [
            ("SECRET_KEY", "a", true),
            ("PGPASSWORD", "1234", true),
            ("DATABASE_URL", "postgres://a:b@c/d", true),
            ("DATABASE", "host=a password=b", true),
            ("STRIPE", "sk_live_a", true),
            ("DATABASE_URL", "postgres://a@c:5432/d", false),
            (
                "ALERTS",
                "https://hooks.example.com/services/T0/B0/abcdefgh12345678",
                true,
            ),
            (
                "WEBHOOK_URL",
                "https://example.com/api/1/abcdefgh-ABCDEFGH",
                true,
            ),
            (
                "WEBHOOK_URL",
                "https://example.com/payment-notifications",
                false,
            ),
            ("DB_PASSWORD", "", false),
            ("PASSWORD_FILE", "/run/a", false),
            ("TOKEN_TTL", "60", false),
            ("USE_AUTH", "true", false),
            ("KEYBOARD", "de", false),
        ] {
            assert_eq!(is_credential(name, value), expected, "{name}={value}");
        }
    }
}
