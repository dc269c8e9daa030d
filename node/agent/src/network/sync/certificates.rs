//! The certificates of one Ingress: its Secrets are followed, so that a renewed certificate is in use at once.

use crate::configs::{ConfigKey, ConfigKind, Configs, Watched};
use euston_client::ObjectKey;
use euston_network::Certificates;
use futures::future::select_all;
use k8s_openapi::api::networking::v1::Ingress;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinHandle;
use tokio_util::task::task_tracker::TaskTrackerToken;

/// The retry delay for an unreadable Secret. The API server may not know yet that this node needs
/// it.
const AGAIN: Duration = Duration::from_secs(1);

/// A Secret, and the hosts that it is for.
pub(super) type TlsSecrets = Vec<(String, Vec<String>)>;

/// What an Ingress asks for. An entry without hosts is for all that the rules name.
pub(super) fn wanted(ingress: &Ingress) -> TlsSecrets {
    let Some(spec) = &ingress.spec else {
        return Vec::new();
    };
    let rules = spec.rules.iter().flatten();
    let of_rules: Vec<String> = rules.filter_map(|rule| rule.host.clone()).collect();
    let tls = spec.tls.iter().flatten();
    tls.filter_map(|tls| {
        let secret = tls.secret_name.clone().filter(|name| !name.is_empty())?;
        let hosts = tls.hosts.clone().filter(|hosts| !hosts.is_empty());
        Some((secret, hosts.unwrap_or_else(|| of_rules.clone())))
    })
    .collect()
}

/// The Secrets of an Ingress, being followed.
pub(super) struct SecretWatch {
    pub(super) wanted: TlsSecrets,
    key: ObjectKey,
    task: JoinHandle<()>,
}

impl SecretWatch {
    pub(super) fn begin(
        configs: &Configs,
        key: ObjectKey,
        wanted: TlsSecrets,
        certificates: Arc<Certificates>,
        loading: TaskTrackerToken,
    ) -> Self {
        let secrets = wanted.iter().map(|(secret, hosts)| {
            let secret = ConfigKey::new(ConfigKind::Secret, &key.namespace, secret);
            (configs.watch(&secret), hosts.clone())
        });
        let task = tokio::spawn(keep(
            key.clone(),
            secrets.collect(),
            certificates,
            Some(loading),
        ));
        Self { wanted, key, task }
    }

    /// Stops, and forgets the certificates.
    pub(super) async fn end(mut self, certificates: &Certificates) {
        self.task.abort();
        // Wait for the task, which may be setting certificates. Its cancellation is not an error.
        let _ = (&mut self.task).await;
        certificates.set((&self.key.namespace, &self.key.name), Vec::new());
    }
}

impl Drop for SecretWatch {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Drops `loading` after the first attempt.
async fn keep(
    key: ObjectKey,
    secrets: Vec<(Arc<Watched>, Vec<String>)>,
    certificates: Arc<Certificates>,
    mut loading: Option<TaskTrackerToken>,
) {
    let mut changes: Vec<_> = secrets.iter().map(|(secret, _)| secret.changes()).collect();
    loop {
        let mut found = Vec::new();
        let mut all = true;
        for (secret, hosts) in &secrets {
            match secret.get().await {
                Ok(Some(data)) => found.push((data, hosts)),
                Ok(None) => {
                    tracing::warn!(ingress = %key, secret = %secret.key, "a certificate's Secret does not exist");
                }
                Err(error) => {
                    tracing::warn!(ingress = %key, %error, "cannot fetch a certificate; retrying");
                    all = false;
                }
            }
        }
        let pairs = found.iter().map(|(data, hosts)| {
            let part = |name: &str| data.get(name).map_or(&[] as &[u8], |bytes| &bytes[..]);
            ((*hosts).clone(), part("tls.crt"), part("tls.key"))
        });
        for error in certificates.set((&key.namespace, &key.name), pairs.collect()) {
            tracing::warn!(ingress = %key, %error, "a certificate cannot be used");
        }
        drop((found, loading.take()));
        let next = select_all(changes.iter_mut().map(|changes| Box::pin(changes.next())));
        if all {
            if next.await.0.is_none() {
                return;
            }
        } else {
            // Check again after a change or a timeout.
            let _ = tokio::time::timeout(AGAIN, next).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn an_entry_without_hosts_is_for_those_of_the_rules() {
        let ingress: Ingress = serde_json::from_value(json!({"spec": {
            "rules": [{"host": "a.example"}, {}, {"host": "b.example"}],
            "tls": [{"secretName": "one", "hosts": ["x.example"]}, {"hosts": ["y.example"]}, {"secretName": "two"}],
        }}))
        .unwrap();
        let list = |hosts: &[&str]| hosts.iter().map(|host| (*host).to_owned()).collect();
        let expect: TlsSecrets = vec![
            ("one".to_owned(), list(&["x.example"])),
            ("two".to_owned(), list(&["a.example", "b.example"])),
        ];
        assert_eq!(wanted(&ingress), expect);
    }
}
