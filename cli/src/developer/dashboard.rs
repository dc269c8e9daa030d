//! `euston dashboard`. See docs/guides/dashboard.md.

use std::io::Write;
use std::process::Stdio;

use anyhow::Context;
use euston_api::names;
use euston_dashboard::{Cluster, Dashboard, Delete, Deploy};
use serde_json::json;
use tempfile::NamedTempFile;

use crate::common::cluster::Connection;
use crate::common::destination::{self, Access, FirstEdition};
use crate::common::global::Global;
use crate::common::output;
use crate::common::output::Format;
use crate::common::signals::Signals;
use crate::developer::{app, deploy};

#[derive(clap::Args, Debug, Clone)]
pub(crate) struct DashboardArgs {
    /// Print the URL without opening a browser
    #[arg(long)]
    no_open: bool,
    /// Port on 127.0.0.1 [default: a free port]
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..))]
    port: Option<u16>,
}

/// Serves the dashboard until a signal arrives.
///
/// # Errors
/// If there is no cluster configuration, or the port is not available.
pub(crate) async fn run(args: DashboardArgs, global: &Global) -> anyhow::Result<()> {
    let mut signals = Signals::new()?;
    let access = Access::namespaced(None, FirstEdition::Kubeconfig);
    let (client, server) = destination::connect(global, access).await?;
    let delete = deleter(client.clone(), server.clone());
    let cluster = Cluster {
        deploy: deployer(client.clone(), server.clone()),
        client,
        server: server.clone(),
    };
    let port = args.port.unwrap_or(0);
    let dashboard = Dashboard::bind(port, cluster).await;
    let dashboard = dashboard.with_context(|| format!("cannot listen on 127.0.0.1:{port}"))?;
    let dashboard = dashboard.with_delete(delete);
    let url = dashboard.url();
    output::text(&match global.output {
        Format::Json => format!("{}\n", json!({"url": url, "server": server})),
        Format::Text => format!("{url}\n"),
    })?;
    eprintln!(
        "Dashboard of {server}. The URL acts with your rights, so keep it private. Ctrl-C stops it."
    );
    let _redirect = (!args.no_open).then(|| open(url).inspect_err(|error| warn_not_opened(error)));
    tokio::select! {
        result = dashboard.serve() => result.context("the dashboard failed"),
        () = signals.next() => Ok(()),
    }
}

fn deployer(client: kube::Client, server: String) -> Deploy {
    Box::new(move |upload| {
        let deployed = deploy::upload::run(client.clone(), server.clone(), upload);
        Box::pin(async {
            Box::pin(deployed)
                .await
                .map_err(|error| output::sentence(&error))
        })
    })
}

fn deleter(client: kube::Client, server: String) -> Delete {
    Box::new(move |namespace, name| {
        let connection = Connection::new(client.clone(), server.clone());
        Box::pin(async move {
            if !names::dns1123_label(&namespace).is_empty() {
                return Err(format!("invalid namespace {namespace:?}"));
            }
            let target = deploy::Target::new(connection, Some(&namespace));
            match Box::pin(app::delete_application(&target, &name)).await {
                Ok(report) => Ok(json!(report)),
                Err(error) => Err(output::sentence(&error)),
            }
        })
    })
}

/// Opens a private file that redirects to `url`. As an argument, the token would be visible to every user of the machine.
fn open(url: &str) -> std::io::Result<NamedTempFile> {
    let mut file = NamedTempFile::with_suffix(".html")?;
    write!(
        file,
        r#"<!doctype html><meta http-equiv="refresh" content="0;url={url}">"#
    )?;
    let default = if cfg!(target_os = "macos") {
        "open"
    } else {
        "xdg-open"
    };
    let program = std::env::var_os("BROWSER").filter(|program| !program.is_empty());
    let mut child = tokio::process::Command::new(program.unwrap_or_else(|| default.into()))
        .arg(file.path())
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        // Ctrl-C must not end the browser.
        .process_group(0)
        .spawn()?;
    tokio::spawn(async move {
        match child.wait().await {
            Ok(status) if status.success() => {}
            Ok(status) => warn_not_opened(&status),
            Err(error) => warn_not_opened(&error),
        }
    });
    Ok(file)
}

fn warn_not_opened(cause: &dyn std::fmt::Display) {
    eprintln!("warning: cannot start a browser ({cause}); open the URL yourself");
}
