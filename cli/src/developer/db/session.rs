//! What the commands of `euston db` share.

use std::time::Duration;

use anyhow::anyhow;
use euston_client::{Api, errors};
use euston_data::Name;
use euston_kinds::data::Database;

use crate::common::output::Format;

/// For a request to the Kubernetes API, and for a deletion to finish.
pub(super) const TIMEOUT: Duration = Duration::from_secs(60);

/// The namespace that a command addresses.
pub(super) struct Session {
    pub(super) client: kube::Client,
    pub(super) namespace: String,
    /// If a flag or the project named one.
    pub(super) context: Option<String>,
    pub(super) format: Format,
}

/// The flags that make a printed command address the same cluster and namespace from any directory.
pub(super) fn target_flags(namespace: &str, context: Option<&str>) -> String {
    let context = context.map(|name| format!(" --context {}", shell_quoted(name)));
    format!("-n {namespace}{}", context.unwrap_or_default())
}

/// One word of a suggested command.
pub(super) fn shell_quoted(text: &str) -> String {
    format!("'{}'", text.replace('\'', r"'\''"))
}

pub(super) async fn request<T>(work: impl Future<Output = kube::Result<T>>) -> anyhow::Result<T> {
    let result = tokio::time::timeout(TIMEOUT, Box::pin(work)).await;
    let result = result.map_err(|_| anyhow!("no response within {TIMEOUT:?}"))?;
    result.map_err(|error| match errors::status(&error) {
        Some(status) => anyhow!("{}", status.message),
        None => error.into(),
    })
}

impl Session {
    pub(super) fn api(&self) -> Api<Database> {
        Api::namespaced(self.client.clone(), &self.namespace)
    }

    /// A name without a dot is an application's, unless a database has exactly that name.
    pub(super) async fn resolve(&self, text: &str) -> anyhow::Result<Name> {
        let name = Name::new(&self.namespace, text)?;
        let exists = async {
            match self.api().get_opt(text).await {
                // The user may have rights to a database's content alone.
                Err(error) if errors::status(&error).is_some_and(|status| status.code == 403) => {
                    Ok(false)
                }
                found => found.map(|found| found.is_some()),
            }
        };
        if text.contains('.') || request(exists).await? {
            return Ok(name);
        }
        Ok(Name::new(&self.namespace, &format!("{text}.default"))?)
    }
}
