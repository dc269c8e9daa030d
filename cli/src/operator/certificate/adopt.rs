//! `euston certificate adopt`

use std::time::Duration;

use anyhow::{Context, bail, ensure};
use euston_client::{Api, errors};
use euston_machine::machine;
use k8s_openapi::api::core::v1::Node;
use kube::Client;
use serde_json::json;

use crate::common::output;
use crate::common::output::Format;

/// A little more than the API server's own limit.
const TIMEOUT: Duration = Duration::from_secs(65);

pub(super) async fn run(client: &Client, node: &str, format: Format) -> anyhow::Result<()> {
    let node = &machine::name(Some(node))?;
    let adopt = async {
        let found = Api::<Node>::all(client.clone()).get_opt(node).await?;
        ensure!(found.is_some(), "it is not registered");
        match euston_join::adopt_node_name(client, node).await {
            Err(error) if errors::is_already_exists(&error) => bail!(
                "it has a credential; if that is another machine's, delete the Secret kube-system/euston-node-{node} first"
            ),
            adopted => Ok(adopted?),
        }
    };
    let adopted = tokio::time::timeout(TIMEOUT, adopt).await;
    adopted
        .unwrap_or_else(|elapsed| Err(elapsed.into()))
        .with_context(|| format!("cannot adopt the node {node}"))?;
    match format {
        Format::Json => output::json(&json!({"adopted": node})),
        Format::Text => output::text(&format!(
            "The node {node} gets a credential with its next renewal.\n"
        )),
    }
}
