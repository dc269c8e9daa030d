//! Validation of projected volumes.

use std::collections::BTreeSet;

use euston_access::csr;
use euston_api::field::{ErrorList, Path};
use euston_api::selector;
use k8s_openapi::api::core::v1::{
    ClusterTrustBundleProjection, PodCertificateProjection, ProjectedVolumeSource, VolumeProjection,
};

use super::volumes::{validate_downward_file, validate_file_path, validate_items, validate_mode};
use super::{one_of, text};

const TOKEN_SECONDS_MIN: i64 = 600;
const TOKEN_SECONDS_MAX: i64 = 1 << 32;
/// The lifetime of a pod certificate ranges from one hour to 91 days.
const CERTIFICATE_SECONDS_MIN: i32 = 3_600;
const CERTIFICATE_SECONDS_MAX: i32 = 7_862_400;
const KEY_TYPES: [&str; 6] = [
    "ECDSAP256",
    "ECDSAP384",
    "ECDSAP521",
    "ED25519",
    "RSA3072",
    "RSA4096",
];

pub(super) fn validate_projected(
    projected: &ProjectedVolumeSource,
    path: &Path,
    errors: &mut ErrorList,
) {
    validate_mode(projected.default_mode, &path.child("defaultMode"), errors);
    let mut seen = BTreeSet::new();
    for (index, source) in projected.sources.iter().flatten().enumerate() {
        let here = path.child("sources").index(index);
        let set = [
            source.secret.is_some(),
            source.config_map.is_some(),
            source.downward_api.is_some(),
            source.service_account_token.is_some(),
            source.cluster_trust_bundle.is_some(),
            source.pod_certificate.is_some(),
        ];
        if set.into_iter().filter(|set| *set).count() > 1 {
            let rule = "may not specify more than 1 volume type per source";
            errors.forbidden(here.clone(), rule);
        }
        validate_projection(source, &here, errors);
        for (file, of) in projected_paths(source) {
            if !file.is_empty() && !seen.insert(file) {
                errors.invalid(path.clone(), of, "conflicting duplicate paths");
            }
        }
    }
}

/// The file paths of a source, each with the name to report if two sources conflict.
fn projected_paths(source: &VolumeProjection) -> Vec<(&str, &str)> {
    let mut paths = Vec::new();
    if let Some(secret) = &source.secret {
        let items = secret.items.iter().flatten();
        paths.extend(items.map(|item| (item.path.as_str(), secret.name.as_str())));
    }
    if let Some(map) = &source.config_map {
        let items = map.items.iter().flatten();
        paths.extend(items.map(|item| (item.path.as_str(), map.name.as_str())));
    }
    if let Some(downward) = &source.downward_api {
        let items = downward.items.iter().flatten();
        paths.extend(items.map(|item| (item.path.as_str(), item.path.as_str())));
    }
    if let Some(bundle) = &source.cluster_trust_bundle {
        paths.push((bundle.path.as_str(), bundle.path.as_str()));
    }
    if let Some(certificate) = &source.pod_certificate {
        let files = [
            &certificate.credential_bundle_path,
            &certificate.key_path,
            &certificate.certificate_chain_path,
        ];
        let files = files.into_iter().filter_map(text);
        paths.extend(files.map(|file| (file, file)));
    }
    paths
}

fn validate_projection(source: &VolumeProjection, path: &Path, errors: &mut ErrorList) {
    if let Some(secret) = &source.secret {
        let path = path.child("secret");
        if secret.name.is_empty() {
            errors.required(path.child("name"), "");
        }
        validate_items(secret.items.as_deref(), &path.child("items"), errors);
    }
    if let Some(map) = &source.config_map {
        let path = path.child("configMap");
        if map.name.is_empty() {
            errors.required(path.child("name"), "");
        }
        validate_items(map.items.as_deref(), &path.child("items"), errors);
    }
    if let Some(downward) = &source.downward_api {
        let path = path.child("downwardAPI");
        for (index, file) in downward.items.iter().flatten().enumerate() {
            validate_downward_file(file, &path.child("items").index(index), errors);
        }
    }
    if let Some(token) = &source.service_account_token {
        let path = path.child("serviceAccountToken");
        match token.expiration_seconds {
            Some(seconds) if seconds < TOKEN_SECONDS_MIN => errors.invalid(
                path.child("expirationSeconds"),
                seconds,
                "may not specify a duration less than 10 minutes",
            ),
            Some(seconds) if seconds > TOKEN_SECONDS_MAX => errors.invalid(
                path.child("expirationSeconds"),
                seconds,
                "may not specify a duration larger than 2^32 seconds",
            ),
            _ => {}
        }
        validate_file_path(&token.path, &path.child("path"), errors);
    }
    if let Some(bundle) = &source.cluster_trust_bundle {
        validate_trust_bundle(bundle, &path.child("clusterTrustBundle"), errors);
    }
    if let Some(certificate) = &source.pod_certificate {
        validate_certificate(certificate, &path.child("podCertificate"), errors);
    }
}

/// Validates a trust bundle projection, which names either one bundle or a signer.
fn validate_trust_bundle(
    bundle: &ClusterTrustBundleProjection,
    path: &Path,
    errors: &mut ErrorList,
) {
    match (&bundle.name, &bundle.signer_name) {
        (Some(_), Some(_)) => {
            let rule = "only one of name and signerName may be used";
            errors.invalid(path.clone(), bundle, rule);
        }
        (Some(name), None) => {
            if name.is_empty() {
                errors.required(path.child("name"), "must be a valid object name");
            }
            if bundle.label_selector.is_some() {
                let rule = "labelSelector must be unset if name is specified";
                errors.invalid(path.child("labelSelector"), &bundle.label_selector, rule);
            }
        }
        (None, Some(signer)) => {
            validate_signer(signer, &path.child("signerName"), errors);
            if let Some(wanted) = &bundle.label_selector {
                selector::validate(wanted, &path.child("labelSelector"), errors);
            }
        }
        (None, None) => {
            let rule = "either name or signerName must be specified";
            errors.required(path.clone(), rule);
        }
    }
    validate_file_path(&bundle.path, &path.child("path"), errors);
}

/// A key and a certificate of the pod's own (KEP-4317).
fn validate_certificate(
    certificate: &PodCertificateProjection,
    path: &Path,
    errors: &mut ErrorList,
) {
    validate_signer(&certificate.signer_name, &path.child("signerName"), errors);
    one_of(
        Some(&certificate.key_type),
        &KEY_TYPES,
        path.child("keyType"),
        errors,
    );
    if let Some(seconds) = certificate.max_expiration_seconds
        && !(CERTIFICATE_SECONDS_MIN..=CERTIFICATE_SECONDS_MAX).contains(&seconds)
    {
        let rule = format!(
            "must be between {CERTIFICATE_SECONDS_MIN} and {CERTIFICATE_SECONDS_MAX}, inclusive"
        );
        errors.invalid(path.child("maxExpirationSeconds"), seconds, rule);
    }
    let mut files = 0;
    for (field, file) in [
        ("credentialBundlePath", &certificate.credential_bundle_path),
        ("keyPath", &certificate.key_path),
        ("certificateChainPath", &certificate.certificate_chain_path),
    ] {
        if let Some(file) = text(file) {
            files += 1;
            validate_file_path(file, &path.child(field), errors);
        }
    }
    if files == 0 {
        let rule =
            "specify at least one of credentialBundlePath, keyPath, and certificateChainPath";
        errors.required(path.clone(), rule);
    }
}

fn validate_signer(name: &str, path: &Path, errors: &mut ErrorList) {
    if name.is_empty() {
        errors.required(path.clone(), "must be a valid signer name");
    } else if !csr::is_signer_name(name) {
        let rule =
            "must be a fully qualified domain and path of the form 'example.com/signer-name'";
        errors.invalid(path.clone(), name, rule);
    }
}
