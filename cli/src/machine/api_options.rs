//! The flags for the audit log, OIDC, admission and API Priority and Fairness. They have kube-apiserver's names and meanings.

use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow, ensure};
use clap::ArgAction;
use euston_apiserver::audit::{AuditLog, Policy, Rotation};
use euston_apiserver::{FlowControl, Oidc, OidcSettings, Options, PodSecurityConfig};
use euston_machine::text_file;

#[derive(Debug, Clone, clap::Args)]
pub(crate) struct ApiArgs {
    /// File to write the audit log to, or `-` for standard output [default: no audit log]
    #[arg(long, value_name = "FILE")]
    audit_log_path: Option<PathBuf>,
    /// audit.k8s.io/v1 Policy that selects the recorded requests [default: the metadata of all but routine requests]
    #[arg(long, value_name = "FILE", requires = "audit_log_path")]
    audit_policy_file: Option<PathBuf>,
    /// Size in MiB at which the audit log is rotated; 0 for never
    #[arg(
        long,
        value_name = "MIB",
        default_value_t = 100,
        requires = "audit_log_path"
    )]
    audit_log_maxsize: u32,
    /// Number of rotated audit logs to keep; 0 for all
    #[arg(
        long,
        value_name = "N",
        default_value_t = 10,
        requires = "audit_log_path"
    )]
    audit_log_maxbackup: usize,
    /// Days to keep rotated audit logs; 0 for no limit
    #[arg(
        long,
        value_name = "DAYS",
        default_value_t = 30,
        requires = "audit_log_path"
    )]
    audit_log_maxage: u32,

    /// HTTPS URL of an OpenID provider whose ID tokens authenticate users
    #[arg(long, value_name = "URL", requires = "oidc_client_id")]
    oidc_issuer_url: Option<String>,
    /// Client ID that ID tokens must have as their audience
    #[arg(long, value_name = "ID", requires = "oidc_issuer_url")]
    oidc_client_id: Option<String>,
    /// PEM file with the CAs to trust for the provider [default: the system's]
    #[arg(long, value_name = "FILE", requires = "oidc_issuer_url")]
    oidc_ca_file: Option<PathBuf>,
    /// Claim with the user name
    #[arg(
        long,
        value_name = "CLAIM",
        default_value = "sub",
        requires = "oidc_issuer_url"
    )]
    oidc_username_claim: String,
    /// Prefix for user names, or `-` for none [default: the issuer URL and `#`; none for the claim `email`]
    #[arg(long, value_name = "PREFIX", requires = "oidc_issuer_url")]
    oidc_username_prefix: Option<String>,
    /// Claim with the user's groups
    #[arg(long, value_name = "CLAIM", requires = "oidc_issuer_url")]
    oidc_groups_claim: Option<String>,
    /// Prefix for group names
    #[arg(long, value_name = "PREFIX", requires = "oidc_groups_claim")]
    oidc_groups_prefix: Option<String>,
    /// Claim that ID tokens must have with this value; may be repeated
    #[arg(long, value_name = "CLAIM=VALUE", value_parser = claim, requires = "oidc_issuer_url")]
    oidc_required_claim: Vec<(String, String)>,
    /// Accepted signature algorithms: RS256, RS384, RS512, PS256, PS384, PS512, ES256, ES384
    #[arg(
        long,
        value_name = "ALG[,ALG]",
        value_delimiter = ',',
        default_value = "RS256",
        requires = "oidc_issuer_url"
    )]
    oidc_signing_algs: Vec<String>,

    /// AdmissionConfiguration with the defaults and exemptions of Pod Security
    #[arg(long, value_name = "FILE")]
    admission_control_config_file: Option<PathBuf>,

    /// Enforce FlowSchemas and PriorityLevelConfigurations. Their levels share the sum of the two following limits
    #[arg(long, value_name = "BOOL", action = ArgAction::Set, num_args = 0..=1, default_value_t = true, default_missing_value = "true")]
    enable_priority_and_fairness: bool,
    /// Limit on reads in flight; 0 for none
    #[arg(long, value_name = "N", default_value_t = FlowControl::default().reads_max)]
    max_requests_inflight: u32,
    /// Limit on writes in flight; 0 for none
    #[arg(long, value_name = "N", default_value_t = FlowControl::default().writes_max)]
    max_mutating_requests_inflight: u32,
}

fn claim(text: &str) -> Result<(String, String), &'static str> {
    match text.split_once('=') {
        Some((claim, value)) if !claim.is_empty() => Ok((claim.to_owned(), value.to_owned())),
        _ => Err("expected CLAIM=VALUE"),
    }
}

fn pod_security(file: &Path) -> Result<PodSecurityConfig, String> {
    let read =
        |file: &Path| text_file::bytes(file, text_file::BYTES_MAX).map_err(|e| e.cause.to_string());
    PodSecurityConfig::parse(&read(file)?, |path| {
        let path = file.parent().unwrap_or(file).join(path);
        read(&path).map_err(|why| format!("cannot read {}: {why}", path.display()))
    })
}

impl ApiArgs {
    /// Reads and validates the files that the flags name, and opens the audit log.
    pub(crate) fn options(&self) -> anyhow::Result<Options> {
        let mut options = Options::default();
        let limits = &mut options.flow_control;
        limits.priority_and_fairness = self.enable_priority_and_fairness;
        limits.reads_max = self.max_requests_inflight;
        limits.writes_max = self.max_mutating_requests_inflight;
        ensure!(
            !limits.priority_and_fairness || limits.reads_max > 0 || limits.writes_max > 0,
            "--max-requests-inflight and --max-mutating-requests-inflight can both be 0 only with --enable-priority-and-fairness=false"
        );
        if let Some(file) = &self.admission_control_config_file {
            let context = || format!("cannot use the admission configuration {}", file.display());
            options.pod_security = pod_security(file)
                .map_err(|why| anyhow!(why))
                .with_context(context)?;
        }
        options.oidc = self.oidc()?;
        options.audit = self.audit_log()?;
        Ok(options)
    }

    /// The same without removing rotated audit logs.
    pub(crate) fn check(&self) -> anyhow::Result<()> {
        let keeping = Self {
            audit_log_maxbackup: 0,
            audit_log_maxage: 0,
            ..self.clone()
        };
        keeping.options().map(drop)
    }

    fn audit_log(&self) -> anyhow::Result<Option<AuditLog>> {
        let Some(path) = &self.audit_log_path else {
            return Ok(None);
        };
        let parse = |text: &[u8]| Policy::parse(text).map_err(|why| anyhow!(why));
        let policy = match &self.audit_policy_file {
            None => parse(Policy::DEFAULT.as_bytes())?,
            Some(file) => {
                let context = || format!("cannot use the audit policy {}", file.display());
                // Its parser reads it as a manifest, in any encoding.
                let bytes = text_file::bytes(file, text_file::BYTES_MAX).map_err(|e| e.cause);
                parse(&bytes.with_context(context)?).with_context(context)?
            }
        };
        let rotation = Rotation {
            size_bytes_max: u64::from(self.audit_log_maxsize) << 20,
            backups_max: self.audit_log_maxbackup,
            age_days_max: self.audit_log_maxage,
        };
        let log = AuditLog::open(path, rotation, policy).map(Some);
        log.with_context(|| format!("cannot open the audit log {}", path.display()))
    }

    fn oidc(&self) -> anyhow::Result<Option<Oidc>> {
        let (Some(issuer_url), Some(client_id)) = (&self.oidc_issuer_url, &self.oidc_client_id)
        else {
            return Ok(None);
        };
        let tls = match &self.oidc_ca_file {
            None => euston_tls::public_config(rustls::RootCertStore::empty())?,
            Some(file) => {
                let context = || format!("cannot use --oidc-ca-file {}", file.display());
                let pem = text_file::read(file).map_err(|e| e.cause);
                euston_tls::client_config(&pem.with_context(context)?, None)
                    .with_context(context)?
            }
        };
        let client = euston_tls::outside_client(tls);
        let settings = OidcSettings {
            issuer_url: issuer_url.clone(),
            client_id: client_id.clone(),
            username_claim: self.oidc_username_claim.clone(),
            username_prefix: self.oidc_username_prefix.clone(),
            groups_claim: self.oidc_groups_claim.clone(),
            groups_prefix: self.oidc_groups_prefix.clone().unwrap_or_default(),
            required_claims: self.oidc_required_claim.clone(),
            signing_algs: self.oidc_signing_algs.clone(),
        };
        let oidc = Oidc::new(settings, client.https_only(true).build()?);
        oidc.map(Some).map_err(|why| anyhow!(why))
    }
}
