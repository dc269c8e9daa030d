//! `euston version`

use std::time::Duration;

use serde_json::json;

use crate::common::destination::{self, Access};
use crate::common::global::Global;
use crate::common::output;
use crate::common::output::Format;

/// The Kubernetes API that this program serves and speaks.
const KUBERNETES: &str = "v1.37.0";
/// Set by `build.rs` for release builds, or by the packager.
const COMMIT: Option<&str> = option_env!("EUSTON_COMMIT");
/// For the cluster's response.
const PATIENCE: Duration = Duration::from_secs(3);

#[derive(clap::Args, Debug, Clone)]
pub(crate) struct VersionArgs {
    /// Print only the client version
    #[arg(long)]
    pub(crate) client: bool,
}

/// Prints the versions of program and cluster; a cluster that cannot be asked is not an error.
///
/// # Errors
/// When stdout is closed.
pub(crate) async fn run(args: &VersionArgs, global: &Global) -> anyhow::Result<()> {
    let client = env!("CARGO_PKG_VERSION");
    let server = if args.client {
        None
    } else {
        Some(ask(global).await)
    };
    match global.output {
        Format::Json => output::json(&json!({
            "client": {"version": client, "kubernetes": KUBERNETES, "commit": COMMIT},
            "server": match &server {
                Some(Ok((url, version))) => json!({"url": url, "version": version}),
                Some(Err(e)) => json!({"error": e}),
                None => json!(null),
            },
        })),
        Format::Text => {
            let mut text = format!("Client: euston {client} (Kubernetes {KUBERNETES})\n");
            text.extend(COMMIT.map(|commit| format!("Commit: {commit}\n")));
            match server {
                Some(Ok((url, version))) => text.push_str(&format!("Server: {version} at {url}\n")),
                Some(Err(e)) => text.push_str(&format!("Server: unknown: {e}\n")),
                None => {}
            }
            output::text(&text)
        }
    }
}

async fn ask(global: &Global) -> Result<(String, String), String> {
    let ask = async {
        let (client, url) = destination::connect(global, Access::cluster()).await?;
        let version = client.apiserver_version().await?;
        anyhow::Ok((url, version.git_version))
    };
    match tokio::time::timeout(PATIENCE, ask).await {
        Ok(Ok(answer)) => Ok(answer),
        Ok(Err(e)) => Err(output::sentence(&e)),
        Err(_) => Err(format!("it did not respond within {PATIENCE:?}")),
    }
}
