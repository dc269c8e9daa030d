//! `euston secret`: sets, lists and deletes the keys of Secrets. It never prints a value.

mod value;

use std::path::PathBuf;

use anyhow::{bail, ensure};
use base64::prelude::{BASE64_STANDARD, Engine};
use clap::{Args, Subcommand};
use euston_api::labels::RESTART_ON_CONFIG_CHANGE;
use euston_api::names;
use euston_builder::project::NAME_LABEL;
use euston_gateway::annotations::BASIC_AUTH_SECRET;
use jiff::Timestamp;
use serde_json::{Value, json};

use crate::common::global::Global;
use crate::common::output::{self, Format};
use crate::developer::app::{self, App, Scope, Session, age, bounded, references};
use crate::developer::deploy::cluster::json::{items, text};

#[derive(Args, Debug)]
pub(crate) struct SecretArgs {
    #[command(flatten)]
    scope: Scope,
    #[command(subcommand)]
    command: SecretCommand,
}

#[derive(Subcommand, Debug)]
enum SecretCommand {
    /// Set a key of a Secret from standard input or a file, and create the Secret if needed
    #[command(override_usage = "euston secret set [OPTIONS] [SECRET] <KEY>")]
    Set {
        #[command(flatten)]
        key: Key,
        /// Read the value from this file
        #[arg(long, value_name = "FILE")]
        from_file: Option<PathBuf>,
        /// Store the bytes unchanged, with their line ends and encoding
        #[arg(long)]
        raw: bool,
    },
    /// List the Secrets of a namespace, their keys and the applications that use them
    List,
    /// Delete a key of a Secret, and the Secret with its last key
    #[command(override_usage = "euston secret delete [OPTIONS] [SECRET] <KEY>")]
    Delete {
        #[command(flatten)]
        key: Key,
        /// Delete it even if an application needs it
        #[arg(long)]
        force: bool,
    },
}

/// One list instead of two arguments, because clap would print a third one, which is probably the value.
#[derive(Args, Debug)]
struct Key {
    /// The Secret, which defaults to the project's name, and the key
    #[arg(value_name = "[SECRET] KEY", required = true)]
    words: Vec<String>,
}

/// The Secret, if it is given, and the key. An error quotes no word.
fn split(words: &[String]) -> anyhow::Result<(Option<&str>, &str)> {
    const HINT: &str = "a value is read from standard input or --from-file, never from arguments";
    let (secret, key) = match words {
        [key] => (None, key),
        [secret, key] => (Some(secret.as_str()), key),
        _ => bail!("expected [SECRET] KEY; {HINT}"),
    };
    ensure!(
        secret.is_none_or(|name| names::dns1123_subdomain(name).is_empty()),
        "a Secret's name has lower-case letters, digits, - and .; {HINT}"
    );
    ensure!(
        names::config_map_key(key).is_empty(),
        "a key has letters, digits, -, _ and .; {HINT}"
    );
    Ok((secret, key))
}

/// Runs the command.
///
/// # Errors
/// If the value cannot be read, or the cluster rejects a request.
pub(crate) async fn run(args: &SecretArgs, global: &Global) -> anyhow::Result<()> {
    let is_destructive = !matches!(args.command, SecretCommand::List);
    let session = &Session::open(args.scope.access().destructive(is_destructive), global).await?;
    match &args.command {
        SecretCommand::List => bounded(list(session)).await,
        SecretCommand::Set {
            key,
            from_file,
            raw,
        } => {
            let (secret, key) = split(&key.words)?;
            let secret = session.name(secret, "SECRET")?;
            let value = value::read(key, from_file.as_deref(), *raw)?;
            bounded(set(session, secret, key, &value)).await
        }
        SecretCommand::Delete { key, force } => {
            let (secret, key) = split(&key.words)?;
            let secret = session.name(secret, "SECRET")?;
            bounded(delete(session, secret, key, *force)).await
        }
    }
}

fn keys(secret: &Value) -> Vec<&str> {
    let data = secret["data"].as_object().into_iter();
    data.flat_map(|data| data.keys())
        .map(String::as_str)
        .collect()
}

/// `euston deploy` names these after their content, and rollbacks depend on that.
fn is_generated(secret: &Value) -> bool {
    secret["metadata"]["labels"][NAME_LABEL].is_string()
}

fn ensure_editable(secret: &Value) -> anyhow::Result<()> {
    ensure!(
        !is_generated(secret),
        "`euston deploy` generated the Secret {}; deploy with another value instead",
        text(&secret["metadata"]["name"])
    );
    Ok(())
}

/// The applications that read the key, or with `None` any key. `only_required` leaves out optional references.
fn users<'a>(
    apps: &'a [App],
    secret: &str,
    key: Option<&str>,
    only_required: bool,
) -> Vec<&'a App> {
    let uses_it = |app: &&App| {
        references(app.template()).iter().any(|one| {
            (one.kind, one.name) == ("Secret", secret)
                && (key.is_none() || one.key.is_none() || one.key == key)
                && !(only_required && one.is_optional)
        })
    };
    apps.iter().filter(uses_it).collect()
}

fn ids(apps: &[&App]) -> Vec<String> {
    apps.iter().map(|app| app.id()).collect()
}

async fn set(session: &Session, secret: &str, key: &str, value: &[u8]) -> anyhow::Result<()> {
    let (target, value) = (&session.target, json!(BASE64_STANDARD.encode(value)));
    let apps = app::all(target).await?;
    let mut is_changed = true;
    let change = |object: &mut Value| {
        ensure_editable(object)?;
        if object.is_null() {
            *object = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": secret}});
        }
        is_changed = object["data"][key] != value;
        object["data"][key] = value.clone();
        Ok(())
    };
    target.upsert("Secret", secret, change).await?;
    let users = users(&apps, secret, Some(key), false);
    if session.format == Format::Json {
        return output::json(&json!({
            "name": secret, "namespace": target.namespace, "key": key, "changed": is_changed, "usedBy": ids(&users),
        }));
    }
    let location = &session.location;
    output::text(&format!("Set {key} of secret/{secret} in {location}\n"))?;
    let ingresses = target.list_optional("Ingress").await?;
    let protected = ingresses
        .iter()
        .filter(|one| one["metadata"]["annotations"][BASIC_AUTH_SECRET] == secret);
    let rules = protected.flat_map(|one| items(&one["spec"]["rules"]));
    let domains = Vec::from_iter(rules.filter_map(|rule| rule["host"].as_str()));
    if !domains.is_empty() && ["username", "password", "auth"].contains(&key) {
        eprintln!("The login of {} uses the new value", domains.join(", "));
    } else if users.is_empty() && key.contains('.') {
        eprintln!(
            "No application uses it yet. Add \"/PATH/{key}\" = \"{secret}\" to [secret-files] in euston.toml, and deploy"
        );
    } else if users.is_empty() {
        eprintln!(
            "No application uses it yet. Add {key} = \"{secret}\" to [secrets] in euston.toml, and deploy"
        );
    }
    for app in users.iter().filter(|_| is_changed) {
        let effect = match app.annotation(RESTART_ON_CONFIG_CHANGE) {
            Some("true") if app.has_unfinished_release() => {
                "restarts with the new value; if its latest release does not start, it returns to the one that serves"
            }
            Some("true") => "restarts with the new value",
            _ if app.is_worker() => "restarts after its application",
            _ => "keeps the old value in its variables until its pods are replaced",
        };
        eprintln!("{} {effect}", app.id());
    }
    Ok(())
}

async fn list(session: &Session) -> anyhow::Result<()> {
    let target = &session.target;
    let (mut secrets, apps) = tokio::try_join!(target.list("Secret", ""), app::all(target))?;
    secrets.retain(|secret| !is_generated(secret));
    let (mut rows, mut objects, now) = (Vec::new(), Vec::new(), Timestamp::now());
    for secret in &secrets {
        let (name, keys) = (text(&secret["metadata"]["name"]), keys(secret));
        let created = text(&secret["metadata"]["creationTimestamp"]);
        let users = ids(&users(&apps, name, None, false));
        rows.push(vec![
            name.to_owned(),
            keys.join(","),
            users.join(","),
            age(created, now),
        ]);
        objects.push(json!({"name": name, "keys": keys, "usedBy": users, "created": created}));
    }
    match session.format {
        Format::Json => output::json(&objects),
        Format::Text if rows.is_empty() => {
            eprintln!("No Secrets in {}", session.location);
            Ok(())
        }
        Format::Text => output::text(&output::table(&["NAME", "KEYS", "USED BY", "AGE"], &rows)),
    }
}

async fn delete(session: &Session, secret: &str, key: &str, force: bool) -> anyhow::Result<()> {
    let (target, location) = (&session.target, &session.location);
    let object = target.get("Secret", secret).await?;
    ensure!(
        !object.is_null(),
        "there is no Secret {secret} in {location}"
    );
    ensure_editable(&object)?;
    let keys = keys(&object);
    ensure!(
        keys.contains(&key),
        "the Secret {secret} has no key {key}, only {keys:?}"
    );
    let is_last = keys.len() == 1;
    let apps = app::all(target).await?;
    let users = ids(&users(&apps, secret, Some(key), true)).join(", ");
    ensure!(
        force || users.is_empty(),
        "{key} of secret/{secret} is used by {users}, whose new pods may not start without it; \
         deploy without it first, or pass --force"
    );
    if is_last {
        target.delete_unchanged("Secret", &object).await?;
    } else {
        let remove = |object: &mut Value| {
            object["data"].as_object_mut().map(|data| data.remove(key));
            Ok(())
        };
        target.update("Secret", secret, remove).await?;
    }
    match session.format {
        Format::Json => output::json(&json!({
            "name": secret, "namespace": target.namespace, "key": key, "secretDeleted": is_last,
        })),
        Format::Text if is_last => output::text(&format!(
            "Deleted secret/{secret} with its last key {key} in {location}\n"
        )),
        Format::Text => output::text(&format!("Deleted {key} of secret/{secret} in {location}\n")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_among_the_arguments_is_rejected_and_not_quoted() {
        let words = |line: &str| Vec::from_iter(line.split(' ').map(str::to_owned));
        assert_eq!(split(&words("KEY")).unwrap(), (None, "KEY"));
        assert_eq!(split(&words("db KEY")).unwrap(), (Some("db"), "KEY"));
        for line in [
            "KEY=hunter2",
            "KEY hunter2",
            "db KEY hunter2",
            "db KEY=hunter2",
        ] {
            let error = split(&words(line)).unwrap_err().to_string();
            assert!(!error.contains("hunter2"), "{error}");
        }
    }
}
