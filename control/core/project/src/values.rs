//! Parsers of values. Each error is a message for the user, without the name of the key or flag.

use std::path::PathBuf;
use std::time::Duration;

use euston_api::names;
use euston_api::quantity::Quantity;

/// The label of the database that a script uses unless it names another.
pub const DEFAULT_LABEL: &str = "default";

/// SQL that runs before a rollout.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Sql {
    /// Statements for the default database.
    Statement(String),
    /// A script.
    File {
        /// Its file.
        path: PathBuf,
        /// The label of its database.
        label: String,
    },
}

/// A source of Spin variables, as in `spin up --variable`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Variable {
    /// A name and its value.
    Literal(String, String),
    /// A name and the file that holds its value.
    File(String, PathBuf),
    /// A JSON or TOML file with names and values.
    Table(PathBuf),
}

/// A variable whose value is in an existing Secret.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SecretReference {
    /// An environment variable, or a Spin variable.
    pub name: String,
    /// The Secret's name.
    pub secret: String,
    /// The key in the Secret.
    pub key: String,
}

pub(crate) fn checked(text: &str, check: fn(&str) -> names::Problems) -> Result<String, String> {
    let problem = check(text).into_iter().next();
    problem.map_or(Ok(text.to_owned()), Err)
}

/// The name of a workload.
pub fn name(text: &str) -> Result<String, String> {
    checked(text, names::dns1035_label)
}

/// The name of a namespace.
pub fn namespace(text: &str) -> Result<String, String> {
    checked(text, names::dns1123_label)
}

/// A host name, in lower case.
pub fn domain(text: &str) -> Result<String, String> {
    let host = checked(&text.to_ascii_lowercase(), names::dns1123_subdomain).ok();
    host.filter(|host| host.parse::<std::net::Ipv4Addr>().is_err())
        .ok_or(
            "expected a host name such as shop.example.com, without a scheme, port or wildcard"
                .into(),
        )
}

/// An environment variable.
pub fn env(name: &str, value: &str) -> Result<(String, String), String> {
    Ok((checked(name, names::env_var_name)?, value.to_owned()))
}

/// A Spin variable. `@FILE` stands for that file's content.
pub fn variable(name: &str, value: &str) -> Result<Variable, String> {
    euston_spin::check_variable_name(name).map_err(|error| error.to_string())?;
    Ok(match value.strip_prefix('@') {
        Some(file) => Variable::File(name.to_owned(), path(file)?),
        None => Variable::Literal(name.to_owned(), value.to_owned()),
    })
}

/// `SECRET/KEY`, or `SECRET` if the key is the variable's name.
pub fn secret(name: &str, reference: &str) -> Result<SecretReference, String> {
    let (secret, key) = reference.split_once('/').unwrap_or((reference, name));
    let expected = |_| "expected SECRET or SECRET/KEY; `euston secret set` stores the value";
    Ok(SecretReference {
        name: checked(name, names::env_var_name)?,
        secret: checked(secret, names::dns1123_subdomain).map_err(expected)?,
        key: checked(key, names::config_map_key).map_err(expected)?,
    })
}

/// Returns the claim and the path.
pub fn volume(path: &str, claim: &str) -> Result<(String, String), String> {
    if !path.starts_with('/') {
        return Err("expected \"/PATH\" = \"CLAIM\"".to_owned());
    }
    Ok((checked(claim, names::dns1123_subdomain)?, path.to_owned()))
}

/// A label, and the name of its database.
pub fn database(label: &str, name: &str) -> Result<(String, String), String> {
    Ok((label.to_owned(), checked(name, names::dns1123_subdomain)?))
}

/// Converts a name such as `user_data` as the node does.
pub fn bucket(text: &str) -> Result<String, String> {
    let is_label = !text.is_empty()
        && text
            .bytes()
            .all(|b| b.is_ascii_alphanumeric() || b"-_".contains(&b));
    match checked(text, names::dns1123_subdomain) {
        Err(_) if is_label => Ok(euston_spin::bucket_name(text)),
        name => name,
    }
}

/// As in `spin up`, the first colon ends the file's name, and spaces around the parts do not count.
pub fn sql(text: &str) -> Result<Sql, String> {
    let Some(file) = text.strip_prefix('@') else {
        return Ok(Sql::Statement(text.to_owned()));
    };
    let (path, label) = file.split_once(':').unwrap_or((file, DEFAULT_LABEL));
    match (path.trim(), label.trim()) {
        ("", _) | (_, "") => Err("expected a statement, @FILE or @FILE:LABEL".to_owned()),
        (path, label) => Ok(Sql::File {
            path: path.into(),
            label: label.to_owned(),
        }),
    }
}

/// A positive duration.
pub fn duration(text: &str) -> Result<Duration, String> {
    match euston_api::cron::duration(text).map(u64::try_from) {
        Ok(Ok(nanos @ 1..)) => Ok(Duration::from_nanos(nanos)),
        _ => Err("expected a duration such as 30s or 5m".into()),
    }
}

/// The time without requests after which a workload scales to zero.
pub fn idle(text: &str) -> Result<Duration, String> {
    let idle = duration(text).ok();
    idle.filter(|idle| (2..=3600).contains(&idle.as_secs()))
        .ok_or("expected a duration from 2s to 1h".into())
}

pub(crate) fn request_timeout(text: &str) -> Result<Duration, String> {
    let limit = duration(text).ok();
    limit
        .filter(|limit| limit.subsec_nanos() == 0 && limit.as_secs() <= 86_400)
        .ok_or("expected whole seconds from 1s to 24h".into())
}

/// The lower bound catches `128m`, which means 0.128 bytes.
pub(crate) fn memory(text: &str) -> Result<String, String> {
    match Quantity::parse(text) {
        Ok(bytes) if bytes.value() >= 1 << 16 => Ok(text.to_owned()),
        _ => Err("expected a quantity of at least 64Ki, such as 128Mi".to_owned()),
    }
}

pub(crate) fn cpu(text: &str) -> Result<String, String> {
    match Quantity::parse(text) {
        Ok(cores) if cores.milli() > 0 => Ok(text.to_owned()),
        _ => Err("expected a number of cores, such as 2 or 500m".to_owned()),
    }
}

pub(crate) fn pattern(text: &str) -> Result<String, String> {
    glob::Pattern::new(text).map_err(|error| error.to_string())?;
    nonempty(text)
}

pub(crate) fn nonempty(text: &str) -> Result<String, String> {
    match text.trim() {
        "" => Err("must not be empty".to_owned()),
        _ => Ok(text.to_owned()),
    }
}

pub(crate) fn path(text: &str) -> Result<PathBuf, String> {
    match text {
        "" => Err("expected the name of a file".to_owned()),
        _ => Ok(text.into()),
    }
}
