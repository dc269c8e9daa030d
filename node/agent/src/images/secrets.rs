//! A pod's credentials for private registries: its `imagePullSecrets`. If it names none, admission
//! has added its service account's.

use super::PodEvents;
use crate::configs::{ConfigData, ConfigKey, ConfigKind, Configs};
use crate::pod::bound::BoundPod;
use euston_client::EventType;
use euston_images::Keyring;
use std::time::{Duration, Instant};

/// A healthy API server responds in milliseconds.
const READ_TIMEOUT: Duration = Duration::from_secs(5);
/// The keys of the two types of Secrets.
const CONFIG_JSON: &str = ".dockerconfigjson";
const DOCKERCFG: &str = ".dockercfg";

/// The credentials of one pod.
#[derive(Clone, Default)]
pub(crate) struct PullSecrets {
    pub(super) keyring: Keyring,
    /// One message for each problem with the Secrets.
    problems: Vec<String>,
    /// The API server did not answer. Pods of this node keep the images that they had.
    pub(super) unreadable: bool,
}

impl PullSecrets {
    /// A suffix for the message about a failed pull.
    pub(super) fn note(&self) -> String {
        match self.problems.as_slice() {
            [] => String::new(),
            problems => format!(" ({})", problems.join("; ")),
        }
    }

    fn add(&mut self, name: &str, data: Option<&ConfigData>) {
        let read = match data {
            None => Err("does not exist".to_owned()),
            Some(data) => match (data.get(CONFIG_JSON), data.get(DOCKERCFG)) {
                (Some(text), _) => self.keyring.add_config_json(text),
                (None, Some(text)) => self.keyring.add_dockercfg(text),
                (None, None) => Err(format!("has neither {CONFIG_JSON} nor {DOCKERCFG}")),
            }
            .map_err(|why| format!("cannot be read: {why}")),
        };
        if let Err(why) = read {
            self.problems
                .push(format!("the pull secret {name:?} {why}"));
        }
    }
}

/// Reads the Secrets that a pod names for pulling an image. A name without a registry needs none.
pub(crate) async fn of_pod(
    configs: &Configs,
    pod: &BoundPod,
    image: &str,
    since: Instant,
    events: PodEvents<'_>,
) -> PullSecrets {
    let mut secrets = PullSecrets::default();
    let elsewhere = image
        .parse::<euston_images::Reference>()
        .is_ok_and(|image| image.host.is_some());
    if !elsewhere {
        return secrets;
    }
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    let named = pod.spec().image_pull_secrets.as_deref();
    // Helm charts use an empty name for no Secret.
    let named = named.unwrap_or_default().iter();
    for secret in named.filter(|secret| !secret.name.is_empty()) {
        let name = &secret.name;
        let key = ConfigKey::new(ConfigKind::Secret, namespace, name);
        let read = tokio::time::timeout(READ_TIMEOUT, configs.get(&key, since)).await;
        let why = match read {
            Ok(Ok(found)) => {
                secrets.add(name, found.as_deref());
                continue;
            }
            Ok(Err(error)) => error.to_string(),
            Err(_) => format!("no response within {READ_TIMEOUT:?}"),
        };
        secrets.unreadable = true;
        let problem = format!("cannot read {key} from the API server: {why}");
        secrets.problems.push(problem);
    }
    if !secrets.problems.is_empty() {
        let message = format!(
            "Unable to retrieve some image pull secrets; attempting to pull the image may not succeed: {}",
            secrets.problems.join("; ")
        );
        let reason = "FailedToRetrieveImagePullSecret";
        events.record_as(EventType::Warning, reason, message);
    }
    secrets
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;

    #[test]
    fn both_types_of_secrets_are_read_and_the_rest_is_named() {
        let auth = r#"{"ghcr.io": {"username": "u", "password": "p"}}"#;
        let config = format!(r#"{{"auths": {auth}}}"#);
        for (key, text, problem) in [
            (CONFIG_JSON, config.as_str(), None),
            (DOCKERCFG, auth, None),
            (
                CONFIG_JSON,
                "x",
                Some("the pull secret \"s\" cannot be read"),
            ),
            ("password", "x", Some("has neither .dockerconfigjson nor")),
        ] {
            let data = ConfigData::of([(key.to_owned(), Bytes::copy_from_slice(text.as_bytes()))]);
            let mut secrets = PullSecrets::default();
            secrets.add("s", Some(&data));
            let image = "ghcr.io/a/b".parse().unwrap();
            assert_eq!(
                secrets.keyring.find(&image).len(),
                usize::from(problem.is_none())
            );
            assert!(
                secrets.note().contains(problem.unwrap_or_default()),
                "{}",
                secrets.note()
            );
        }
        let mut secrets = PullSecrets::default();
        secrets.add("gone", None);
        assert_eq!(secrets.note(), " (the pull secret \"gone\" does not exist)");
    }
}
