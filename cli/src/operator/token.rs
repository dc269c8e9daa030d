//! `euston token`

use std::time::Duration;

use euston_join::Role;
use euston_join::tokens::{self, NewToken, TokenInfo};
use euston_tls::Fingerprint;
use jiff::Timestamp;
use serde_json::json;

use crate::common::destination::{self, Access};
use crate::common::global::Global;
use crate::common::output::Format;
use crate::common::parse::duration;
use crate::common::{cluster, output};

/// What a token lets its holder do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum TokenRole {
    /// Join as a node
    Agent,
    /// Join as a server, with full access to the cluster
    Server,
}

#[derive(clap::Subcommand, Debug, Clone)]
pub(crate) enum TokenCommand {
    /// Create a join token and print it. It cannot be shown again
    Create {
        /// Role of the machines that join with it
        #[arg(long, value_enum, default_value_t = TokenRole::Agent)]
        role: TokenRole,
        /// Time until it expires, as in 1h or 7d [default: no expiry]
        #[arg(long, value_name = "DURATION", value_parser = duration)]
        ttl: Option<Duration>,
        /// Description, shown by `euston token list`
        #[arg(long, default_value = "")]
        description: String,
    },
    /// List tokens, without their secrets
    List,
    /// Delete a join token. Nodes that have already joined are not affected
    Delete {
        /// Token ID, as shown by `euston token list`
        id: String,
    },
}

/// Runs a token command against the cluster that is found.
///
/// # Errors
/// When there is no cluster, or it refuses.
pub(crate) async fn run(command: TokenCommand, global: &Global) -> anyhow::Result<()> {
    let access = Access::cluster().destructive(matches!(command, TokenCommand::Delete { .. }));
    let (client, url) = destination::connect(global, access).await?;
    match command {
        TokenCommand::Create {
            role,
            ttl,
            description,
        } => {
            let ca = cluster::ca_of_servers(&client, &url).await?;
            let new = NewToken {
                role: match role {
                    TokenRole::Agent => Role::Agent,
                    TokenRole::Server => Role::Server,
                },
                ttl,
                description,
                created_by: "euston token create".to_owned(),
            };
            let ca = Fingerprint::of_ca(&ca)?;
            let token = tokens::create(&client, &new, ca, Timestamp::now()).await?;
            match global.output {
                Format::Json => output::json(&json!({
                    "id": token.id.as_str(),
                    "role": token.role.as_str(),
                    "token": token.to_string(),
                })),
                Format::Text => output::text(&format!("{token}\n")),
            }
        }
        TokenCommand::List => {
            let found = tokens::list(&client).await?;
            match global.output {
                Format::Json => output::json(&found.iter().map(as_json).collect::<Vec<_>>()),
                Format::Text => output::text(&table(&found)),
            }
        }
        TokenCommand::Delete { id } => {
            let id = id.parse().map_err(anyhow::Error::msg)?;
            tokens::delete(&client, &id).await?;
            match global.output {
                Format::Json => output::json(&json!({"deleted": id.as_str()})),
                Format::Text => output::text(&format!("token {id} deleted\n")),
            }
        }
    }
}

fn as_json(token: &TokenInfo) -> serde_json::Value {
    json!({
        "id": token.id.as_str(),
        "role": token.role.as_str(),
        "description": token.description,
        "createdBy": token.created_by,
        "created": token.created.map(|at| at.to_string()),
        "expires": token.expires.map(|at| at.to_string()),
    })
}

fn table(tokens: &[TokenInfo]) -> String {
    let now = Timestamp::now();
    let rows: Vec<Vec<String>> = tokens
        .iter()
        .map(|token| {
            let expires = match token.expires {
                None => "never".to_owned(),
                Some(_) if token.is_expired(now) => "expired".to_owned(),
                Some(at) => at.strftime("%Y-%m-%d %H:%M:%SZ").to_string(),
            };
            vec![
                token.id.to_string(),
                token.role.to_string(),
                expires,
                token.description.clone(),
            ]
        })
        .collect();
    output::table(&["ID", "ROLE", "EXPIRES", "DESCRIPTION"], &rows)
}
