//! The credentials of `docker login`: from Docker's `config.json`, or from the credential helper that it names.
//!
//! Follows `client/client.go` of docker/docker-credential-helpers, and `cli/config/credentials/native_store.go` of docker/cli.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, anyhow, bail, ensure};
use euston_images::Keyring;
use euston_machine::text_file;
use serde::Deserialize;
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::process::Command;

use crate::common::output;

/// A helper may ask for the passphrase of a keychain.
const HELPER_TIMEOUT: Duration = Duration::from_secs(60);
/// The name under which Docker stores the credentials of Docker Hub.
const DOCKER_HUB: &str = "https://index.docker.io/v1/";
/// What a helper prints, with a failure status, for a registry without a login.
const NOT_FOUND: &str = "credentials not found in native keychain";
/// The user name of a secret that is an identity token.
const TOKEN_USER: &str = "<token>";

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Config {
    creds_store: Option<String>,
    cred_helpers: Option<BTreeMap<String, String>>,
}

impl Config {
    /// An empty entry in `credHelpers` exempts its registry from `credsStore`.
    fn helper(&self, server: &str) -> Option<&String> {
        let own = self.cred_helpers.as_ref().and_then(|all| all.get(server));
        own.or(self.creds_store.as_ref())
            .filter(|name| !name.is_empty())
    }
}

/// A helper's response. Docker's decoder ignores the case of the names.
#[derive(Deserialize)]
struct Stored {
    #[serde(default, rename = "Username", alias = "username")]
    user: String,
    #[serde(default, rename = "Secret", alias = "secret")]
    secret: String,
}

/// The credentials for a registry. If they cannot be read, there is a warning and the keyring is empty: the image may be public.
pub(super) async fn keyring(host: &str) -> Keyring {
    let dir = std::env::var_os("DOCKER_CONFIG").filter(|dir| !dir.is_empty());
    let dir = dir.map(PathBuf::from);
    let Some(dir) = dir.or_else(|| Some(std::env::home_dir()?.join(".docker"))) else {
        return Keyring::default();
    };
    load(&dir.join("config.json"), host)
        .await
        .unwrap_or_else(|error| {
            let why = output::printable(&output::sentence(&error));
            eprintln!("warning: the credentials of `docker login` are not used: {why}");
            Keyring::default()
        })
}

async fn load(file: &Path, host: &str) -> anyhow::Result<Keyring> {
    let mut keyring = Keyring::default();
    let Some(mut text) = text_file::read_optional(file)?.filter(|text| !text.trim().is_empty())
    else {
        return Ok(keyring);
    };
    // The parser's message may quote a secret.
    let config: Config = serde_json::from_str(&text)
        .map_err(|error| anyhow!("line {} of {} is invalid", error.line(), file.display()))?;
    let server = match host {
        "docker.io" | "index.docker.io" => DOCKER_HUB,
        _ => host,
    };
    if let Some(name) = config.helper(server) {
        ensure!(!name.contains('/'), "{name:?} is not a helper's name");
        let program = format!("docker-credential-{name}");
        let stored = tokio::time::timeout(HELPER_TIMEOUT, get(&program, server)).await;
        let stored = stored.unwrap_or_else(|_| bail!("no response within {HELPER_TIMEOUT:?}"));
        // Docker ignores the file's own entry here. Using it as a fallback helps with tools that write only the file.
        if let Some(Stored { user, secret }) =
            stored.with_context(|| format!("{program} failed"))?
        {
            let auth = match user.as_str() {
                TOKEN_USER => json!({"identitytoken": secret}),
                _ => json!({"username": user, "password": secret}),
            };
            text = json!({"auths": {server: auth}}).to_string();
        }
    }
    let added = keyring.add_config_json(text.as_bytes());
    added.map_err(|why| anyhow!("{}: {why}", file.display()))?;
    Ok(keyring)
}

/// Runs a helper. Its standard error stays the user's, for prompts.
async fn get(program: &str, server: &str) -> anyhow::Result<Option<Stored>> {
    let mut child = Command::new(program)
        .arg("get")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .context("cannot start it from PATH")?;
    if let Some(mut input) = child.stdin.take() {
        // A helper may exit without reading. Its status and output say more than the broken pipe.
        let _ = input.write_all(server.as_bytes()).await;
    }
    let mut response = Vec::new();
    let output = child.stdout.take().context("it has no standard output")?;
    let mut output = output.take(text_file::BYTES_MAX + 1);
    output.read_to_end(&mut response).await?;
    ensure!(output.limit() > 0, "its response is too large");
    let status = child.wait().await?;
    parse(status.success(), &response)
}

fn parse(succeeded: bool, response: &[u8]) -> anyhow::Result<Option<Stored>> {
    if !succeeded {
        let text = String::from_utf8_lossy(response);
        match text.trim() {
            NOT_FOUND => return Ok(None),
            "" => bail!("it exited with an error"),
            why => bail!("{why:.300}"),
        }
    }
    // As in Docker, text after the first value is ignored.
    let mut values = serde_json::Deserializer::from_slice(response).into_iter::<Stored>();
    let stored = values.next().and_then(Result::ok);
    let stored = stored.context("its response is not the expected JSON")?;
    // The helper for `pass` reports a missing login with empty fields.
    Ok(Some(stored).filter(|stored| !stored.secret.is_empty()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_registrys_own_helper_takes_precedence_over_the_store() {
        let config = json!({"credsStore": "desktop", "credHelpers": {"gcr.io": "gcloud", "plain.example": ""}});
        let config: Config = serde_json::from_value(config).unwrap();
        let helpers = ["gcr.io", "eu.gcr.io", "plain.example"].map(|host| config.helper(host));
        let helpers = helpers.map(|name| name.map(String::as_str));
        assert_eq!(helpers, [Some("gcloud"), Some("desktop"), None]);
    }

    #[test]
    fn a_missing_login_is_no_error_and_an_invalid_response_is_not_quoted() {
        let found = r#"{"ServerURL":"r","Username":"u","Secret":"s"} more"#;
        for (succeeded, response, expect) in [
            (true, found, Ok(Some("u:s"))),
            (true, r#"{"username":"u","secret":"s"}"#, Ok(Some("u:s"))),
            (true, r#"{"Username":"","Secret":""}"#, Ok(None)),
            (false, &format!("{NOT_FOUND}\n"), Ok(None)),
            (false, "locked\n", Err("locked")),
            (
                true,
                "hunter2",
                Err("its response is not the expected JSON"),
            ),
        ] {
            let parsed = parse(succeeded, response.as_bytes()).map_err(|e| e.to_string());
            let parsed = parsed.map(|all| all.map(|one| format!("{}:{}", one.user, one.secret)));
            let expect = expect.map(|login| login.map(str::to_owned));
            assert_eq!(parsed, expect.map_err(str::to_owned));
        }
    }
}
