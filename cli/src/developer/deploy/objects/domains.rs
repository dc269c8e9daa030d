//! `--domain`: decides on HTTPS, and checks that each host leads to the workload.

use std::time::{Duration, Instant};

use anyhow::ensure;
use base64::prelude::{BASE64_STANDARD, Engine};
use euston_api::ingress::TLS_ACME;
use euston_release::{Https, tls_secret};
use euston_tls::Certificate;
use serde_json::Value;

use super::probe::{self, Peer};
use super::url;
use crate::common::acme;
use crate::developer::deploy::cluster::Target;
use crate::developer::deploy::cluster::json::{items, text};
use crate::developer::deploy::plan::Plan;

const STATUS_WAIT: Duration = Duration::from_secs(5);
const CERTIFICATE_WAIT: Duration = Duration::from_secs(30);
const POLL: Duration = Duration::from_millis(100);

/// How the Ingress gets its certificate. `existing` is the workload's Ingress, or null.
///
/// # Errors
/// If another Ingress of the namespace serves one of the hosts.
pub(crate) async fn prepare(
    target: &Target,
    plan: &Plan,
    existing: &Value,
) -> anyhow::Result<Https> {
    if plan.domains.is_empty() {
        return Ok(Https::Off);
    }
    for other in target.list("Ingress", "").await? {
        let name = text(&other["metadata"]["name"]);
        for rule in items(&other["spec"]["rules"]) {
            let host = text(&rule["host"]);
            let has_root = items(&rule["http"]["paths"])
                .iter()
                .any(|one| one["path"] == "/");
            ensure!(
                name == plan.name || !has_root || !plan.domains.iter().any(|one| one == host),
                "the Ingress {name} already serves the domain {host}"
            );
        }
    }
    let had_acme = existing["metadata"]["annotations"][TLS_ACME] == "true";
    let secret = target.get("Secret", &tls_secret(&plan.name)).await?;
    let is_own = !secret.is_null() && secret["metadata"]["labels"]["euston.dev/acme"].is_null();
    let has_acme = acme::is_configured(&target.client).await?;
    Ok(if has_acme.unwrap_or(had_acme) && !is_own {
        Https::Acme
    } else if secret.is_null() {
        Https::Off
    } else {
        Https::Secret
    })
}

#[derive(Default)]
pub(crate) struct Domains {
    pub(crate) urls: Vec<String>,
    /// The first of them that works from this machine.
    pub(crate) verified: Option<String>,
}

/// `uid` is that of the workload's Service.
///
/// # Errors
/// If the gateway routes a host to another Service.
pub(crate) async fn verify(
    target: &Target,
    plan: &Plan,
    uid: &str,
    warnings: &mut Vec<String>,
) -> anyhow::Result<Domains> {
    if plan.domains.is_empty() {
        return Ok(Domains::default());
    }
    let ingress = with_status(target, &plan.name).await?;
    let urls = url::of_ingress(&ingress);
    let gateways = items(&ingress["status"]["loadBalancer"]["ingress"]).iter();
    let gateways = Vec::from_iter(gateways.map(|gateway| text(&gateway["ip"])));
    let (http, https) = url::gateway_ports(&ingress);
    let mut reachable = Vec::new();
    match (gateways.first(), http) {
        (None, _) => warnings.push(format!("no node serves the Ingress {}", plan.name)),
        (_, None) => warnings.push("domains cannot be verified without an HTTP port".to_owned()),
        (Some(gateway), Some(port)) => {
            let address = format!("{}:{port}", url::bracketed(gateway));
            for (host, url) in plan.domains.iter().zip(&urls) {
                let at_gateway = probe::until(Peer::Match, &address, host, uid).await;
                ensure!(
                    at_gateway != Peer::OtherService,
                    "{} is running, but an older Ingress serves the domain {host}",
                    plan.name
                );
                match probe::once(&format!("{host}:{port}"), host, uid).await {
                    Peer::Match => reachable.push(url.clone()),
                    // The gateway may be too old to know the probe.
                    Peer::OtherProgram if at_gateway == Peer::OtherProgram => {
                        warnings.push(format!("cannot verify that {host} leads to {}", plan.name));
                    }
                    _ => warnings.push(format!(
                        "{host} does not lead to the cluster from this machine; point its DNS record to {}",
                        gateways.join(", ")
                    )),
                }
            }
        }
    }
    if https.is_some() {
        // An order can succeed only for a host that resolves.
        let is_ordered = ingress["metadata"]["annotations"][TLS_ACME] == "true";
        let waits = is_ordered && !reachable.is_empty();
        if let Some(warning) = certificate(target, plan, &ingress, waits).await? {
            warnings.push(warning);
            reachable.clear();
        }
    }
    let verified = reachable.into_iter().next();
    Ok(Domains { urls, verified })
}

/// The Ingress, once its status lists the gateways with a port for each protocol, or after a short wait.
async fn with_status(target: &Target, name: &str) -> anyhow::Result<Value> {
    let started = Instant::now();
    loop {
        let ingress = target.get("Ingress", name).await?;
        let ports = items(&ingress["status"]["loadBalancer"]["ingress"][0]["ports"]);
        if ports.len() == 1 + items(&ingress["spec"]["tls"]).len()
            || started.elapsed() > STATUS_WAIT
        {
            return Ok(ingress);
        }
        tokio::time::sleep(POLL).await;
    }
}

/// A warning unless there is a certificate for all hosts.
async fn certificate(
    target: &Target,
    plan: &Plan,
    ingress: &Value,
    waits: bool,
) -> anyhow::Result<Option<String>> {
    let (started, name) = (Instant::now(), tls_secret(&plan.name));
    loop {
        if covers(&target.get("Secret", &name).await?, &plan.domains) {
            return Ok(None);
        }
        let events = target.events(ingress).await.unwrap_or_default();
        let failures = events
            .iter()
            .filter(|one| one["reason"] == "CertificateFailed");
        if let Some(event) = failures.max_by_key(|one| text(&one["lastTimestamp"])) {
            return Ok(Some(text(&event["message"]).to_owned()));
        }
        if !waits || started.elapsed() > CERTIFICATE_WAIT {
            let hosts = plan.domains.join(", ");
            return Ok(Some(format!(
                "the Secret {name} has no certificate for {hosts} yet, so browsers will reject HTTPS"
            )));
        }
        tokio::time::sleep(POLL * 5).await;
    }
}

fn covers(secret: &Value, hosts: &[String]) -> bool {
    let pem = BASE64_STANDARD.decode(text(&secret["data"]["tls.crt"]));
    let certificate = Certificate::parse(&String::from_utf8_lossy(&pem.unwrap_or_default()));
    let names = certificate.and_then(|one| one.names()).unwrap_or_default();
    hosts.iter().all(|host| {
        let wildcard = host
            .split_once('.')
            .map(|(_, parent)| format!("*.{parent}"));
        names.contains(host) || wildcard.is_some_and(|name| names.contains(&name))
    })
}
