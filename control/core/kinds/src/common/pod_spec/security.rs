//! Validation of security contexts. A sandbox has no users, groups or capabilities, so most of
//! these fields have no effect, but invalid values are rejected as in Kubernetes.

use std::collections::BTreeSet;

use euston_api::field::{ErrorList, Path};
use k8s_openapi::api::core::v1::{AppArmorProfile, PodSpec, SeccompProfile, SecurityContext};

use super::{none_or_one_of, one_of, text};

const SYSCTL_BYTES_MAX: usize = 253;
/// As Kubernetes shows it.
const SYSCTL_REGEX: &str =
    r"^([a-z0-9]([-_a-z0-9]*[a-z0-9])?[\./])*[a-z0-9]([-_a-z0-9]*[a-z0-9])?$";

/// True for the name of a kernel parameter, with dots or slashes between its parts.
fn is_sysctl(name: &str) -> bool {
    let end = |b: Option<&u8>| b.is_some_and(|b| b.is_ascii_lowercase() || b.is_ascii_digit());
    let inner = |b: &u8| end(Some(b)) || matches!(b, b'-' | b'_');
    name.len() <= SYSCTL_BYTES_MAX
        && name
            .split(['.', '/'])
            .map(str::as_bytes)
            .all(|part| end(part.first()) && end(part.last()) && part.iter().all(inner))
}

/// The host namespace field, such as `hostNetwork`, through which this sysctl would affect the
/// node.
fn shared_with_host(sysctl: &str, spec: &PodSpec) -> Option<&'static str> {
    const OF_IPC: [&str; 4] = ["kernel.sem", "kernel.shm", "kernel.msg", "fs.mqueue."];
    let name = sysctl.replace('/', ".");
    if name.starts_with("net.") {
        return (spec.host_network == Some(true)).then_some("hostNetwork");
    }
    let of_ipc = OF_IPC.iter().any(|start| name.starts_with(start));
    (of_ipc && spec.host_ipc == Some(true)).then_some("hostIPC")
}

pub(super) fn validate_pod(spec: &PodSpec, path: &Path, errors: &mut ErrorList) {
    if spec.share_process_namespace == Some(true) && spec.host_pid == Some(true) {
        errors.invalid(
            path.child("securityContext").child("shareProcessNamespace"),
            true,
            "ShareProcessNamespace and HostPID cannot both be enabled",
        );
    }
    let Some(context) = &spec.security_context else {
        return;
    };
    let path = path.child("securityContext");
    let ids = [
        ("fsGroup", context.fs_group),
        ("runAsUser", context.run_as_user),
        ("runAsGroup", context.run_as_group),
    ];
    for (field, id) in ids {
        validate_id(id, &path.child(field), errors);
    }
    for (index, group) in context.supplemental_groups.iter().flatten().enumerate() {
        validate_id(
            Some(*group),
            &path.child("supplementalGroups").index(index),
            errors,
        );
    }
    none_or_one_of(
        context.fs_group_change_policy.as_deref(),
        &["OnRootMismatch", "Always"],
        path.child("fsGroupChangePolicy"),
        errors,
    );
    none_or_one_of(
        context.supplemental_groups_policy.as_deref(),
        &["Merge", "Strict"],
        path.child("supplementalGroupsPolicy"),
        errors,
    );
    let mut seen = BTreeSet::new();
    for (index, sysctl) in context.sysctls.iter().flatten().enumerate() {
        let path = path.child("sysctls").index(index).child("name");
        let name = sysctl.name.as_str();
        if name.is_empty() {
            errors.required(path.clone(), "");
        } else if !is_sysctl(name) {
            let rule = format!(
                "must have at most {SYSCTL_BYTES_MAX} characters and match regex {SYSCTL_REGEX}"
            );
            errors.invalid(path.clone(), name, rule);
        } else if !seen.insert(name) {
            errors.duplicate(path.clone(), name);
        }
        if let Some(host) = shared_with_host(name, spec) {
            errors.invalid(
                path,
                name,
                format!("may not be specified when '{host}' is true"),
            );
        }
    }
    if let Some(profile) = &context.seccomp_profile {
        validate_seccomp(profile, &path.child("seccompProfile"), errors);
    }
    if let Some(profile) = &context.app_armor_profile {
        validate_app_armor(profile, &path.child("appArmorProfile"), errors);
    }
}

pub(super) fn validate_container(context: &SecurityContext, path: &Path, errors: &mut ErrorList) {
    validate_id(context.run_as_user, &path.child("runAsUser"), errors);
    validate_id(context.run_as_group, &path.child("runAsGroup"), errors);
    none_or_one_of(
        context.proc_mount.as_deref(),
        &["Default", "Unmasked"],
        path.child("procMount"),
        errors,
    );
    if let Some(profile) = &context.seccomp_profile {
        validate_seccomp(profile, &path.child("seccompProfile"), errors);
    }
    if let Some(profile) = &context.app_armor_profile {
        validate_app_armor(profile, &path.child("appArmorProfile"), errors);
    }
    if context.allow_privilege_escalation == Some(false) {
        if context.privileged == Some(true) {
            errors.invalid(
                path.clone(),
                context,
                "cannot set `allowPrivilegeEscalation` to false and `privileged` to true",
            );
        }
        let added = context
            .capabilities
            .iter()
            .flat_map(|c| c.add.iter().flatten());
        if added
            .into_iter()
            .any(|capability| capability == "CAP_SYS_ADMIN")
        {
            errors.invalid(
                path.clone(),
                context,
                "cannot set `allowPrivilegeEscalation` to false and `capabilities.Add` CAP_SYS_ADMIN",
            );
        }
    }
}

/// A user or group of Linux.
fn validate_id(id: Option<i64>, path: &Path, errors: &mut ErrorList) {
    if let Some(id) = id
        && !(0..=i64::from(i32::MAX)).contains(&id)
    {
        let rule = format!("must be between 0 and {}, inclusive", i32::MAX);
        errors.invalid(path.clone(), id, rule);
    }
}

fn validate_seccomp(profile: &SeccompProfile, path: &Path, errors: &mut ErrorList) {
    let known = ["Localhost", "RuntimeDefault", "Unconfined"];
    one_of(Some(&profile.type_), &known, path.child("type"), errors);
    let here = path.child("localhostProfile");
    validate_local_profile(
        "seccomp",
        &profile.type_,
        profile.localhost_profile.as_ref(),
        here,
        errors,
    );
}

fn validate_app_armor(profile: &AppArmorProfile, path: &Path, errors: &mut ErrorList) {
    let known = ["Localhost", "RuntimeDefault", "Unconfined"];
    one_of(Some(&profile.type_), &known, path.child("type"), errors);
    let here = path.child("localhostProfile");
    validate_local_profile(
        "AppArmor",
        &profile.type_,
        profile.localhost_profile.as_ref(),
        here,
        errors,
    );
}

/// `of` names the security mechanism in messages.
fn validate_local_profile(
    of: &str,
    kind: &str,
    profile: Option<&String>,
    path: Path,
    errors: &mut ErrorList,
) {
    let profile = profile.cloned();
    match (kind, text(&profile)) {
        ("Localhost", None) => {
            errors.required(path, format!("must be set when {of} type is Localhost"));
        }
        (kind, Some(profile)) if kind != "Localhost" => {
            let rule = format!("can only be set when {of} type is Localhost");
            errors.invalid(path, profile, rule);
        }
        _ => {}
    }
}
